"""What other hands and the world do to real hosts: the cause comes first, and the one next step works."""

from __future__ import annotations

import pytest

from tests.lab.site import NAME, Site, unit
from tests.live.servers import until

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(900)]

HOSTS, BASE = ["a11", "a12", "a13"], f"/var/lib/redkeep/{NAME}"
FILE = "mode: sentinel\nfailover: fast\nengine: {source: package}\nclients: public\n"


@pytest.fixture(scope="module")
def site(lab_factory, tmp_path_factory):
    site = Site.at(lab_factory(HOSTS, shared="/srv/backups"), tmp_path_factory.mktemp("verdict"))
    site.write(FILE + "tls: false\naccept_risk: true\nbackup: {to: /srv/backups, every: 1h}")
    site.apply()
    return site


def ill(site, words):
    """Waits until the first problem has these words, and returns the status."""
    return until(
        lambda: (status := site.status())["problems"][:1] and words in status["problems"][0] and status,
        seconds=90,
    )


def follow(site, words, command):
    status = ill(site, words)
    assert status["state"] != "ok"
    assert status["next"].startswith(f"redkeep {command}"), status
    assert site.run("check", "--json").json["next_argv"] == status["next_argv"]
    site.run(*status["next_argv"][1:], "--yes").ok()


def replica_host(site):
    return next(node["host"] for node in site.status()["nodes"] if node["role"] == "replica")


def test_a_drop_in_that_removes_the_gate_is_undone_and_other_lines_stay(site):
    folder = f"/etc/systemd/system/{unit(6379)}.d"
    text = "[Service]\\nRestart=no\\nExecStartPre=\\nNice=1\\n"
    site.lab.exec("a12", f"mkdir {folder}; printf '{text}' >{folder}/own.conf; systemctl daemon-reload")
    follow(site, "own.conf", "apply")
    site.wait_ok(60)
    shown = site.lab.exec("a12", f"systemctl show -p Restart,ExecStartPre,Nice {unit(6379)}").stdout
    assert all(part in shown for part in ("Restart=always", "bin/gate", "Nice=1"))


def test_a_data_folder_that_belongs_to_root_is_given_back(site):
    host = replica_host(site)
    site.lab.exec(host, f"chown -R root {BASE}/6379/data")
    follow(site, "cannot write the files", "apply")
    site.wait_ok(60)
    site.run("restart", f"{host}:6379", "--yes").ok()


@pytest.mark.parametrize("command", ["chmod 750 /usr/bin/redis-server", "chmod -R o-rwx /var/lib/redkeep"])
def test_what_the_servers_user_may_not_use_is_repaired(site, command):
    host = replica_host(site)
    site.lab.exec(host, command)
    follow(site, "may not use", "apply")
    site.run("restart", f"{host}:6379", "--yes").ok()


def test_a_foreign_replica_that_the_sentinels_can_promote_is_a_problem(site):
    host, primary = replica_host(site), site.lab[site.primaries()[0]["host"]].public
    admin = site.run("url", "--user", "admin", "--reveal", "--json").ok().json["password"]
    site.lab.exec(
        host,
        f"grep '^user ' {BASE}/6379/conf/users.acl >/tmp/users.acl; systemd-run --unit foreign redis-server --port 6385 "
        f"--dir /tmp --aclfile /tmp/users.acl --masteruser redkeep --masterauth {admin} --replicaof {primary} 6379 "
        f"--replica-announce-ip {site.lab[host].public}",
    )
    try:
        assert ill(site, ":6385: a replica that is not in the deployment file")["next"] is None
        assert "signs-of-intrusion" in site.run("check").stdout
    finally:
        site.lab.exec(host, "systemctl stop foreign")
    until(lambda: "can promote" not in str(site.status()["problems"]), seconds=60)
    site.apply()
    site.wait_ok(90)


def test_a_deleted_rclone_is_a_problem(site):
    site.lab.exec("a13", f'. {BASE}/backup/settings; rm "$RCLONE"')
    follow(site, "a13 takes no backups", "apply")
    site.wait_ok(60)


def test_a_wrong_clock_is_named_and_gives_no_negative_age(site):
    site.run("backup", "now").ok()
    site.lab.set_clock("a11", 86400)
    try:
        status = until(lambda: "a11 is" in str((status := site.status())["problems"]) and status, seconds=60)
        text = site.run("status").text
    finally:
        site.lab.set_clock("a11", 0)
    assert "ahead" in str(status["problems"])
    assert "verified, -" not in text
    site.wait_ok(90)


def test_two_hosts_that_are_off_are_one_cause_with_one_step(site):
    site.wait_ok()
    primary = site.primaries()[0]["host"]
    off = [primary, next(host for host in HOSTS if host != primary)]
    for host in off:
        site.lab.power_cut(host)
    status = until(lambda: (status := site.status())["next"] and status, seconds=90)
    assert [problem["name"] for problem in status["health"]["problems"] if not problem["follows"]] == [
        "every node answers"
    ]
    check = site.run("check", "--json").json
    advised = [
        part["next_argv"][1]
        for part in (*status["health"]["problems"], *check["findings"])
        if "next_argv" in part
    ]
    assert "apply" not in advised
    follow(site, "the host cannot be reached", "promote")
    assert (site.status()["state"], site.status()["next"]) == ("degraded", None)
    for host in off:
        site.lab.power_on(host)
    site.wait_ok()


def test_clients_in_clear_text_without_a_primary_are_an_outage(site):
    for port in (7379, 27379):
        site.lab.network.open_port(port)
    site.write(FILE + "tls: both\naccept_risk: true\nbackup: {to: /srv/backups, every: 1h}")
    site.apply("--applications-ready")
    site.lab.power_cut(site.primaries()[0]["host"])
    until(lambda: "clients in clear text do not get" in str(site.status()["problems"]), seconds=120)
    assert site.run("status").status == 3
    follow(site, "the host cannot be reached", "apply")
    assert site.status()["state"] == "degraded"


def test_a_changed_host_key_gets_its_own_advice(site):
    for host in filter(site.lab.is_on, HOSTS):
        site.lab.change_host_key(host)
    site.write(FILE + "accept_risk: true", only=[host for host in HOSTS if site.lab.is_on(host)][:1])
    site.run("status").error(1, "compare the key")
