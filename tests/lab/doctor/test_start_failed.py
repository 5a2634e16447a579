"""A server that does not start: ``check --ssh`` says why, and the commands that it prints start it again."""

from __future__ import annotations

from typing import Any

import pytest

from tests.lab import Lab
from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually

PASSWORD = "a-long-password-of-the-lab-0123456789"
CONFIG = "/etc/redis/redis.conf"
AOF_FOLDER = "/var/lib/redis/new/appendonlydir"

#: Public reports of these failures.
REPORTS = {
    "the log of another user": "https://github.com/GSA/data.gov/issues/2173",
    "an address that the host lost": "https://github.com/redis/redis/issues/5055",
    "a damaged append-only file": "https://github.com/redis/redis/issues/4931",
    "data that belong to root": "https://github.com/redis/docker-library-redis/issues/233",
    "a data folder that systemd makes read-only": "https://github.com/geerlingguy/ansible-role-redis/pull/36",
    "a damaged nodes.conf": "https://github.com/bitnami/containers/issues/44253",
}

#: Failure -> the shell command that causes it, and the expected evidence of the finding.
START_FAILURES = {
    "a misspelt directive": (f"echo 'maxmemry 1gb' >> {CONFIG}", ">>> 'maxmemry 1gb' Bad directive"),
    "a data folder that is gone": (
        "systemctl stop redis-server; rm -r /var/lib/redis/new",
        "No such file or directory",
    ),
    "the log of another user": (
        "chown root: /var/log/redis/*; chmod 600 /var/log/redis/*",
        "Can't open the log file",
    ),
    "an address that the host lost": (f"sed -i 's/^bind .*/bind 0.0.0.0 10.9.9.9/' {CONFIG}", "10.9.9.9"),
    "a damaged append-only file": (
        f"redis-cli -a {PASSWORD} SET k v; systemctl stop redis-server; echo broken >> {AOF_FOLDER}/*.incr.aof; "
        f"echo broken >> {AOF_FOLDER}/*.incr.aof",
        "Bad file format reading the append only file",
    ),
    "data that belong to root": (
        f"systemctl stop redis-server; chown -R root: {AOF_FOLDER}; chmod 700 {AOF_FOLDER}",
        "Permission denied",
    ),
    "a data folder that systemd makes read-only": (
        f"install -d -o redis -g redis /srv/redis; sed -i 's|^dir .*|dir /srv/redis|' {CONFIG}",
        "Read-only file system",
    ),
    "a damaged nodes.conf": (
        f"echo 'cluster-enabled yes' >> {CONFIG}; cd $(awk '/^dir / {{ d = $2 }} END {{ print d }}' {CONFIG}); "
        "echo broken > nodes.conf; chown redis: nodes.conf",
        "corrupted cluster config file",
    ),
    "a journal that was stopped until the server had exited": (
        f"systemctl stop redis-server; systemctl reset-failed; echo 'maxclents 9' >> {CONFIG}; "
        "journal=$(systemctl show -P MainPID systemd-journald); kill -STOP $journal; systemctl start redis-server; "
        "until systemctl is-failed redis-server; do sleep 1; done; kill -CONT $journal",
        ">>> 'maxclents 9' Bad directive",
    ),
    "a unit that was stopped": ("systemctl stop redis-server; sleep 1", "it was stopped"),
}


@pytest.fixture(scope="module")
def site(lab_factory: LabFactory, tmp_path_factory: pytest.TempPathFactory) -> Site:
    lab = lab_factory({"a11": "bookworm"}, layers=["redis"])
    lab.exec(
        "a11",
        f"printf 'bind 0.0.0.0\\nrequirepass {PASSWORD}\\nappendonly yes\\ndir /var/lib/redis/new\\n' >> {CONFIG}; "
        "install -d -o redis -g redis /var/lib/redis/new; systemctl restart redis-server",
    )
    return Site.at(lab, tmp_path_factory.mktemp("start"))


def assert_server_answers(lab: Lab) -> None:
    result = lab.exec("a11", f"redis-cli -a {PASSWORD} --no-auth-warning PING", check=False).stdout
    assert "PONG" in result, lab.exec(
        "a11", "journalctl -u redis-server -n 15 --no-pager", check=False
    ).stdout


def run_fix(site: Site, finding: dict[str, Any]) -> None:
    for line in finding["fix"].split("\n"):
        if line.startswith("  "):
            command = line.strip().replace("ssh ", f"ssh -F {site.lab.ssh.config} ", 1)
            command = f"export REDISCLI_AUTH={PASSWORD}; {command}"
            site.lab.run(["sh", "-c", command], check=False, capture_output=True)


def findings(site: Site) -> list[dict[str, Any]]:
    result = site.run(
        *("check", f"redis://{site.lab['a11'].public}:6379", "--ssh", "a11", "--allow-clear-text", "--json"),
        env={"REDKEEP_PASSWORD": PASSWORD},
    )
    assert result.status in (0, 3), result.transcript
    return list(result.json["findings"])


