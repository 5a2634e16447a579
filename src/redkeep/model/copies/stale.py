"""A replica that may not be elected, as its host has noted it in ``gate.stale`` (``hostscripts/bar/replica.sh``)."""

from __future__ import annotations

from redkeep.messages import tr
from redkeep.model.typed.sizes import iso_time
from redkeep.model.values import Value


class Stale(Value):
    """The copy may lack the writes between two Unix times of its host. 0 is unknown."""

    since: int
    until: int
    #: whether the voters still hear from its primary
    primary_runs: bool = False

    @property
    def seconds(self) -> int | None:
        return self.until - self.since if self.since and self.until else None

    def text(self, node: str) -> str:
        if self.seconds is not None:
            return tr(
                "{node} may lack the writes from {since} to {until}",
                node=node,
                since=iso_time(self.since),
                until=iso_time(self.until),
            )
        if self.since:
            return tr("{node} may lack the writes after {since}", node=node, since=iso_time(self.since))
        return tr("{node} may lack writes of an unknown period", node=node)


def parse_stale(line: str) -> Stale:
    state, since, until, *_ = line.split()
    return Stale(int(since), int(until), primary_runs=state == "behind")
