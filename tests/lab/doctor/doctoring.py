"""Runs the doctor on servers that Redkeep did not deploy, and inspects their hosts over SSH."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from redkeep.doctor.rules import run_rules
from redkeep.hosts.base import Host
from redkeep.hosts.facts.host import FactsQuery, gather_facts
from redkeep.hosts.ssh.host import SshHost
from redkeep.hosts.ssh.hostkeys import HostKeys
from redkeep.model.doctor.checkup import HostView
from redkeep.model.finding import Finding
from redkeep.model.topology import Address
from redkeep.observe.discovery import explore
from redkeep.observe.hostfacts import with_processes
from redkeep.observe.passwordpolicy import PasswordPolicy
from redkeep.observe.routes import Visitors
from redkeep.observe.visits import Visitor
from redkeep.wire.client import Login
from tests.cli import CliResult
from tests.lab import Lab


def run_doctor(
    lab: Lab, names: Sequence[str], port: int, password: str, *, where: str, keys: Path
) -> list[Finding]:
    """Checks ``port`` on the hosts ``names`` from the host ``where``. ``keys`` is a file for SSH host keys."""
    findings = lab.call(lambda: asyncio.run(_run_doctor(lab, names, port, password, keys)), where)
    return list(findings)


async def _run_doctor(lab: Lab, names: Sequence[str], port: int, password: str, keys: Path) -> list[Finding]:
    seeds = [Address(lab[n].private, port) for n in names]
    policy = PasswordPolicy(frozenset(s.host for s in seeds))
    visitor = Visitor(policy, {None: Login("default", password)}, frozenset(seeds))
    checkup = await explore("the lab", seeds, Visitors(visitor))
    host_keys = HostKeys(keys, user=lab.ssh.known_hosts)
    hosts: dict[str, Host] = {
        lab[n].private: SshHost(n, f"root@{lab[n].private}", host_keys, config=[lab.ssh.config])
        for n in names
    }
    try:
        views = {name: HostView(await gather_facts(host, FactsQuery("/"))) for name, host in hosts.items()}
        inspected = await with_processes(replace(checkup, hosts=views), hosts)
    finally:
        await asyncio.gather(*(h.close() for h in hosts.values()))
    return list(run_rules(inspected).report.findings)


def findings_in(result: CliResult) -> list[Finding]:
    """Reads the output of ``check --json``."""
    return [Finding(**{k: v for k, v in f.items() if k != "next_argv"}) for f in result.json["findings"]]
