"""All fixes of a check, pasted one after the other, and pasted without the password."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from redkeep.doctor.explain import explain
from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import run_lines
from tests.live.servers import Binary, available, running, until
from tests.live.site import Site

pytestmark = pytest.mark.live

STRONG = "a-long-password-of-the-test-0123456789"


def test_all_fixes_work_in_the_printed_order(any_binary: Binary, tmp_path: Path) -> None:
    """One fix changes the password and one takes CONFIG away, and the others need both."""
    config = "requirepass short\nmasterauth short\ntcp-keepalive 0\n"
    with running(any_binary, tmp_path / "a", config) as primary:
        replica = f"{config}replicaof 127.0.0.1 {primary.port}\n"
        with (
            running(any_binary, tmp_path / "b", replica) as b,
            running(any_binary, tmp_path / "c", replica) as c,
        ):
            until(lambda: not doctor(primary, b, c, password="short").of("replication-broken"))
            rules = {
                "dangerous-commands",
                "keepalive-off",
                "maxmemory-unset",
                "weak-password",
                "write-safety",
            }
            findings = [f for f in doctor(primary, b, c, password="short").findings if f.rule in rules]
            assert {f.rule for f in findings} == rules
            output = run_lines([line for f in findings for line in f.commands], auth="short")
            (password,) = re.findall(r"(?m)^[0-9a-f]{32}$", output)
            assert not {f.rule for f in doctor(primary, b, c, password=password).findings} & rules


def test_fix_changes_no_password_if_the_variable_is_empty(any_binary: Binary, tmp_path: Path) -> None:
    with running(any_binary, tmp_path / "a", f"requirepass {STRONG}\n") as primary:
        config = f"requirepass {STRONG}\nmasterauth wrong\nreplicaof 127.0.0.1 {primary.port}\n"
        with running(any_binary, tmp_path / "b", config) as replica:
            (command,) = doctor(primary, replica, password=STRONG).only("replication-auth").commands
            shell = f"REDISCLI_AUTH=; redis-cli() {{ echo sent; }}; {command}"
            result = subprocess.run(["bash", "-c", shell], capture_output=True, text=True, check=False)
            assert result.returncode != 0
            assert "REDISCLI_AUTH" in result.stderr
            assert "sent" not in result.stdout


def test_pages_guard_their_variables() -> None:
    pages = list((Path(explain.__file__).parents[2] / "pages").glob("*/*.md"))
    assert pages
    for page in pages:
        for line in page.read_text().splitlines():
            for name in re.findall(r"\$([A-Z]\w*)", line):
                assert line.startswith(f': "${{{name}:?}}" && '), f"{page.name}: {line}"


def test_fixes_of_a_managed_deployment_are_redkeep_commands(tmp_path: Path) -> None:
    site = Site(tmp_path, "standalone", 1, engine=available()[0])
    site.write("replicas: 0\n")
    site.apply()
    try:
        site.admin(site.port).config_set("tcp-keepalive", 0)
        by_address = site.run(
            "check",
            f"127.0.0.1:{site.port}",
            "--json",
            "--user",
            "redkeep",
            env={"REDKEEP_PASSWORD": site.password("admin")},
        )
        assert "keepalive-off" in by_address.stdout
        assert "redis-cli" not in by_address.stdout
        other = (tmp_path / "redkeep.yaml").rename(tmp_path / "other.yaml")
        findings = site.run("check", "-f", other.name, "--json").json["findings"]
        other.rename(tmp_path / "redkeep.yaml")
        assert (
            next(f["fix"] for f in findings if f["rule"] == "keepalive-off")
            == "  redkeep apply -f other.yaml"
        )
        site.apply()
        assert "keepalive-off" not in site.run("check", "--json").stdout
    finally:
        site.destroy()
