"""Asks the nodes what the judgement of health needs beyond their views, in one round trip."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from redkeep.errors import WireError
from redkeep.model.topology import Observed
from redkeep.model.values import Value
from redkeep.observe.healthprobes import SUBSCRIBERS, empty_write, logged_in_sentinels
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.failover.switchover import is_primary
from redkeep.planning.health.sentinels import FAILOVER_COMMANDS, Logins
from redkeep.run.fleet import Fleet
from redkeep.wire import replies
from redkeep.wire.client import Arg, Reply

#: A switchover pauses writes for less than this time.
_WRITE_TIMEOUT_S = 3.0
_ID, _KNOWN = ("SENTINEL", "MYID"), ("COMMAND", "INFO", *FAILOVER_COMMANDS)


class Probes(Value):
    """What a node has not answered is left out of ``logins`` and ``lacking``, which means "unknown"."""

    logins: Logins
    #: server -> the commands of a failover that it does not have
    lacking: dict[str, list[str]]
    #: primary -> why its test write failed
    writes: dict[str, WireError | None]


async def probe_nodes(fleet: Fleet, desired: Desired, observed: Observed, *, write: bool) -> Probes:
    primaries = [n.name for n in desired.all_servers if write and is_primary(observed, n)]
    writes: dict[str, WireError | None] = dict.fromkeys(primaries)

    async def ask(node: DesiredNode) -> dict[tuple[Arg, ...], Reply]:
        questions: list[tuple[Arg, ...]] = []
        if desired.sentinels:
            questions += [_ID] if node.sentinel else [SUBSCRIBERS, _KNOWN]
        # The second try is for a connection that a failover has closed since the node's view.
        for _ in range(2 if node.name in writes else 0):
            try:
                *answers, written = await (await fleet.client(node)).pipeline(
                    [*questions, empty_write(observed.views[node.name])], timeout=_WRITE_TIMEOUT_S
                )
                writes[node.name] = written if isinstance(written, WireError) else None
                return dict(zip(questions, answers, strict=True))
            except WireError as error:
                writes[node.name] = error
                if error.kind != "connection-failed":
                    break
        # A server whose writes are paused still answers these, on a new connection.
        with suppress(WireError):
            answers = await (await fleet.client(node)).pipeline(questions) if questions else []
            return dict(zip(questions, answers, strict=True))
        return {}

    nodes = [node for node in desired.all_nodes if node.name in observed.views]
    staying = {node.name for node in desired.nodes}
    ids, logged_in, lacking = {}, {}, {}
    for node, answers in zip(nodes, await asyncio.gather(*map(ask, nodes)), strict=True):
        if node.name in staying and isinstance(reply := answers.get(_ID), bytes):
            ids[node.name] = replies.text(reply)[:8]
        if node.name in staying and isinstance(reply := answers.get(SUBSCRIBERS), bytes):
            logged_in[node.name] = logged_in_sentinels(reply)
        if isinstance(reply := answers.get(_KNOWN), list):
            lacking[node.name] = [c for c, entry in zip(FAILOVER_COMMANDS, reply, strict=True) if not entry]
    logins = {
        (name, server): id_ in found for name, id_ in ids.items() for server, found in logged_in.items()
    }
    return Probes(logins, lacking, writes)
