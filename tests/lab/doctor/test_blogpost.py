"""The doctor finds and repairs the mistakes of a blog post's setup. Then a failover works for outside clients."""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from redkeep.model.finding import Finding
from tests.cli import Redkeep
from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually
from tests.lab.workloads.blogpost import SENTINEL_HOSTS, WEAK_PASSWORD, BlogPost

from .doctoring import findings_in

HOSTS = ("a11", "a12", "a13", "b21")
ALLOW_CLEAR_TEXT = "--allow-clear-text"


@dataclass
class Case:
    """The blog post's servers, and the ``redkeep`` command, which runs on the lab's internet."""

    post: BlogPost
    run: Redkeep
    repaired: bool = False

    def check(self, *arguments: str) -> list[Finding]:
        return findings_in(self.run("check", *arguments, ALLOW_CLEAR_TEXT, "--json"))

    def fix(self, *targets: str) -> dict[str, Any]:
        result = self.run("check", *targets, ALLOW_CLEAR_TEXT, "--fix", "--yes", "--json", timeout=240)
        document = dict(result.json)
        assert "error" not in document, result.transcript
        assert WEAK_PASSWORD not in result.stdout + result.stderr
        return document

    @property
    def sentinel_targets(self) -> list[str]:
        return [*self.post.server_urls(), *self.post.sentinel_urls()]


@pytest.fixture(scope="module")
def case(lab_factory: LabFactory, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Case]:
    lab = lab_factory(dict.fromkeys(HOSTS, "trixie"), layers=["valkey"])
    post = BlogPost(lab, "valkey")
    post.set_up()
    yield Case(post, Site.at(lab, tmp_path_factory.mktemp("recipe")).run)
    lab.close()


def finding_of(findings: list[Finding], rule: str, *words: str) -> Finding:
    """The one finding of this rule that has these words in its subject or evidence."""
    matching = [
        f for f in findings if f.rule == rule and all(w in f"{f.subject} {f.evidence}" for w in words)
    ]
    assert len(matching) == 1, "\n".join(f"{f.rule} {f.subject}: {f.evidence}" for f in findings)
    return matching[0]


def test_sentinels_that_announce_loopback_are_found(case: Case) -> None:
    findings = case.check(case.post.server_urls()[0])
    finding_of(
        findings,
        "announce-loopback",
        "198.51.100.11:26379",
        "127.0.0.1:26379 is advertised",
        "__sentinel__:hello",
    )
    primary_finding = finding_of(
        findings, "announce-loopback", "127.0.0.1:6379 is advertised", "GET-MASTER-ADDR-BY-NAME mymaster"
    )
    assert primary_finding.subject == "198.51.100.11:6379"
    not_checked = finding_of(findings, "not-checked", "10.77.0.12:6379", "no route to this address")
    assert "add that address" in not_checked.fix


def test_all_sentinel_mistakes_are_reported(case: Case) -> None:
    result = case.run("check", *case.sentinel_targets, ALLOW_CLEAR_TEXT)
    assert result.status == 3
    assert ": 3 servers, 3 Sentinels" in result.stdout
    text_lines = [
        line for line in result.stdout.splitlines()[1:] if "redis-cli " not in line and "redkeep " not in line
    ]
    assert max(map(len, text_lines)) <= 80, max(text_lines, key=len)  # commands to paste are one line each
    findings = case.check(*case.sentinel_targets)
    rejoin = finding_of(findings, "primary-cannot-rejoin", "198.51.100.11:6379", "masterauth is not set")
    assert "198.51.100.12:6379" in rejoin.evidence
    finding_of(
        findings, "announce-loopback", "127.0.0.1:6379 is advertised (SENTINEL GET-MASTER-ADDR-BY-NAME"
    )
    finding_of(findings, "announce-unroutable", "198.51.100.12:6379", "10.77.0.12:6379", "SENTINEL REPLICAS")
    assert "198.51.100.21:6379" in finding_of(findings, "weak-password", "very common").subject
    for rule in ("sentinel-ghost", "protected-mode-off", "public-exposure", "maxmemory-unset", "no-password"):
        assert [f for f in findings if f.rule == rule], rule
    no_password = next(f for f in findings if f.rule == "no-password")
    assert no_password.subject.endswith(":26379")
    assert f"/etc/{case.post.flavor}/sentinel.conf" in no_password.fix


def test_all_cluster_mistakes_are_reported(case: Case) -> None:
    targets = case.post.cluster_urls()
    findings = case.check(*targets)
    unreachable = [f for f in findings if f.rule == "announce-unroutable"]
    assert {f.subject for f in unreachable} == {t.rpartition("@")[2] for t in targets}
    assert all("10.77.0." in f.evidence and "from here: " in f.evidence for f in unreachable)
    assert len([f for f in findings if f.rule == "bus-exposed"]) == len(targets)
    finding_of(findings, "weak-password", "very common")


