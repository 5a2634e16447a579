"""Rules about hosts and restarts, tested with systemd on a Redkeep deployment and on Debian's redis-server service.

All tests share one lab, and undo their changes.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from redkeep.model.finding import Finding
from tests.lab import Lab
from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually, unit

from .doctoring import findings_in, run_doctor

HOSTS = ("a11", "a12", "a13")
PASSWORD = "a-long-password-of-the-lab-0123456789"
CONFIG = "/etc/redis/redis.conf"


@pytest.fixture(scope="module")
def site(lab_factory: LabFactory, tmp_path_factory: pytest.TempPathFactory) -> Site:
    """A deployment on port 6385, beside Debian's server on 6379."""
    lab = lab_factory(dict.fromkeys(HOSTS, "bookworm"), layers=["redis"])
    site = Site.at(lab, tmp_path_factory.mktemp("rules"))
    site.write("mode: sentinel\nport: 6385\nsentinel_port: 26381\nmaxmemory: 64mb\n")
    site.apply()
    return site


def run_check(site: Site) -> list[Finding]:
    return findings_in(site.run("check", "--json"))


def findings_of(findings: list[Finding], rule: str) -> list[Finding]:
    return [f for f in findings if f.rule == rule]


def only_finding(findings: list[Finding], rule: str) -> Finding:
    matching = findings_of(findings, rule)
    assert len(matching) == 1, "\n".join(map(str, findings))
    assert all((matching[0].subject, matching[0].evidence, matching[0].why, matching[0].fix))
    return matching[0]


def test_new_deployment_is_healthy_and_lists_accepted_findings(site: Site) -> None:
    findings = run_check(site)
    assert not [f for f in findings if f.severity != "info"], "\n".join(map(str, findings))
    rollback = only_finding(findings, "restart-rollback")
    assert "(Restart=always, after 1 s), and a failover begins after 5 s" in rollback.evidence
    assert "ExecStartPre=/var/lib/redkeep/shop/bin/gate" in rollback.why
    version = only_finding(findings, "version-end-of-life")
    assert "from the distribution" in version.why
    assert "CVE-2025-49844" in version.why
    assert not findings_of(findings, "not-checked")


def test_check_from_accepts_a_host_name_and_an_ssh_address(site: Site) -> None:
    report = site.run("check", "--from", "a12", "--from", f"ops@{site.lab['a13'].public}", "--json").ok().json
    assert report["vantages"] == ["a12", site.lab["a13"].public]
    assert not [f for f in report["findings"] if f["severity"] != "info"], report
    assert not [f for f in report["findings"] if f["rule"] == "not-checked"], report


def test_configuration_file_edited_by_hand_is_reported_as_drift(site: Site) -> None:
    managed = "/var/lib/redkeep/shop/6385/conf/managed.conf"
    site.lab.exec("a12", f"echo 'tcp-keepalive 7' >> {managed}; touch -d '+1 minute' {managed}")
    finding = only_finding(run_check(site), "config-drift")
    assert finding.severity == "warning"
    assert finding.subject == "a12:6385"
    assert "tcp-keepalive is 60 (CONFIG GET), 7 in" in finding.evidence
    assert "the file was changed" in finding.evidence
    site.apply()
    assert not findings_of(run_check(site), "config-drift")


def test_config_set_is_reported_as_drift_from_the_deployment_file(site: Site) -> None:
    with site.lab.inside("a13"):
        site.admin("a12:6385").config_set("tcp-keepalive", 8)
    finding = only_finding(run_check(site), "config-drift")
    assert "tcp-keepalive is 8 (CONFIG GET), 60 in" in finding.evidence
    assert "60 in the deployment file" in finding.evidence
    assert finding.fix.startswith("redkeep apply")
    site.apply()
    assert not findings_of(run_check(site), "config-drift")


HUGE_PAGES = "/sys/kernel/mm/transparent_hugepage/enabled"


@contextmanager
def always_huge_pages(lab: Lab, name: str) -> Iterator[None]:
    """Fakes the setting with a bind mount. A real change would affect all hosts, because they share one kernel."""
    lab.exec(name, f"echo '[always] madvise never' > /run/always; mount --bind /run/always {HUGE_PAGES}")
    try:
        yield
    finally:
        lab.exec(name, f"umount {HUGE_PAGES}")


def test_overcommit_off_is_reported(site: Site) -> None:
    path = "/proc/sys/vm/overcommit_memory"
    site.lab.exec("a11", f"echo 0 > {path}")
    finding = only_finding(run_check(site), "overcommit")
    assert finding.severity == "warning"
    assert finding.subject == "a11"
    assert finding.evidence == f"vm.overcommit_memory 0 ({path})"
    site.lab.exec("a11", f"echo 1 > {path}")
    assert not findings_of(run_check(site), "overcommit")


def test_huge_pages_are_not_reported_if_the_servers_disable_them(site: Site) -> None:
    with always_huge_pages(site.lab, "a11"):
        assert not findings_of(run_check(site), "transparent-huge-pages")


def test_clock_skew_is_reported(site: Site) -> None:
    site.lab.set_clock("a12", 90)
    finding = only_finding(run_check(site), "clock-skew")
    assert finding.severity == "warning"
    assert finding.subject == "a12"
    assert "90." in finding.evidence or "89." in finding.evidence
    site.lab.set_clock("a12", 0)
    assert not findings_of(run_check(site), "clock-skew")


