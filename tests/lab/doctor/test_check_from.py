"""``check --from`` and ``check --ssh`` through NAT, on foreign servers and on a deployment with ``allow_from``."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.lab import Lab
from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually

PASSWORD = "a-long-password-of-the-lab-0123456789"
CONFIG = "/etc/redis/redis.conf"


@pytest.fixture(scope="module")
def site(lab_factory: LabFactory, tmp_path_factory: pytest.TempPathFactory) -> Site:
    """A Cluster of one node on a11. The node announces its private address, but clients are on the internet."""
    lab = lab_factory(dict.fromkeys(("a11", "a12", "b13"), "bookworm"), layers=["redis"])
    private = lab["a11"].private
    text = f"bind 0.0.0.0\\nrequirepass {PASSWORD}\\ncluster-enabled yes\\ncluster-announce-ip {private}\\n"
    lab.exec("a11", f"printf '{text}' >> {CONFIG}; systemctl restart redis-server")
    eventually(lambda: _redis_cli(lab, "CLUSTER", "ADDSLOTSRANGE", "0", "16383"), 30)
    return Site.at(lab, tmp_path_factory.mktemp("from"))


def _redis_cli(lab: Lab, *arguments: str) -> str:
    result = lab.exec(
        "a11", f"redis-cli -a {PASSWORD} --no-auth-warning {' '.join(arguments)}", check=False
    ).stdout
    assert "OK" in result, result
    return result


def findings(site: Site, rule: str, *arguments: str) -> list[Any]:
    target = f"redis://{site.lab['a11'].public}:6379"
    result = site.run(
        "check", target, "--allow-clear-text", *arguments, "--json", env={"REDKEEP_PASSWORD": PASSWORD}
    )
    assert result.status in (0, 3), result.transcript
    return [f for f in result.json["findings"] if f["rule"] == rule]


def test_private_address_works_only_inside_the_cloud(site: Site) -> None:
    private = f"{site.lab['a11'].private}:6379"
    (from_here,) = findings(site, "announce-unroutable")
    assert f"{private} (CLUSTER SLOTS" in from_here["evidence"]
    assert ", from here: " in from_here["evidence"]
    assert not findings(site, "announce-unroutable", "--from", "a12")
    (from_other_cloud,) = findings(
        site, "announce-unroutable", "--from", "a12", "--from", f"ops@{site.lab['b13'].public}"
    )
    assert f", from {site.lab['b13'].public}: " in from_other_cloud["evidence"]
    _redis_cli(site.lab, "CONFIG", "SET", "cluster-announce-ip", site.lab["a11"].public)
    assert not findings(site, "announce-unroutable", "--from", "a12", "--from", "b13", "--from", "here")
    _redis_cli(site.lab, "CONFIG", "SET", "cluster-announce-ip", site.lab["a11"].private)


def test_host_is_inspected_over_ssh(site: Site, tmp_path: Path) -> None:
    """The host is behind NAT. Files that the user cannot read are read with sudo, or reported."""
    public = site.lab["a11"].public
    (not_inspected,) = [f for f in findings(site, "not-checked") if f["evidence"].startswith("the host:")]
    assert "--ssh USER@HOST" in not_inspected["fix"]
    site.lab.exec("a11", "echo 0 > /proc/sys/vm/overcommit_memory")
    for login in (f"root@{public}", f"ops@{public}", "a11"):
        (finding,) = findings(site, "overcommit", "--ssh", login)
        assert finding["subject"] == public
        assert not findings(site, "not-checked", "--ssh", login)
    skipped = findings(site, "not-checked", "--ssh", f"nosudo@{public}")
    data_files, unreadable = skipped
    assert "/var/lib/redis is not readable" in data_files["evidence"]
    assert f"{CONFIG} is not readable" in unreadable["evidence"]
    site.lab.exec("a11", "echo 1 > /proc/sys/vm/overcommit_memory")
    assert not findings(site, "overcommit", "--ssh", "a11")
    (unused_host,) = [f for f in findings(site, "not-checked", "--ssh", "b13") if f["subject"] == "b13"]
    assert "no node uses any of its addresses" in unused_host["evidence"]


def test_only_this_computer_may_be_left_out_of_allow_from(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab(["a11", "a20", "b13"])
    site, application, abroad = Site.at(lab, tmp_path), lab["a20"], lab["b13"]
    base = "mode: standalone\nengine: {source: package}\naccept_risk: [clear-text]\ntls: false\n"

    def check(*arguments: str) -> tuple[int, list[dict[str, Any]], str]:
        result = site.run("check", *arguments, "--json")
        skipped = [f["evidence"] for f in result.json["findings"] if f["rule"] == "not-checked"]
        found = [f for f in result.json["findings"] if f["rule"] == "announce-unroutable"]
        return result.status, found, " ".join(skipped)

    def error(*arguments: str) -> str:
        status, (finding,), _ = check(*arguments)
        assert (status, finding["severity"]) == (3, "error")
        return str(finding["fix"])

    site.write(f"{base}clients: private\nallow_from: [{application.public}]", only=["a11"])
    slip = f"{application.public} in allow_from is a public address, but clients get private ones"
    assert slip in " ".join(site.run("plan").ok().stdout.split())
    assert slip in " ".join(site.run("apply", "--yes").ok().stderr.split())
    assert f"add {application.private} to allow_from" in error("--from", "a20")
    assert "write clients: public" in error("--from", "b13")

    site.write(f"{base}clients: private\nallow_from: [{application.private}]", only=["a11"])
    assert "in allow_from" not in " ".join(site.run("apply", "--yes").ok().stderr.split())
    assert check("--from", "a20")[:2] == (0, [])
    lab.network.cut_pair("a20", "a11")
    assert f"inbound, TCP, port 6379, source {application.private}" in error("--from", "a20")
    lab.network.heal_pair("a20", "a11")

    site.write(f"{base}clients: public\nallow_from: [{application.public}]", only=["a11"])
    site.apply("--applications-ready")
    status, (finding,), skipped = check()
    assert (status, finding["severity"]) == (0, "info")
    assert "only this computer has tried" in skipped
    assert "add 198.51.100.200 to allow_from" in error("--from", "here")
    assert f"add {abroad.public} to allow_from" in error("--from", "b13")

    # This computer is listed, and is behind a NAT.
    site.write(f"{base}clients: public\nallow_from: [{abroad.public}]", only=["a11"])
    site.apply("--applications-ready")
    site.run.network = lab.network_of("b13")
    assert check()[:2] == (0, [])
    lab.network.close_port(6379)
    assert f"inbound, TCP, port 6379, source {abroad.public}" in error()
    site.write(f"{base}clients: public\nallow_from: [{abroad.public}, 192.0.2.7]", only=["a11"])
    assert site.run("apply", "--yes").status == 1  # a write from one of the hosts proves nothing


def test_a_named_host_that_reaches_no_foreign_server_is_an_error(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    """A single server announces no address."""
    lab = fresh_lab(["a11", "a20"], layers=["redis"])
    lab.exec(
        "a11",
        f"printf 'bind 0.0.0.0\\nrequirepass {PASSWORD}\\n' >> {CONFIG}; systemctl restart redis-server",
    )
    site = Site.at(lab, tmp_path)
    assert not findings(site, "announce-unroutable", "--from", "a20", "--from", "here")
    lab.network.cut_pair("a20", "a11")
    (finding,) = findings(site, "announce-unroutable", "--from", "a20", "--from", "here")
    assert finding["severity"] == "error"
    assert ", from a20: " in finding["evidence"]
    target = f"redis://{lab['a11'].public}:6379"
    alone = site.run(
        "check", target, "--allow-clear-text", "--from", "a20", env={"REDKEEP_PASSWORD": PASSWORD}
    )
    assert alone.status in (1, 3), alone.transcript
