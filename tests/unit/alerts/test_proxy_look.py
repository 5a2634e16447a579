"""Whether a host's own proxy serves (``lib/proxy.sh``), and when that is an alert (``alerts/proxy.sh``)."""

import pytest
from tests.bash import call
from tests.unit.alerts.test_ledger import Host

from redkeep.alerts.ledger import parse_look
from redkeep.model.troubles import shell_limits

NOW = 1_800_000_000
SERVES = "HTTP/1.0 200 OK\r\n\r\nversion=1\nprimary=a:6379\na:6379=1\n"
_WORLD = """
ask_port() { if [ "$1" = 127.0.0.2 ]; then printf %s "$REPORT"; else printf %s "$ANSWER"; fi; }
host_gateway() { echo "$GATEWAY"; }
"""


@pytest.fixture
def folder(tmp_path):
    folder = tmp_path / "redkeep-endpoint/shop"
    folder.mkdir(parents=True)
    (folder / "haproxy.cfg").write_text("# deployment d-1 port 6400\n  bind 172.17.0.1:6400 transparent\n")
    return folder


def run(folder, code, **variables):
    given = {"REPORT": SERVES, "ANSWER": "+OK\r\n", "GATEWAY": "172.17.0.1", "SEEN": "", "NOW": NOW}
    given |= {"BASE": folder.parent.parent / "redkeep/shop", "NAME": "shop", "ID": "d-1", "HOST": "a"}
    return call("alerts", _WORLD + code, folder=folder, **shell_limits() | given | variables)[1]


def troubles(lines):
    return [" ".join([*each.key, *each.values]) for each in parse_look(lines)]


@pytest.mark.parametrize(
    ("world", "fault"),
    [
        ({}, ""),
        ({"ANSWER": "-NOAUTH Authentication required.\r\n"}, ""),
        ({"GATEWAY": ""}, ""),
        ({"REPORT": ""}, "stopped"),
        ({"GATEWAY": "172.30.0.1"}, "moved 172.30.0.1:6400"),
        ({"REPORT": "version=1\nprimary=\n"}, "no-primary"),
        ({"REPORT": "version=1\nprimary=-\n"}, "no-primary"),
        ({"ANSWER": ""}, "silent 127.0.0.1:6400"),
    ],
)
def test_each_fault_is_an_alert_by_the_second_look_and_has_a_recovery(folder, world, fault):
    assert run(folder, "proxy_fault .", **world).strip() == fault
    first = run(folder, "look_at_proxy ''", **world)
    second = run(folder, "look_at_proxy ''", SEEN=first, NOW=NOW + 60, **world)

    assert troubles(second) == [f"proxy-fails a {fault}"] * bool(fault)
    # During a failover, a proxy leads nowhere for a moment.
    assert bool(troubles(first)) == fault.startswith(("stopped", "moved"))
    host = Host()
    assert ("the proxy on a" in host.look(second)) == bool(fault)
    assert ("The proxy on a serves again" in host.look(run(folder, "look_at_proxy ''", SEEN=second))) == bool(
        fault
    )


@pytest.mark.parametrize("seen", ["", "proxy-fails a stopped"])
def test_while_the_servers_take_no_writes_the_proxy_is_no_news(folder, seen):
    look = run(folder, "look_at_proxy 'no-writes 0 - none'", REPORT="", SEEN=seen)

    assert troubles(look) == troubles(seen)


@pytest.mark.parametrize("other", [{"NAME": "blog"}, {"ID": "d-2"}])
def test_the_proxy_of_another_deployment_is_not_judged(folder, other):
    assert run(folder, "look_at_proxy ''", REPORT="", **other) == ""


def test_no_message_says_that_all_is_well_while_the_proxy_fails():
    host, fails = Host(), "proxy-fails c stopped\n"
    host.look(fails + "node-down b:26379 stopped")

    assert "recovered" not in host.look(fails)
    assert "writes work" not in host.look(fails + "failover b:6379 a:6379").lower()