def first_finding(site: Site, rule: str, evidence: str) -> dict[str, Any]:
    """Waits until the first finding has this rule and evidence, and returns it. On a busy host, it appears late."""
    finding: dict[str, Any] = {}

    def check() -> None:
        finding.clear()
        finding.update(findings(site)[0])
        assert finding["rule"] == rule, finding
        assert evidence in finding["evidence"], finding

    eventually(check, 90)
    return finding


@pytest.mark.parametrize(
    "what",
    [
        pytest.param(what, marks=[pytest.mark.report(REPORTS[what])] if what in REPORTS else [])
        for what in START_FAILURES
    ],
)
def test_failed_start_is_explained_and_the_printed_fix_works(site: Site, what: str) -> None:
    eventually(lambda: assert_server_answers(site.lab), 90)
    command, expected = START_FAILURES[what]
    site.lab.exec("a11", command, check=False)
    if "stopped" not in what:
        site.lab.exec("a11", "systemctl restart --no-block redis-server; sleep 2")
    finding = first_finding(site, "start-failed", expected)
    run_fix(site, finding)
    eventually(lambda: assert_server_answers(site.lab), 90)
    assert not [f for f in findings(site) if f["rule"] == "start-failed"]


#: Damage -> a running server's data folder, the command that damages it, and the reason that the server logs.
UNWRITABLE = {
    "made read-only by systemd": ("/opt/redis", "", "Read-only file system"),
    "owned by another user": ("/var/lib/redis/a", "chown root: /var/lib/redis/a", "Permission denied"),
    "removed": ("/var/lib/redis/b", "rm -r /var/lib/redis/b", "No such file or directory"),
}


@pytest.mark.report("https://github.com/redis/redis/issues/6421")
@pytest.mark.parametrize("what", UNWRITABLE)
def test_unwritable_data_folder_is_found_and_fixed(site: Site, what: str) -> None:
    """The server keeps running, but refuses writes."""
    folder, change, expected = UNWRITABLE[what]
    cli = f"redis-cli -a {PASSWORD} --no-auth-warning"
    save = f"{cli} BGSAVE; until {cli} INFO | grep -q rdb_bgsave_in_progress:0; do sleep 0.1; done"
    site.lab.exec(
        "a11",
        f"sed -i /^cluster-enabled/d {CONFIG}; install -d -o redis -g redis {folder}; "
        f"printf 'dir {folder}\\nappendonly no\\nsave 60 1\\n' >> {CONFIG}; "
        f"systemctl reset-failed redis-server; systemctl restart redis-server; "
        f"until {cli} SET kept 1 | grep -q OK; do sleep 0.1; done; "
        f"{change or 'true'}; {save}",
    )
    finding = first_finding(site, "persistence-failing", expected)
    run_fix(site, finding)
    eventually(lambda: assert_server_answers(site.lab), 90)
    assert site.lab.exec("a11", f"{cli} GET kept").stdout.strip() == "1"
    site.lab.exec("a11", f"{cli} SET more 1; {save}")
    assert not [f for f in findings(site) if f["rule"] == "persistence-failing"]


@pytest.mark.report("https://github.com/redis/redis/issues/13604")
@pytest.mark.report("https://github.com/redis/redis/issues/14156")
@pytest.mark.report("https://github.com/freedomofpress/securedrop-client/issues/3537")
def test_causes_that_the_last_line_of_the_log_does_not_cure(fresh_lab, tmp_path):
    lab = fresh_lab({"a11": "trixie"}, layers=["redis"])
    site, cli = Site.at(lab, tmp_path), f"redis-cli -a {PASSWORD} --no-auth-warning"
    lab.exec("a11", f"printf 'appendonly yes\\nrequirepass {PASSWORD}\\n' >> {CONFIG}")
    cases = {
        "LOCALE": "systemctl set-environment LANG=xx_XX.UTF-8",
        "Failed to load certificate": "mkdir -p /home/ops; cd /home/ops; openssl req -x509 -newkey ed25519 -nodes "
        "-keyout key -out crt -subj /CN=a; printf 'tls-port 6380\\ntls-cert-file /home/ops/crt\\n"
        f"tls-key-file /home/ops/key\\ntls-ca-cert-file /home/ops/crt\\n' >> {CONFIG}",
        "NOPERM": f"printf 'multi\\nset a 1\\nset b 2\\nexec\\n' | {cli}; printf 'propagation-error-behavior panic\\n"
        f"user default off\\nuser app on >{PASSWORD} ~* +@all\\n' >> {CONFIG}",
    }
    for evidence, command in cases.items():
        lab.exec("a11", f"{command}; systemctl restart redis-server", check=False)
        run_fix(site, first_finding(site, "start-failed", evidence))
        assert lab.exec("a11", "systemctl is-active redis-server", check=False).stdout == "active\n", evidence
    assert lab.exec("a11", f"{cli} --user app MGET a b").stdout == "1\n2\n"
