"""``.redkeep/NAME/old-container.json``: what ``init --from docker://`` hands on to ``apply``, until ``migrate`` begins."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import field

from redkeep.model.state.formats import MALFORMED
from redkeep.model.values import Value
from redkeep.state.localstate import LocalState

_FILE = "old-container.json"


class Origin(Value):
    #: its URL for ``migrate``
    source: str
    #: of its user ``default``, for the first ``apply``; empty if it has none
    password: str = field(repr=False)
    #: whether the lines for the Compose file will have the password
    reveals: bool


def save(local_state: LocalState, old: Origin) -> None:
    local_state.write(
        _FILE, json.dumps(old.as_dict("source", "password", "reveals")).encode(), new_generation=False
    )


def load(local_state: LocalState) -> Origin | None:
    """Without the file, ``migrate`` says that the passwords differ."""
    with suppress(*MALFORMED):
        document = json.loads(local_state.read(_FILE) or b"")
        return Origin(str(document["source"]), str(document["password"]), bool(document["reveals"]))
    return None


def forget(local_state: LocalState) -> None:
    (local_state.folder / _FILE).unlink(missing_ok=True)
