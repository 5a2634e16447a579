"""What a plan says before all else: that a new file names an existing deployment, and that backups or alerts end."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime

import yaml

from redkeep.errors import RefusedError
from redkeep.messages import joined, tr
from redkeep.messages.lists import all_of, listed
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.affects import PER_COMPUTER
from redkeep.model.deploymentfile.edit import Edit, KeyChange
from redkeep.model.deploymentfile.keyvalues import sections_of
from redkeep.model.deploymentfile.spec import Spec
from redkeep.planning.edits.newdefault import is_new_default
from redkeep.run.session import Session
from redkeep.state import newfile


def first_words(deployment: Session) -> Iterator[str]:
    if existing := _exists_already(deployment):
        yield existing
    yield from endings(deployment.edit)


def endings(edit: Edit) -> Iterator[str]:
    gone = {change.key for change in edit.changes if change.new is None}
    if gone & {"backup.to", "backup.every"}:
        yield tr("This ends the scheduled backups. Those in the store stay.")
    if any(c.key == "alerts.from" and c.old == "hosts" for c in edit.changes):
        yield tr("This ends the alerts from the hosts.")


def refuse_taken_name(deployment: Session) -> None:
    """Raises ``RefusedError`` if a file from a new ``init`` would take anything from an existing deployment."""
    spec, existing = deployment.spec, _exists_already(deployment)
    lost = [change for change in deployment.edit.of_hosts if takes_away(change, spec)] if existing else []
    if not lost:
        return
    ways = tr(
        "for a separate deployment, change `name` in this file, and add a free port, such as `port: {port}`. To join "
        "{name}, use the file that created it; `accounts` there gives each application its own login",
        port=spec.port + 100,
        name=spec.name,
    )
    if sections := sections_of({change.key: change.old or "" for change in lost}):
        lines = [f"`{key}: {_inline(value)}`" for key, value in sections.items()]
        ways = tr("{ways}. If you lack that file, add {lines} to this one", ways=ways, lines=all_of(lines))
    changes = listed((change.text for change in lost), 8, "; ")
    raise RefusedError(
        joined(" ", [existing, tr("This new file would change it: {changes}", changes=changes)]),
        where=f"{deployment.file}: name",
        next=tr("{ways}. Then run {plan}", ways=ways, plan=Run("plan")),
    )


def _inline(value: object) -> str:
    return yaml.safe_dump([value], default_flow_style=True, allow_unicode=True, width=10_000).strip()[1:-1]


def takes_away(change: KeyChange, spec: Spec) -> bool:
    """Whether the file lacks something that the deployment has. A value that it names is meant."""
    if PER_COMPUTER in change.affects or change.old is None or is_new_default(change, spec):
        return False
    if change.new is None or change.key.partition(".")[0] not in spec.model_fields_set:
        return True
    old, new = (set(text.strip("[]").split(", ")) for text in (change.old, change.new))
    return change.old.startswith("[") and not old <= new


def _exists_already(deployment: Session) -> str:
    applied = deployment.unfinished.applied
    if applied is None or not newfile.is_marked(deployment.local_state):
        return ""
    return tr(
        "A deployment named {name} already exists on these hosts. {operator} applied it at {time:%Y-%m-%d %H:%M} UTC.",
        name=deployment.spec.name,
        operator=applied.operator,
        time=datetime.fromtimestamp(applied.at, UTC),
    )