def test_check_fix_repairs_the_mistakes_and_a_second_run_changes_nothing(case: Case) -> None:
    """Also repairs kernel settings on the host whose SSH login is given."""
    lab, overcommit = case.post.lab, "/proc/sys/vm/overcommit_memory"
    lab.exec("a11", f"echo 0 > {overcommit}")
    fixed = case.fix(*case.sentinel_targets, "--ssh", f"root@{lab['a11'].public}")
    assert fixed["fix"]["changed"]
    assert lab.exec("a11", f"cat {overcommit} /etc/sysctl.d/90-redkeep-check.conf").stdout.split()[0] == "1"
    rules = {f["rule"] for f in fixed["findings"]}
    address_rules = {
        "announce-loopback",
        "announce-unroutable",
        "announce-differs",
        "announce-shared",
        "sentinel-ghost",
    }
    other_rules = {"primary-cannot-rejoin", "protected-mode-off", "sentinels-disagree", "overcommit"}
    assert not rules & (address_rules | other_rules), fixed
    fixed = case.fix(*case.post.cluster_urls())
    case.repaired = True
    assert fixed["fix"]["changed"]
    rules = {f["rule"] for f in fixed["findings"]}
    assert not rules & {"announce-unroutable", "announce-differs", "protected-mode-off"}, fixed
    for targets in (case.sentinel_targets, case.post.cluster_urls()):
        again = case.fix(*targets)
        assert not again["fix"]["changed"], again["fix"]
        assert not {f["rule"] for f in again["findings"]} & address_rules


@pytest.fixture
def repaired(case: Case) -> None:
    """Runs ``check --fix``, unless an earlier test has run it."""
    if not case.repaired:
        case.fix(*case.sentinel_targets)
        case.fix(*case.post.cluster_urls())
        case.repaired = True


@pytest.fixture
def new_password(case: Case, repaired: None) -> None:
    """Replaces the weak password with the printed commands, unless an earlier test has replaced it."""
    if case.post.password != WEAK_PASSWORD:
        return
    post = case.post
    # Both deployments get the same new password, so that one client configuration works for both.
    password = os.urandom(16).hex()
    environment = {**os.environ, "REDISCLI_AUTH": WEAK_PASSWORD, "NEW": password}
    for targets in (case.sentinel_targets, post.cluster_urls()):  # each fix changes its shell's password
        lines = finding_of(case.check(*targets), "weak-password").commands
        script = "\n".join(line for line in lines if not line.startswith("NEW="))
        result = post.lab.run(["bash", "-c", f"set -o pipefail; {script}"], env=environment)
        assert result.returncode == 0, result.stdout + result.stderr
        assert "ERR" not in result.stdout
        assert "NOAUTH" not in result.stdout
    post.password = password


@pytest.mark.usefixtures("new_password")
def test_the_password_is_changed_by_the_printed_commands(case: Case) -> None:
    """The commands run unchanged from a shell on the internet, while clients keep working."""
    post = case.post
    assert not [
        f
        for t in (case.sentinel_targets, post.cluster_urls())
        for f in case.check(*t)
        if f.rule == "weak-password"
    ]


@pytest.mark.usefixtures("new_password")
def test_init_from_writes_a_working_file_for_running_servers(case: Case) -> None:
    """``status`` and ``check`` work with the file, and ``plan`` says that ``apply`` would take over the servers."""
    run, password_env = case.run, {"REDKEEP_PASSWORD": case.post.password}
    run("init", "--from", case.post.server_urls()[0], ALLOW_CLEAR_TEXT, "--trust-discovered").ok()
    text = run.file.read_text()
    assert "mode: sentinel" in text
    assert all(f"public: {case.post.lab[n].public}" in text for n in SENTINEL_HOSTS)
    assert case.post.password not in text
    status = run("status", ALLOW_CLEAR_TEXT, "--json", env=password_env).ok().json
    assert (status["state"], len(status["nodes"])) == ("ok", 6)
    run("status", env=password_env).error(4, "no TLS on a public address")
    checked = run("check", ALLOW_CLEAR_TEXT, "--json", env=password_env)
    assert {f["rule"] for f in checked.json["findings"] if f["severity"] == "error"} == {"no-password"}
    assert "takes over the running servers" in run("plan", env=password_env).ok().text


@pytest.mark.usefixtures("new_password")
def test_a_failover_works_from_outside_and_the_old_primaries_rejoin(case: Case) -> None:
    """One power cut stops both the primary that the Sentinels monitor and a primary of the Cluster."""
    post, lab = case.post, case.post.lab
    with lab.inside("cli"):
        write_keys(eventually(post.client), "before")
        write_keys(eventually(post.cluster_client), "before")
        lab.power_cut("a11")
        try:
            eventually(lambda: write_keys(post.client(), "during"), 90)
            eventually(lambda: write_keys(post.cluster_client(), "during"), 90)
        finally:
            lab.power_on("a11")
        assert post.has_rejoined("a11", 6379)
        assert post.has_rejoined("a11", 7000)
        for client in (eventually(post.client), eventually(post.cluster_client)):
            assert all(client.get(f"during:{i}") == str(i) for i in range(100))
    errors = {f.rule for f in case.check(*case.sentinel_targets) if f.severity == "error"}
    assert errors <= {"no-password"}


def write_keys(client: Any, prefix: str) -> None:
    for i in range(100):
        client.set(f"{prefix}:{i}", i)
