"""Helpers for tests of engine installation on this machine, with and without root."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from redkeep.hosts.facts.host import FactsQuery, gather_facts
from redkeep.hosts.local import LocalHost
from redkeep.model.topology import HostFacts


async def facts_of(host: LocalHost, *, root: bool = True) -> HostFacts:
    """Returns the facts of this machine. With ``root=False``, engines are installed in the home folder."""
    facts = await gather_facts(host, FactsQuery("/var/lib/redkeep"))
    return facts if root else replace(facts, root=False)


def replace_tools(tools: dict[str, str | None], folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Sets PATH to a folder of the system's programs. ``tools`` replaces some by scripts, or hides them (``None``)."""
    folder.mkdir()
    for place in ("/usr/bin", "/bin", "/usr/sbin", "/sbin"):
        for program in Path(place).iterdir():
            link = folder / program.name
            if program.name not in tools and not link.is_symlink():
                link.symlink_to(program)
    for name, script in tools.items():
        if script is not None:
            (folder / name).write_text(script)
            (folder / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(folder))
    assert shutil.which("sh")
