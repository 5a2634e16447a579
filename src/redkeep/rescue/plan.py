"""``rescue plan``: writes REBUILD.md and the files that it refers to. The modules in ``rebuild/`` create their text."""

from __future__ import annotations

import json
from collections.abc import Sequence
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

from redkeep.errors import RedkeepError, RefusedError, UsageError
from redkeep.messages import tr, tr_in
from redkeep.messages.language import CHINESE, ENGLISH, language
from redkeep.model.events import Emit
from redkeep.rescue.disk.helperhost import absolute_source
from redkeep.rescue.disk.tree import to_bytes
from redkeep.rescue.isolation import run_isolated
from redkeep.rescue.output import refuse_inside, write_atomic
from redkeep.rescue.rebuild.applications import application_changes
from redkeep.rescue.rebuild.deployments import plan_deployments
from redkeep.rescue.rebuild.facts import read_facts
from redkeep.rescue.rebuild.instructions import RebuildPaths, language_of, render_instructions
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
    refuse_inside(source, out, tr_in("disk", "plan"))
    arguments = {"source": str(source), "partition": partition, "mount": mount, "web_root": web_root}
    facts: dict[str, Any] = await run_isolated(read_facts, arguments, emit)

    inspection = facts["inspect"]
    planned = plan_deployments(facts, new_hosts)
    paths = RebuildPaths(absolute_source(source), absolute_source(out), facts["form"] == "bundle", web_root)
    translations = {
        name: {
            **{deployment.file: deployment.text(name) for deployment in planned},
            **{script: security_group_script(script, ssh_network, name) for script in SECURITY_GROUP_SCRIPTS},
        }
        for name in (ENGLISH, CHINESE)
    }
    texts = {
        "REBUILD.md": render_instructions(facts, planned, paths, ssh_from=ssh_network),
        **translations[language()],
        **{f"nginx{path}": text for path, text in facts["nginx"]["files"].items()},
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
    written = _write_files(out, texts, force=force, unedited=[*translations.values()])
    _write_files(out, {"plan.json": json.dumps(document, indent=1) + "\n"}, force=True)  # not for editing
    return document | {"written": written}


def _parse_ssh_from(text: str) -> str:
    """Returns the address or range in canonical form. Raises ``UsageError`` if it is invalid or wider than /8."""
    hint = tr("write the public IPv4 address of your computer, such as 203.0.113.7")
    try:
        network = IPv4Network(text, strict=False)
    except ValueError:
        raise UsageError(
            tr("not an address or range: {text}", text=text[:80]), where="--ssh-from", next=hint
        ) from None
    if network.prefixlen < 8:
        raise UsageError(
            tr("that range is too wide: {network}", network=network), where="--ssh-from", next=hint
        )
    return str(network)


def _name_in_other_language(file: Path) -> Path | None:
    """Returns a free name for instructions in another language than the terminal's. They may have the user's notes."""
    written_in = language_of(file.read_bytes()) if file.exists() else None
    name = file.with_suffix(f".{written_in}.md")
    return None if written_in in (None, language()) or name.exists() else name


def _write_files(
    out: Path, texts: dict[str, str], *, force: bool, unedited: Sequence[dict[str, str]] = ()
) -> list[str]:
    """Writes the files that are missing or different, and returns their names.

    If an existing file differs, nothing is written unless ``force`` is true. ``unedited`` has the files in all
    languages: a file that differs only in its language is replaced.
    """
    hint = tr("choose another directory with --out")
    try:
        to_write = [
            name
            for name, text in texts.items()
            if not (out / name).exists() or (out / name).read_bytes() != to_bytes(text)
        ]
        differing = [
            name
            for name in to_write
            if (out / name).exists()
            and (out / name).read_bytes()
            not in (to_bytes(files[name]) for files in unedited if name in files)
        ]
        kept_as = _name_in_other_language(out / "REBUILD.md")
        if kept_as:
            differing.remove("REBUILD.md")
        if differing and not force:
            what = tr(
                "{count} existing files differ from this plan: {names}",
                count=len(differing),
                names=", ".join(differing[:5]),
            )
            raise RefusedError(
                what, where=str(out), next=tr("{hint}, or replace them with --force", hint=hint)
            )
        if kept_as:
            (out / "REBUILD.md").rename(kept_as)
        for name in to_write:
            for directory in reversed([parent for parent in (out / name).parents if not parent.exists()]):
                directory.mkdir(mode=0o700)  # a plan reveals a lot about the system
            write_atomic(out / name, texts[name])
    except OSError as error:
        raise RedkeepError(
            tr("cannot write: {reason}", reason=error.strerror), where=str(out), next=hint
        ) from None
    return to_write
