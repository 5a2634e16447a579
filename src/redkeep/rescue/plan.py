"""``rescue plan``: writes REBUILD.md and the files that it refers to. The modules in ``rebuild/`` create their text."""

from __future__ import annotations

import json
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
from redkeep.rescue.rebuild.applications import application_changes
from redkeep.rescue.rebuild.deployments import plan_deployments
from redkeep.rescue.rebuild.instructions import RebuildPaths, render_instructions
from redkeep.rescue.rebuild.nginx import site_summary
from redkeep.rescue.rebuild.webroot import parse_web_root
from redkeep.rescue.runbook import SECURITY_GROUP_SCRIPTS, security_group_script
from redkeep.usecases.init import parse_host


async def plan(
    source: Path,
    out: Path,
    *,
    hosts: Sequence[str],
    ssh_from: str,
    web_root: str,
    partition: str,
    mount: bool,
    force: bool,
    emit: Emit,
) -> dict[str, Any]:
    """Writes the plan into the directory ``out``, and returns the ``--json`` document.

    ``hosts`` are the new hosts, in the syntax of ``redkeep init``. The new security group allows SSH from the address
    ``ssh_from``. If ``web_root`` is given, the sites' files go below it.
    A rerun overwrites edited files only if ``force`` is true.

    Raises ``UsageError``, ``UnreadableData`` and ``RefusedError`` (``out`` is inside the old disk, or a file was
    edited).
    """
    new_hosts = [parse_host(text, index) for index, text in enumerate(hosts, start=1)]
    ssh_network = _parse_ssh_from(ssh_from) if ssh_from else ""
    web_root = parse_web_root(web_root) if web_root else ""
    refuse_inside(source, out, "plan")
    arguments = {"source": str(source), "partition": partition, "mount": mount, "web_root": web_root}
    facts: dict[str, Any] = await run_isolated("redkeep.rescue.rebuild.facts:read_facts", arguments, emit)

    inspection = facts["inspect"]
    planned = plan_deployments(facts, new_hosts)
    paths = RebuildPaths(absolute_source(source), absolute_source(out), facts["form"] == "bundle", web_root)
    texts = {
        "REBUILD.md": render_instructions(facts, planned, paths),
        **{deployment.file: deployment.text for deployment in planned},
        **{f"nginx{path}": text for path, text in facts["nginx"]["files"].items()},
        **{name: security_group_script(name, ssh_network) for name in SECURITY_GROUP_SCRIPTS},
    }
    document = {
        "source": str(source),
        "out": str(out),
        "unreplayed_journal": inspection["unreplayed_journal"],
        "files": sorted(texts),
        "redis": [deployment.as_json() for deployment in planned],
        "web_root": web_root,
        "sites": [site_summary(number, site) for number, site in enumerate(inspection["sites"], start=1)],
        "left_out": [
            {"site": "", "what": note["file"], "why": note["why"]}
            for note in facts["nginx"]["look_at"]
            if not note["directive"]  # a whole file that was not copied
        ],
        "look_at": facts["nginx"]["look_at"],
        "databases": [{"path": db["path"], "state": db["state"]} for db in inspection["databases"]],
        "applications": application_changes(facts, planned[0].mode if planned else "standalone"),
        "rotate": facts["exposed"],
        "not_looked_at": facts["not_looked_at"],
        "not_finished": facts["not_finished"],
        "not_taken": inspection["not_taken"],
    }
    written = _write_files(out, texts, force=force)
    _write_files(out, {"plan.json": json.dumps(document, indent=1) + "\n"}, force=True)  # not for editing
    return document | {"written": written}


def _parse_ssh_from(text: str) -> str:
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
    """Writes the files that are missing or different, and returns their names.

    If an existing file differs, nothing is written unless ``force`` is true.
    """
    hint = "choose another directory with --out"
    try:
        to_write = [
            name
            for name, text in texts.items()
            if not (out / name).exists() or (out / name).read_bytes() != to_bytes(text)
        ]
        differing = [name for name in to_write if (out / name).exists()]
        if differing and not force:
            what = f"{len(differing)} existing files differ from this plan: {', '.join(differing[:5])}"
            raise RefusedError(what, where=str(out), next=f"{hint}, or replace them with --force")
        for name in to_write:
            for directory in reversed([parent for parent in (out / name).parents if not parent.exists()]):
                directory.mkdir(mode=0o700)  # a plan reveals a lot about the system
            write_atomic(out / name, texts[name])
    except OSError as error:
        raise RedkeepError(f"cannot write: {error.strerror}", where=str(out), next=hint) from None
    return to_write
