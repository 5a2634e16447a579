"""Says why a shard takes no writes, from the errors of the test writes. The advice is in ``nextstep.py``."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Protocol

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.sending.outageerrors import kind_of

#: What a probe adds to the error NOREPLICAS. Its user may not read min-replicas-to-write.
REPLICAS_IN_SYNC = re.compile(r"\((\d+) of (\d+) replicas are in sync\)$")

_NO_ANSWER = tr("{node} does not answer"), tr("{node} do not answer")
#: Kind of error -> the cause; for silence also that of several nodes. The first match is used.
_CAUSES: dict[str, tuple[str, ...]] = {
    "OOM": (tr("the memory of {node} is full, and its eviction policy removes nothing"),),
    "NOREPLICAS": (tr("{node} refuses writes while it has too few replicas in sync"),),
    "MISCONF": (tr("{node} cannot save its data to disk, and refuses writes until it can"),),
    "LOADING": (tr("{node} has been restarted and is loading its data"),),
    "BUSY": (tr("{node} is busy with a script"),),
    "MAXCLIENTS": (
        tr("{node} has too many clients, and refuses new connections"),
    ),  # only from the hosts' look
    "WRONGPASS": (tr("{node} refuses the password"),),
    "no-listener": (tr("the server {node} is not running"), tr("the servers {node} are not running")),
    "timeout": _NO_ANSWER,
    "connection-failed": _NO_ANSWER,
    "host": (tr("the host of {node} cannot be reached"), tr("the hosts of {node} cannot be reached")),
}


class FailedWrites(Protocol):
    @property
    def primary(self) -> str: ...

    @property
    def errors(self) -> Mapping[str, str]: ...


def outage_cause(outages: Sequence[FailedWrites], *, unreachable: bool = False) -> tuple[str, str]:
    """Returns the kind of the deciding error, and the cause in words. The kind is empty if the cause is not known.

    The error of the former primary has priority over the errors of the other servers. Among these, a refusal
    has priority over silence, because only a primary refuses a write for such a reason.
    """
    if unreachable:
        return "", tr("this machine reaches none of the hosts")
    of_primaries = [(o.primary, o.errors.get(o.primary, "")) for o in outages]
    of_all = [pair for o in outages for pair in o.errors.items()]
    for errors in (of_primaries, of_all):
        for kind, (of_one, *of_several) in _CAUSES.items():
            if not (found := {node: error for node, error in errors if kind_of(error) == kind}):
                continue
            node, error = next(iter(found.items()))
            if counts := REPLICAS_IN_SYNC.search(error):
                return kind, tr(
                    "{node} refuses writes: min-replicas-to-write needs more replicas "
                    "than the {count} that it has in sync",
                    node=node,
                    count=counts[1],
                )
            if of_several and len(found) > 1:  # any of them might be the primary
                return kind, of_several[0].format(node=listed(sorted(found)))
            return kind, of_one.format(node=node)
    return "", tr("none of its servers accepts writes")
