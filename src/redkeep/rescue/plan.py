"""``rescue plan``: writes REBUILD.md and the files that it refers to. ``rebuild/`` creates their text."""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

from redkeep.errors import RedkeepError, RefusedError, UsageError
from redkeep.model.events import Emit
from redkeep.rescue.disk.helperhost import absolute_source
from redkeep.rescue.disk.tree import to_bytes
from redkeep.rescue.isolation import run_isolated
from redkeep.rescue.output import refuse_inside, write_atomic
from redkeep.rescue.rebuild.deployments import deployments
from redkeep.rescue.rebuild.instructions import RebuildPaths, rebuild, redis_settings
from redkeep.rescue.runbook import SECURITY_GROUPS, security_group
from redkeep.usecases.init import parse_host


async def plan(
    source: Path,
    out: Path,
    *,
    hosts: Sequence[str],
    ssh_from: str,
    partition: str,
    mount: bool,
    force: bool,
    emit: Emit,
) -> dict[str, Any]:
    """Returns the ``--json`` document, whose ``written`` lists the new or changed files.

    ``hosts``: the new hosts, written as for ``redkeep init``. A rerun overwrites edited files only with ``force``.
    Raises ``UsageError``, ``RefusedError`` (output inside the old disk, or an edited file) and ``UnreadableData``.
    """
    new_hosts = [parse_host(text, index) for index, text in enumerate(hosts, start=1)]
    address = _ssh_source(ssh_from) if ssh_from else ""
    refuse_inside(source, out, "plan")
    arguments = {"source": str(source), "partition": partition, "mount": mount}
    facts: dict[str, Any] = await run_isolated("redkeep.rescue.rebuild.facts:job", arguments, emit)

    inspected = facts["inspect"]
    planned = deployments(facts, new_hosts)
    paths = RebuildPaths(absolute_source(source), absolute_source(out), facts["form"] == "bundle")
    texts = {
        "REBUILD.md": rebuild(facts, planned, paths),
        **{d.file: d.text for d in planned},
        **{f"nginx{path}": text for path, text in facts["nginx"]["files"].items()},
        **{name: security_group(name, address) for name in SECURITY_GROUPS},
    }
    return {
        "source": str(source),
        "out": str(out),
        "unreplayed_journal": inspected["unreplayed_journal"],
        "files": sorted(texts),
        "redis": [d.as_json() for d in planned],
        "sites": inspected["sites"],
        "look_at": facts["nginx"]["look_at"],
        "databases": [{"path": d["path"], "state": d["state"]} for d in inspected["databases"]],
        "applications": redis_settings(facts),
        "rotate": facts["exposed"],
        "not_looked_at": facts["not_looked_at"],
        "not_finished": facts["not_finished"],
        "not_taken": inspected["not_taken"],
        "written": _write_files(out, texts, force=force),
    }


def _ssh_source(text: str) -> str:
    """Returns the address or range in canonical form. Raises ``UsageError`` if it is invalid or wider than /8."""
    hint = "write the public IPv4 address of your computer, such as 203.0.113.7"
    try:
        network = IPv4Network(text, strict=False)
    except ValueError:
        raise UsageError(f"not an address or range: {text[:80]}", where="--ssh-from", next=hint) from None
    if network.prefixlen < 8:
        raise UsageError(f"that range is too wide: {network}", where="--ssh-from", next=hint)
    return str(network)


def _write_files(out: Path, texts: dict[str, str], *, force: bool) -> list[str]:
    """Writes the missing or different files. Without ``force``, writes nothing if an existing file differs."""
    hint = "choose another directory with --out"
    try:
        to_write = [
            n for n in texts if not (out / n).exists() or (out / n).read_bytes() != to_bytes(texts[n])
        ]
        changed = [name for name in to_write if (out / name).exists()]
        if changed and not force:
            what = f"{len(changed)} existing files differ from this plan: {', '.join(changed[:5])}"
            raise RefusedError(what, where=str(out), next=f"{hint}, or replace them with --force")
        for name in to_write:
            for folder in reversed([parent for parent in (out / name).parents if not parent.exists()]):
                folder.mkdir(mode=0o700)  # a plan reveals a lot about the system
            write_atomic(out / name, texts[name])
    except OSError as error:
        raise RedkeepError(f"cannot write: {error.strerror}", where=str(out), next=hint) from None
    return to_write
