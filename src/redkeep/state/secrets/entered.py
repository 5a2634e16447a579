"""Secrets that the operator has typed, such as a recipient's URL. They stay here until ``apply`` gives them to the hosts."""

from __future__ import annotations

import json
from collections.abc import Mapping

from redkeep.messages import tr
from redkeep.model.state.formats import Document, Format
from redkeep.state.localstate import LocalState

_FILE = "entered.json"
ENTERED = Format(tr("the file of entered secrets"), tr("delete this file, and run the command again"))


def load(local_state: LocalState) -> dict[str, str]:
    """Returns environment variable -> value."""
    text = local_state.read(_FILE)
    return {} if text is None else ENTERED.read(text, str(local_state.folder / _FILE), _parse)


def save(local_state: LocalState, values: Mapping[str, str]) -> None:
    """Replaces all saved values."""
    local_state.write(_FILE, json.dumps(ENTERED.numbered({"values": dict(values)}), indent=2).encode())


def forget(local_state: LocalState) -> None:
    (local_state.folder / _FILE).unlink(missing_ok=True)


def _parse(document: Document) -> dict[str, str]:
    if not all(isinstance(value, str) for value in document["values"].values()):
        raise TypeError("values")
    return dict(document["values"])
