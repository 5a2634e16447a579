"""Every command while one host of a Cluster is frozen: it is done, or refused with status 4 and a reason.

Then the host returns, and the printed advice must end in ok with the exact keys. ``pytest -s`` prints the table.
"""

from __future__ import annotations

import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from subprocess import DEVNULL
from typing import Any, NamedTuple

import pytest
import typer

from redkeep.cli.commandline import HIDDEN_NAMES, NAMES, app
from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually

from .hostoff import HOSTS, KEYS, MODES, assert_every_server_has, deploy, follow_advice, run_timers, servers


class Row(NamedTuple):
    line: str
    #: words of the output, or of the reason for a refusal
    says: str = ""
    statuses: tuple[int, ...] = (0,)


def refused(line: str, reason: str) -> Row:
    return Row(line, reason, (4,))


#: These connect to no host of a deployment.
WITHOUT_HOSTS = {
    *("demo", "size", "bench", "init", "schema", "completion"),
    *(f"rescue {name}" for name in ("inspect", "extract", "mysql", "postgres", "plan", "tar", "runbook")),
}
#: These take no lock, and run at the same time.
LOOKS = [
    Row("watch --once", "{absent}", (0, 3)),
    Row("status", "no answer yet from {absent}"),
    Row("status --json", '"state": "degraded"'),
    Row("url", "No answer yet"),
    Row("client redis-py"),
    Row("cli get key:1", "value 1"),
    Row("plan", "{absent}"),
    Row("check", "{absent}", (0, 3)),
    Row("top --once"),
    Row("keys"),
    Row("keys --backup {backup}"),
    Row("explain consistency redkeep.yaml"),
    Row("log"),
    Row("history"),
    Row("recover"),
    Row("backup list", "{backup}"),
    Row("backup verify {backup}", "60 keys"),
    Row("backup rehearse {backup}", "60 keys came back"),
    Row("backup key"),
    Row("kept list", "{absent}"),
    Row("kept show --all", "{absent}"),
    Row("promote {primary} --yes", "already"),
    refused("salvage {primary} --yes", "{primary}"),
    refused("restart --yes", "too few servers"),
    refused("update --yes", "too few servers"),
    refused("rotate app --yes", "old passwords"),
    refused("reshard --rebalance --yes", "one more failure"),
    refused("drill primary-kill --yes", "real outage"),
    refused("release --yes", "scripts and timers"),
    refused("migrate redis://{address}:6390 --yes", "without the new keys"),
]
#: These run in this order. Before ``apply``, the file gets more memory.
CHANGES = [
    Row("backup now", "verified, 90 keys"),
    Row("backup claim --yes"),
    Row("restore {backup} --out keys.rdb", "60 keys"),
    refused("rescue redis keys.rdb --into redkeep.yaml", "without the new keys"),
    Row("restore {backup} --keys key:3? --yes", "10 keys"),
    Row("restore {backup} --yes", "60 keys"),
    Row("restore --follow", "60 keys"),
    Row("kept restore --all --yes"),
    Row("kept undo 20260101-000000-000000 --yes", "no record of that restore", (2,)),
    Row("kept dismiss --all --yes"),
    Row("check --fix --yes", "{absent}", (0, 3)),
    Row("switchover --to {replica} --yes --applications-ready"),
    Row("apply --yes", "{absent}"),
]
#: This runs last, when the host has gone away again. Status 1 says that a part is left to do.
DESTROY = Row("destroy --yes", "{absent}", (1,))


@pytest.mark.quick
def test_every_command_has_a_row() -> None:
    root: Any = typer.main.get_command(app)
    commands = {
        f"{name} {subcommand}".strip()
        for name in (*NAMES, *HIDDEN_NAMES)
        for subcommand in getattr(root.get_command(None, name), "commands", [""])
    }
    with_rows = {
        " ".join(row.line.split()[:length]) for row in (*LOOKS, *CHANGES, DESTROY) for length in (1, 2)
    }
    assert commands - with_rows == WITHOUT_HOSTS


def take_away(site: Site) -> str:
    """Returns the host, when applications can write again."""
    absent = site.primaries()[0]["host"]
    site.lab.freeze(absent)

    def has_failed_over() -> None:
        status = site.status()
        assert status["state"] == "degraded", status
        assert not any((node["primary"] or "").startswith(absent) for node in status["nodes"])

    eventually(has_failed_over)
    return absent


@pytest.mark.timeout(2400)
def test_column(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site, backup = deploy(fresh_lab, tmp_path, MODES["cluster"] + "tls: false\n")
    with site.lab.popen(
        site.run.argv("watch"), cwd=tmp_path, env=site.run.variables(), stdout=DEVNULL
    ) as watch:
        try:  # history needs a record of watch
            eventually(lambda: site.run("history").ok())
        finally:
            watch.kill()
    absent = take_away(site)
    replica = servers(site, "replica")[0]
    values = {"absent": absent, "backup": backup, "replica": replica["name"], "primary": replica["primary"]}
    values["address"] = site.lab[replica["host"]].public
    wrong = []

    def fill_cell(row: Row) -> None:
        if row.line.startswith("apply"):
            site.run.write(site.run.file.read_text().replace("100MiB", "120MiB"))
        began = time.monotonic()
        result = site.run(*shlex.split(row.line.format(**values)))
        said = " ".join(f"{result.stdout} {result.stderr}".split())
        print(f"{result.status} {time.monotonic() - began:3.0f} s  {row.line}", flush=True)
        if result.status not in row.statuses or row.says.format(**values) not in said:
            wrong.append(row.line)
            print(result.transcript, flush=True)

    with ThreadPoolExecutor(8) as pool:  # sshd drops logins beyond ten at a time
        list(pool.map(fill_cell, LOOKS))
    for row in CHANGES:
        fill_cell(row)
    assert run_timers(site, *(host for host in HOSTS if host != absent))

    site.lab.thaw(absent)
    follow_advice(site)
    eventually(lambda: assert_every_server_has(site, KEYS), 30)
    assert {node["limit_bytes"] for node in site.status()["nodes"] if node["role"] != "sentinel"} == {
        120 << 20
    }
    site.lab.freeze(absent)
    fill_cell(DESTROY)
    assert wrong == []
