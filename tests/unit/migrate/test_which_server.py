"""Which container an address means, and whether it leads every host to the old server."""

from contextlib import AsyncExitStack, asynccontextmanager
from types import SimpleNamespace as Stub

import pytest
from tests.unit.calls import Calls, InTurn
from tests.unit.gate.gateworld import table

from redkeep.errors import HostError, RefusedError, WireError
from redkeep.keys.primaries import LoginError
from redkeep.migrate.checks import sameserver
from redkeep.migrate.container import naming, relay
from redkeep.model.containers.container import ContainerName
from redkeep.model.topology import Address
from redkeep.model.typed.targets import parse_target

BRIDGE, LOOPBACK = "172.18.0.2:6379", "127.0.0.1:6379"
OFF = HostError("off")


def container(name="redis", ip="172.18.0.2", port=6379, published=6379, pid=7):
    return Stub(
        name=name, addresses={"net": ip}, port=port, published={port: [Stub(port=published)]}, pid=pid
    )


ONE = [container()]


@table(("url", "running", "expected"), [
    ("one host has it", BRIDGE, {"h1": [], "h2": ONE}, "h2"),
    ("each host has one", BRIDGE, {"h1": ONE, "h2": ONE}, "another container on each host"),
    ("no host has it", BRIDGE, {"h1": [], "h2": []}, None),
    ("another address", BRIDGE, {"h1": [container(ip="172.18.0.3")], "h2": ONE}, "h2"),
    ("another port", BRIDGE, {"h1": [container(port=6380)], "h2": ONE}, "h2"),
    ("one has stopped", BRIDGE, {"h1": [container(pid=0)], "h2": ONE}, "h2"),
    ("a host cannot tell", BRIDGE, {"h1": OFF, "h2": ONE}, None),
    ("outside the bridges", "10.0.0.9:6379", {"h1": [container(ip="10.0.0.9")]}, None),
    ("a name", "db.example.com:6379", {"h1": ONE}, None),
    ("with TLS", f"rediss://{BRIDGE}", {"h1": ONE}, None),
    ("a Sentinel", f"sentinel://{BRIDGE}/main", {"h1": ONE}, None),
    ("loopback, on this computer", LOOPBACK, {"h1": ONE, "here": ONE}, "here"),
    ("loopback, and this computer has none", LOOPBACK, {"h1": ONE, "here": []}, None),
    ("loopback, from another computer", LOOPBACK, {"h1": ONE}, "that of your computer"),
    ("loopback, another published port", LOOPBACK, {"h1": [container(published=7000)]}, None),
])  # fmt: skip
async def test_the_container_at_an_address(monkeypatch, url, running, expected):
    async def running_containers(host):
        if running[host.name] is OFF:
            raise OFF
        return running[host.name]

    hosts = {name: Stub(name=name, is_local=False) for name in running}
    facts = dict.fromkeys(hosts, Stub(containers=Stub(bridges=[Stub(network="172.18.0.0/16")])))
    sides = Stub(
        deployment=Stub(proxies=Stub(views={})), state=Stub(observed=Stub(facts=facts)), new_host=hosts["h1"]
    )
    monkeypatch.setattr(naming, "known_hosts", lambda _: hosts)
    monkeypatch.setattr(naming, "running_containers", running_containers)
    monkeypatch.setattr(naming, "is_this_computer", lambda host: host.name == "here")
    monkeypatch.setattr(
        naming, "OldContainer", lambda host, *_: Stub(host=host, name=f"docker://{host.name}/redis")
    )
    if expected and expected not in hosts:
        with pytest.raises(RefusedError, match=expected):
            await naming.container_at(sides, parse_target(url))
    else:
        found = await naming.container_at(sides, parse_target(url))
        assert (found and found.host.name) == expected


@table(("login", "port", "expected", "host"), [
    ("by its name", "h1", 6379, "find_container", "h1"),
    ("by its login", "root@10.0.0.1", 6379, "find_container", "h1"),
    ("by its address", "10.0.0.1", 6379, "find_container", "h1"),
    ("a host that is off", "h2", 6379, "HostError off", None),
    ("another host", "root@other", 6379, "open_hosts; find_container", "other"),
    ("another host that is off", "root@gone", 6379, "open_hosts; HostError off", None),
    ("only a Unix socket", "h1", 0, "find_container; RefusedError this command cannot use a Unix socket", None),
])  # fmt: skip
async def test_the_container_with_a_name(monkeypatch, login, port, expected, host):
    calls = Calls(monkeypatch)
    sessions = Stub(close=calls.coroutine("close"), hosts={"root@other": "other"}, failed={"root@gone": OFF})
    calls.stub(naming, open_hosts=sessions, find_container=(container(port=port), []))
    calls.skip(naming, "host_key_prompt", known_hosts={"h1": "h1"})
    monkeypatch.setattr(naming, "HostKeys", Stub(of=lambda *_: None))
    deployment = Stub(
        spec=Stub(hosts=[Stub(name=f"h{n}", ssh=f"root@10.0.0.{n}") for n in (1, 2)]),
        proxies=Stub(in_file={}),
        fleet=Stub(failed={"h2": OFF}, proxies=Stub(failed={})),
        local_state=Stub(root=None),
    )
    sides = Stub(deployment=deployment, approve=None, stack=AsyncExitStack())
    found = await calls.check(naming.named_container(sides, ContainerName(login, "redis")), expected)
    assert (found and found.host) == host


def refused(reply):
    error = LoginError("refused")
    error.reply = reply
    return error


DIFFERENT = "RefusedError this address leads to different servers"


