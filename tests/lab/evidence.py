"""Saves the journal, the console and the servers' logs of a host, for ``tests/traces.py``."""

from __future__ import annotations

from pathlib import Path

from tests import traces
from tests.lab.machines.machine import Machine

_FOLDERS = ("var/lib/redkeep*", "var/log/redis", "var/log/valkey")
_JOURNAL = ("journalctl", "--no-pager", "--utc", "--output=short-precise", "--lines=5000")


def save_host(machine: Machine, name: str, into: Path) -> None:
    """A host that is off still has its disk, but with real disks only what was synced."""
    traces.copy_end(machine.console, into / name / "console.log")
    for folder in (found for pattern in _FOLDERS for found in machine.root.glob(pattern)):
        traces.save_logs(folder, f"{name}/{folder.relative_to(machine.root)}", into, machine.root)
    if machine.init_pid is None:
        journal = traces.output_of(machine.beside(*_JOURNAL, "--directory=var/log/journal"))
    else:
        journal = traces.output_of(machine.command(*_JOURNAL))
        processes = machine.command("ps", "-eo", "pid,stat,pcpu,rss,etimes,args", "--cols=200")
        traces.write(into / name / "processes.txt", traces.output_of(processes))
    traces.write(into / name / "journal.txt", journal, 2)
