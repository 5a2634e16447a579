"""The hosts install fixes by themselves, one at a time, while an application writes."""

import ssl
import subprocess
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.lab.alerts.alerted import BASE
from tests.lab.images.repackaged import BROKEN, FIXED, FLAWED, outdated_processes, publish, revision
from tests.lab.site import NAME
from tests.lab.updates.test_update import watch, writes
from tests.live.servers import until

from .windows import (
    FILE,
    HOSTS,
    REPLACE_LIBRARY,
    SENTINEL,
    WANT_REBOOT,
    await_message,
    await_step,
    deployed,
    logs,
    make_all_due,
    next_window,
    open_window,
    processes,
)

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(2400)]

UNITS = f"ls /etc/systemd/system /etc/systemd/system/*.wants {BASE}/bin | grep window"


def test_a_package_a_library_and_a_reboot_reach_all_hosts(fresh_lab, tmp_path):
    lab, text = fresh_lab(dict.fromkeys(HOSTS, "rocky8")), SENTINEL + "tls: false\n"
    with deployed(lab, tmp_path, text, later=()) as hosts:
        site, primaries = hosts.site, [node["name"] for node in hosts.site.primaries()]
        assert not any(hosts.on_all(UNITS))
        make_all_due(hosts)
        with writes(site), watch(site):
            open_window(hosts, text, reboot=True)
            first = await_step(hosts, "install")
            site.run("restart", "--yes").error(1, "installing fixes in their window", "wait about")
            await_step(hosts, "restart")
            site.run("plan").error(1, "wait about")
            (message,) = await_message(hosts, seconds=1500)
        assert message.startswith(f"{NAME}: the window has updated a11, a12, a13\n"), message + logs(hosts)
        assert "a11, a12, a13: rebooted" in message
        assert hosts.on_all("rpm -q --qf '%{RELEASE}' redis") == ["2.el8"] * 3
        assert not any(outdated_processes(lab, host) for host in HOSTS)
        assert f"{first}:6379" not in primaries
        assert (site.status()["state"], site.run("plan", "--json").json["steps"]) == ("ok", [])
        assert {each["kind"] for each in site.run("history", "--json").json["events"]} - {"log"} == {"change"}
        assert site.run("log").stdout.count("the window has updated") == 1
        assert hosts.look() == []


@pytest.mark.safety
def test_a_broken_package_stops_the_round_and_the_next_fix_is_installed(fresh_lab, tmp_path):
    lab, text = fresh_lab(HOSTS), SENTINEL + "tls: false\n"
    with deployed(lab, tmp_path, text, later=(FIXED, BROKEN)) as hosts:
        publish(lab, HOSTS, FLAWED, BROKEN)
        before = processes(hosts)
        with writes(hosts.site):
            next_window(hosts, text, 1)
            (message,) = await_message(hosts)
            assert all(words in message for words in ("was stopped", "do not start", "went back")), message
            assert ({revision(lab, host) for host in HOSTS}, processes(hosts)) == ({FLAWED}, before)
            publish(lab, HOSTS, FIXED)
            next_window(hosts, text, 2)
            (message,) = await_message(hosts)
        assert message.startswith(f"{NAME}: the window has updated a11, a12, a13\n"), message + logs(hosts)
        assert {revision(lab, host) for host in HOSTS} == {FIXED}
        assert (hosts.site.status()["state"], hosts.look()) == ("ok", [])


def test_without_failover_the_hosts_only_send_a_message(fresh_lab, tmp_path):
    lab = fresh_lab(HOSTS[:2])
    text = "mode: standalone\nreplicas: 1\ntls: false\nengine: {source: package}\n"
    with deployed(lab, tmp_path, text) as hosts:
        site, before = hosts.site, processes(hosts)
        publish(lab, HOSTS[:2], FIXED)
        hosts.on_all(f"{REPLACE_LIBRARY}; {WANT_REBOOT}")
        open_window(hosts, text, reboot=True)
        (message,) = await_message(hosts)
        assert all(words in message for words in ("leaves an update", "no automatic failover", "a11, a12"))
        hosts.on_all(f"systemctl start redkeep-{NAME}-window.service")
        assert (hosts.news(), processes(hosts), revision(lab, "a12")) == ([], before, FLAWED)
        assert site.status()["window"]["only_message"]
        site.write(text + FILE)
        site.apply()
        assert (hosts.on_all(UNITS), processes(hosts)) == (["", ""], before)
        assert (site.status()["window"], site.run("plan", "--json").json["steps"]) == (None, [])
        assert "leaves an update" in site.run("log").stdout
        open_window(hosts, text, opens_in=600)
        site.run("destroy", "--yes").ok()
        assert hosts.on_all(UNITS) == ["", ""]


