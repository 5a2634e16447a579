"""This computer's record of the fixes that ``update`` or ``watch`` has last seen. It is only a cache."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import asdict
from typing import Any

from redkeep.errors import RedkeepError
from redkeep.model.state.formats import MALFORMED
from redkeep.model.updates.fixes import Learned, Offer
from redkeep.state.localstate import LocalState

_FILE = "fixes.json"


def save(local_state: LocalState, learned: Learned) -> None:
    with suppress(OSError, RedkeepError):  # a full disk must not stop an update
        local_state.write(_FILE, json.dumps(asdict(learned)).encode())


def read(local_state: LocalState) -> Learned:
    try:
        document = json.loads(local_state.read(_FILE) or b"")
        return Learned(
            {
                host: {name: _offer(o) for name, o in each.items()}
                for host, each in document["packages"].items()
            },
            {name: tuple(map(_offer, offers)) for name, offers in document["releases"].items()},
        )
    except MALFORMED:
        return Learned()


def _offer(data: Any) -> Offer:
    if data["source"] not in ("package", "channel", "releases"):
        raise ValueError(data["source"])
    return Offer(data["source"], tuple(map(str, data["versions"])), float(data["seen"]))
