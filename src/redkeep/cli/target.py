"""Lets ``watch`` and ``history`` accept a URL instead of a deployment file."""

from __future__ import annotations

import os
import re
from json import dumps
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from redkeep.cli.inputs import load_spec

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec

TargetArgument = Annotated[
    str,
    typer.Argument(
        metavar="[TARGET]",
        help="redis://, rediss://, sentinel://HOST:PORT/NAME or HOST:PORT. Default: the deployment file.",
        show_default=False,
    ),
]
#: Environment variables that replace the ``alerts:`` section of a deployment file.
ALERTS, HEARTBEAT = "REDKEEP_ALERTS", "REDKEEP_HEARTBEAT"


def load_deployment(target: str, file: Path) -> Spec:
    """Builds a minimal spec for ``target``, or loads the file if there is no target."""
    if not target:
        return load_spec(file)
    from redkeep.model.deploymentfile.load import load
    from redkeep.model.targets import parse_target

    parsed = parse_target(target)
    alerts: dict[str, object] = {}
    if os.environ.get(ALERTS):
        alerts["to"] = [{"env": ALERTS}]
    if os.environ.get(HEARTBEAT):
        alerts["heartbeat"] = {"env": HEARTBEAT}
    # A deployment name is a letter, then letters, digits and hyphens, at most 31 characters.
    slug = re.sub(r"[^a-z0-9]+", "-", (parsed.name or str(parsed.address)).lower()).strip("-")
    name = slug if slug[:1].isalpha() else f"redis-{slug}"
    document = {"name": name[:31].rstrip("-"), "mode": "standalone", "hosts": ["local"], "adopted": True}
    if alerts:
        document["alerts"] = alerts
    return load(dumps(document), target)
