"""What happens to writes and data after a loss. ``planning/failover/survival.py`` computes it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal

from redkeep.messages import joined, tr
from redkeep.messages.lists import either
from redkeep.model.grouping import by_key
from redkeep.model.values import Value

#: ``hosts`` is a pair of hosts, or any other group.
LossKind = Literal["host", "zone", "network", "cloud", "hosts"]
LOSS_TEXTS: dict[LossKind, str] = {
    "host": tr("host {name}"),
    "zone": tr("zone {name}"),
    "network": tr("network {name}"),
    "cloud": tr("cloud {name}"),
    "hosts": tr("hosts {name}"),
}


class Survival(Value):
    #: what is lost, such as ``host a``
    loss: str
    kind: LossKind
    #: such as ``a``, or ``a + b``; empty in a summary of many pairs
    name: str
    #: whether applications can write to every shard again without an operator's help, wherever the primaries are
    writes: bool
    #: the same, with the primaries where they are or are planned
    writes_now: bool
    #: whether every shard still has a running copy
    data: bool
    why: str
    #: when writes stop, if that depends on where the primaries are
    stops_if: str = ""


def named_losses(losses: Iterable[Survival]) -> list[str]:
    """Names each loss, with one text for each condition: ``host a or b``, ``zone z if the primary is there``."""
    texts = []
    for stops_if, group in sorted(by_key((s.stops_if, s) for s in losses).items()):
        names = by_key((s.kind, s.name) for s in group)
        text = joined(", ", [LOSS_TEXTS[kind].format(name=either(each)) for kind, each in names.items()])
        texts.append(tr("{loss} if {condition}", loss=text, condition=stops_if) if stops_if else text)
    return texts
