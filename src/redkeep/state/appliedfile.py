"""The keys of the deployment file that was applied last: as the hosts have them, and as this computer saw them last.

The hosts' record is a part of ``unfinished.json``. It is only compared and shown; nothing in it is run or connected to.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from datetime import UTC, datetime

from redkeep.messages import tr
from redkeep.model.state.formats import Document, Format
from redkeep.model.values import Value
from redkeep.state.localstate import LocalState

_FILE = "applied.json"
APPLIED = Format(
    tr("this computer's record of the applied file"),
    tr("delete the file; {command} writes it again"),
    repair_command="apply",
)


class AppliedFile(Value):
    #: see ``model/deploymentfile/keyvalues.py``
    keys: Mapping[str, str]
    #: USER@COMPUTER
    operator: str
    #: the Unix time on that computer
    at: float

    @classmethod
    def from_document(cls, document: Document) -> AppliedFile:
        keys = {str(key): str(value) for key, value in document["keys"].items()}
        return cls(keys, str(document["operator"]), datetime.fromtimestamp(document["at"], UTC).timestamp())


def read(local_state: LocalState) -> AppliedFile | None:
    """Raises ``DamagedRecord`` or ``NewerRecord``."""
    return as_of_now(local_state)()


def as_of_now(local_state: LocalState) -> Callable[[], AppliedFile | None]:
    """Like ``read``, but parses the record only when it is needed."""
    text, where = local_state.read(_FILE), str(local_state.folder / _FILE)
    return lambda: APPLIED.read(text, where, AppliedFile.from_document) if text else None


def save(local_state: LocalState, applied: AppliedFile) -> None:
    if applied != read(local_state):
        local_state.write(_FILE, json.dumps(APPLIED.numbered(applied.as_json()), indent=2).encode())