@contextmanager
def makers_list(lab, folder, text):
    """The hosts find the makers' site on the lab's internet, and trust its certificate."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(text.encode())

    name, pem = "raw.githubusercontent.com", folder / "site.pem"
    request = f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={name} -addext subjectAltName=DNS:{name}"
    subprocess.run(
        [*request.split(), "-keyout", folder / "key", "-out", pem], check=True, capture_output=True
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pem, folder / "key")
    for host in lab.hosts:
        lab.exec(host, f"echo '{pem.read_text()}' >>/etc/ssl/certs/ca-certificates.crt")
        lab.exec(host, f"echo 198.51.100.200 {name} >>/etc/hosts")
    with lab.call(lambda: ThreadingHTTPServer(("198.51.100.200", 443), Handler)) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield
        server.shutdown()


def test_a_bundled_server_is_restarted_and_its_new_release_is_named_once(fresh_lab, tmp_path):
    lab, text = (
        fresh_lab([*HOSTS]),
        "mode: sentinel\nreplicas: 1\nengine: {flavor: valkey, source: bundled}\n",
    )
    releases = "".join(f"hash valkey-{v}.tar.gz sha256 {'0' * 64} -\n" for v in ("9.1.77", "9.2.9"))
    with deployed(lab, tmp_path, text, later=()) as hosts:
        site = hosts.site
        open_window(hosts, text, opens_in=600)
        until(lambda: site.status()["window"]["unread"] == HOSTS, seconds=300, what="the failed reading")
        assert "cannot read the official list" in site.run("status").stdout
        (known,) = await_message(hosts, "is released")  # from Redkeep's own tables
        assert "the servers run 9.1.0" in known
        hosts.on_all(REPLACE_LIBRARY)
        with makers_list(lab, tmp_path, releases), writes(site):
            open_window(hosts, text)
            news = await_message(hosts, "has updated")
        assert sorted(message.splitlines()[0].partition(",")[0] for message in news) == [
            f"{NAME}: Valkey 9.1.77 is released",
            f"{NAME}: the window has updated a11",
        ]
        assert not any(outdated_processes(lab, host) for host in HOSTS)
        assert (site.status()["window"]["unread"], hosts.look()) == ([], [])


def test_plan_and_check_warn_of_an_updater_that_reboots_all_hosts(fresh_lab, tmp_path):
    lab = fresh_lab(HOSTS)
    settings = 'APT::Periodic::Unattended-Upgrade "1";\nUnattended-Upgrade::Automatic-Reboot "true";\n'
    with deployed(lab, tmp_path, SENTINEL, later=()) as hosts:

        def rules_and_plan(*times):
            for host, at in zip(HOSTS, times, strict=True):
                file = lab.root_of(host) / "etc/apt/apt.conf.d/52reboot"
                file.write_text(f'{settings}Unattended-Upgrade::Automatic-Reboot-Time "{at}";\n')
            findings = hosts.site.run("check", "--json").json["findings"]
            said = " ".join(hosts.site.run("plan").transcript.split())
            return {each["rule"] for each in findings}, said

        hosts.on_all(
            "touch /usr/bin/unattended-upgrade; systemctl unmask apt-daily-upgrade.timer; "
            "systemctl enable apt-daily-upgrade.timer"
        )
        rules, plan = rules_and_plan("02:00", "02:00", "04:00")
        assert "reboots-together" in rules
        assert "at the same time" in plan
        rules, plan = rules_and_plan("02:00", "03:00", "04:00")
        assert "reboots-together" not in rules
        assert "at the same time" not in plan