def proxied(monkeypatch, through=None):
    hosts = {name: Stub(name=name) for name in ("h1", "app")}
    monkeypatch.setattr(sameserver, "known_hosts", lambda _: hosts)
    return Stub(
        deployment=Stub(proxies=Stub(in_file=["h1", "app", "off"])),
        migration=Stub(relay=through, url="redis://db:6379"),
        old=Stub(info={"run_id": "old"}),
        via=hosts["h1"], new_host=hosts["h1"], new_node=Stub(host="h1"), access=None, old_address="db:6379",
    )  # fmt: skip


@table(("from_proxy", "from_host", "expected"), [
    ("the same server", "old", "old", ""),
    ("another server", "other", "old", DIFFERENT),
    ("another password", refused("WRONGPASS invalid username-password pair"), "old", DIFFERENT),
    ("another password of Redis 5", refused("ERR invalid password"), "old", DIFFERENT),
    ("a password where the old server has none", refused("NOAUTH Authentication required"), "old", DIFFERENT),
    ("another password behind a managed proxy", refused("WRONGPASS"), InTurn("old", "other"), DIFFERENT),
    ("the server refuses that host", refused("DENIED protected mode"), "old", ""),
    ("no server", WireError("no answer"), "old", ""),
    ("a managed proxy with several processes", "other", InTurn("old", "other"), ""),
])  # fmt: skip
async def test_a_proxy_must_reach_the_old_server(monkeypatch, from_proxy, from_host, expected):
    calls = Calls(monkeypatch)
    answers = {"app": from_proxy, "h1": from_host}
    run_ids = {name: calls.function(name, answer, noted=False) for name, answer in answers.items()}

    @asynccontextmanager
    async def primaries_at_url(*_, resolve, **__):
        yield Stub(nodes=[Stub(info={"run_id": run_ids[resolve.args[0].name]()})])

    monkeypatch.setattr(sameserver, "primaries_at_url", primaries_at_url)
    await calls.check(sameserver.require_same_from_proxies(proxied(monkeypatch)), expected)


@pytest.mark.parametrize(
    ("state", "expected"), [("open", ""), ("", "WireError app cannot reach the container")]
)
async def test_a_proxy_must_reach_the_relay(monkeypatch, state, expected):
    calls = Calls(monkeypatch)
    calls.skip(sameserver, relay_state=state)
    sides = proxied(monkeypatch, Stub(port=16400, address="10.0.0.1:16400"))
    await calls.check(sameserver.require_same_from_proxies(sides), expected)


OTHER_MEMBER = "RefusedError the old servers name this address"


@table(("enabled", "myself", "expected"), [
    ("the named node", "1", "a" * 40, ""),
    ("a node of another Cluster", "1", "b" * 40, OTHER_MEMBER),
    ("a server without Cluster", "0", "a" * 40, OTHER_MEMBER),
])  # fmt: skip
async def test_the_address_of_a_cluster_node_must_lead_to_it(monkeypatch, enabled, myself, expected):
    calls = Calls(monkeypatch)
    calls.skip(
        sameserver,
        optional=f"{myself} 10.0.0.1:6379@16379 myself,master - 0 0 1 connected 0-16383\n".encode(),
    )
    node = Stub(name="10.0.0.1:6379", id="a" * 40, info={"cluster_enabled": enabled}, client=None)
    sides = Stub(old_primaries=Stub(cluster=True, nodes=[node]), migration=Stub(url="redis://10.0.0.1:6379"))
    await calls.check(sameserver.require_named_members(sides), expected)


@table(("entry", "uptime", "expected"), [
    ("the named server", {}, 60, ""),
    ("another server", {"runid": "other"}, 60, OTHER_MEMBER),
    ("it has just restarted", {"runid": "other"}, 3, ""),
    ("the Sentinel knows no ID", {"runid": ""}, 60, ""),
    ("it names another port by now", {"runid": "other", "port": "6380"}, 60, ""),
    ("it names another address by now", {"runid": "other", "ip": "10.0.0.2"}, 60, ""),
])  # fmt: skip
async def test_the_address_from_a_sentinel_must_lead_to_its_primary(monkeypatch, entry, uptime, expected):
    @asynccontextmanager
    async def connect(*_, **__):
        yield Stub(client="client")

    calls = Calls(monkeypatch)
    fields = {"ip": "10.0.0.1", "port": "6379", "runid": "old", "info-refresh": "1000"} | entry
    calls.skip(sameserver, optional=[word.encode() for pair in fields.items() for word in pair])
    sides = Stub(
        old_primaries=Stub(cluster=False),
        migration=Stub(url="sentinel://10.0.0.1:26379/main", primary=""),
        visitor=lambda _: Stub(connect=connect),
        old=Stub(name="10.0.0.1:6379", info={"run_id": "old", "uptime_in_seconds": str(uptime)}),
        old_address=Address("10.0.0.1", 6379),
    )
    await calls.check(sameserver.require_named_members(sides), expected)


@table(("hosts", "proxies", "is_alone"), [
    ("one host", ["h1"], ["h1"], True),
    ("a second host", ["h1", "h2"], [], False),
    ("a proxy on another host", ["h1"], ["app"], False),
    ("the container is elsewhere", ["h2"], [], False),
])  # fmt: skip
def test_clear_text_needs_no_consent_only_within_one_host(hosts, proxies, is_alone):
    deployment = Stub(spec=Stub(hosts=[Stub(name=name) for name in hosts]), proxies=Stub(in_file=proxies))
    assert relay.is_alone(Stub(deployment=deployment), Stub(name="h1")) == is_alone