def test_disabled_unit_is_reported_as_not_supervised(site: Site) -> None:
    site.lab.exec("a13", f"systemctl disable {unit(6385)}")
    finding = only_finding(run_check(site), "not-supervised")
    assert finding.severity == "warning"
    assert finding.subject == "a13:6385"
    assert f"{unit(6385)} is not enabled" in finding.evidence
    site.lab.exec("a13", f"systemctl enable {unit(6385)}")
    assert not findings_of(run_check(site), "not-supervised")


@pytest.fixture(scope="module")
def debian(site: Site) -> Iterator[Site]:
    """A primary on a11 and a replica on a12, as the package runs them: snapshots only, Restart=always."""
    text = f"bind 0.0.0.0\\nrequirepass {PASSWORD}\\nmasterauth {PASSWORD}\\ndisable-thp no\\n"
    for name in ("a11", "a12"):
        replicaof = f"replicaof {site.lab['a11'].private} 6379\\n" if name == "a12" else ""
        site.lab.exec(name, f"printf '{text}{replicaof}' >> {CONFIG}; systemctl enable redis-server")
        site.lab.exec(name, "systemctl restart redis-server")
    eventually(lambda: _assert_a12_replicates(site.lab), 30)
    yield site
    for name in ("a11", "a12"):
        site.lab.exec(name, "systemctl disable --now redis-server")


class TestDebiansOwnService:
    def check(self, site: Site, folder: Path) -> list[Finding]:
        return run_doctor(site.lab, ["a11", "a12"], 6379, PASSWORD, where="a13", keys=folder / "known_hosts")

    def test_restart_rollback_is_reported_until_aof_is_on(self, debian: Site, tmp_path: Path) -> None:
        finding = only_finding(self.check(debian, tmp_path), "restart-rollback")
        assert finding.severity == "warning"
        assert finding.subject == f"{debian.lab['a11'].private}:6379"
        assert "redis-server.service restarts it (Restart=always, after 0.1 s)" in finding.evidence
        assert "no replica is promoted automatically" in finding.evidence
        cli = f"redis-cli -a {PASSWORD} --no-auth-warning"
        debian.lab.exec("a11", f"{cli} CONFIG SET appendonly yes && {cli} CONFIG REWRITE")
        assert not findings_of(self.check(debian, tmp_path), "restart-rollback")

    def test_package_has_no_supervision_or_drift_findings(self, debian: Site, tmp_path: Path) -> None:
        findings = self.check(debian, tmp_path)
        assert not findings_of(findings, "not-supervised")
        assert not findings_of(findings, "config-drift"), findings_of(findings, "config-drift")
        assert not findings_of(findings, "file-limit")
        assert only_finding(findings, "version-end-of-life").severity == "info"

    def test_transparent_huge_pages_are_reported(self, debian: Site, tmp_path: Path) -> None:
        with always_huge_pages(debian.lab, "a11"):
            finding = only_finding(self.check(debian, tmp_path), "transparent-huge-pages")
            assert f"transparent_hugepage always ({HUGE_PAGES})" in finding.evidence
        assert not findings_of(self.check(debian, tmp_path), "transparent-huge-pages")

    def test_server_started_by_hand_is_reported_as_not_supervised(self, debian: Site, tmp_path: Path) -> None:
        start = f"setpriv --reuid redis --regid redis --clear-groups redis-server {CONFIG} --daemonize yes"
        debian.lab.exec("a12", f"systemctl stop redis-server; {start}")
        eventually(lambda: _assert_a12_replicates(debian.lab), 30)
        finding = only_finding(self.check(debian, tmp_path), "not-supervised")
        assert finding.subject == f"{debian.lab['a12'].private}:6379"
        assert "no unit, container or supervisor" in finding.evidence
        debian.lab.exec(
            "a12", f"redis-cli -a {PASSWORD} --no-auth-warning SHUTDOWN NOSAVE; systemctl start redis-server"
        )
        eventually(lambda: _assert_a12_replicates(debian.lab), 30)
        assert not findings_of(self.check(debian, tmp_path), "not-supervised")

    def test_full_disk_is_reported_until_space_is_free(self, debian: Site, tmp_path: Path) -> None:
        lab, folder = debian.lab, "/var/lib/redis"
        lab.exec("a12", "systemctl stop redis-server")
        lab.disk.shrink("a12", folder, "300M")
        lab.exec("a12", "systemctl start redis-server")
        eventually(lambda: _assert_a12_replicates(lab), 30)
        assert not findings_of(self.check(debian, tmp_path), "disk-low")
        lab.disk.fill("a12", folder)
        try:
            findings = self.check(debian, tmp_path)
        finally:  # a server that cannot save does not stop
            lab.disk.free("a12", folder)
        low = only_finding(findings, "disk-low")
        assert low.subject == lab["a12"].private
        assert "0 B of 300.0 MiB are free in /var/lib/redis" in low.evidence
        assert "0 B of 300.0 MiB are free" in only_finding(findings, "persistence-failing").evidence
        findings = self.check(debian, tmp_path)
        assert not findings_of(findings, "disk-low")
        assert not findings_of(findings, "persistence-failing")


def _assert_a12_replicates(lab: Lab) -> None:
    info = lab.exec("a12", f"redis-cli -a {PASSWORD} --no-auth-warning INFO replication", check=False).stdout
    assert "master_link_status:up" in info, info
