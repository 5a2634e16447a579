"""This computer's record of the last ``redkeep promote`` without an election. The hosts that were off cannot have one."""

from __future__ import annotations

import json

from redkeep.messages import tr
from redkeep.model.copies.descent import fork_of
from redkeep.model.state.formats import Document, Format
from redkeep.model.topology import Observed
from redkeep.model.values import Value
from redkeep.state.localstate import LocalState
from redkeep.state.unfinished import Unfinished

_FILE = "promoted.json"
PROMOTED = Format(
    tr("this computer's record of a promotion"),
    tr("delete the file, then: {command}"),
    repair_command="status",
)


class Promotion(Value):
    node: str
    #: the replication ID that began with it; empty if unknown
    history: str
    #: the generation of the hosts' record, and the time of their last ``apply``
    generation: int
    applied: float
    #: the epoch that it gave to the Sentinels; 0 without Sentinels
    epoch: int = 0

    @classmethod
    def from_document(cls, document: Document) -> Promotion:
        return cls(
            str(document["node"]),
            str(document["history"]),
            int(document["generation"]),
            float(document["applied"]),
            int(document.get("epoch", 0)),
        )


def save(local_state: LocalState, unfinished: Unfinished, node: str, history: str, epoch: int = 0) -> None:
    promotion = Promotion(node, history, *_age(unfinished), epoch)
    local_state.write(_FILE, json.dumps(PROMOTED.numbered(promotion.as_json()), indent=2).encode())


def promoted_node(local_state: LocalState, unfinished: Unfinished, observed: Observed) -> str:
    """Returns the server that this computer has promoted, unless a host or a server shows a later change."""
    if not (text := local_state.read(_FILE)):
        return ""
    promotion = PROMOTED.read(text, str(local_state.folder / _FILE), Promotion.from_document)
    generation, applied = _age(unfinished)
    forks = (fork_of(view.info) for view in observed.views.values())
    later = generation > promotion.generation or applied > promotion.applied
    if epochs := sentinel_epochs(observed):
        later |= max(epochs) >= promotion.epoch
    elif promotion.epoch:
        return ""  # only the Sentinels can tell whether the change has reached these hosts
    return "" if later or any(fork and fork.id == promotion.history for fork in forks) else promotion.node


def sentinel_epochs(observed: Observed) -> list[int]:
    return [entry.config_epoch for view in observed.views.values() for entry in view.monitored]


def _age(unfinished: Unfinished) -> tuple[int, float]:
    return unfinished.record["generation"], unfinished.applied.at if unfinished.applied else 0.0
