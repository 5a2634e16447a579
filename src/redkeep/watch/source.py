"""Connects the probes with a deployment: through its hosts, or by URL where Redkeep did not make it."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from datetime import datetime
from itertools import chain
from math import inf
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING, Any

from redkeep.errors import RedkeepError, RefusedError, UsageError, WireError
from redkeep.hosts.facts import OPERATOR_LOCK
from redkeep.model.targets import Access, Target
from redkeep.model.topology import Address, HostFacts
from redkeep.model.values import Value
from redkeep.planning.hostfiles.acl import WATCH
from redkeep.planning.identity import check_owner
from redkeep.run.opening import opened
from redkeep.watch import clock
from redkeep.watch.probe import INTERVAL, Probe
from redkeep.wire.client import Client, Login, direct

if TYPE_CHECKING:
    from redkeep.hosts.base import Host
    from redkeep.model.checkup import Checkup
    from redkeep.model.events import Approve
    from redkeep.model.spec import Spec
    from redkeep.observe.visits import Visitor
    from redkeep.run.deployment import Deployment


#: As in ``run/lock.py``.
_HOLDER = re.compile(r"(?P<user>\S+) since (?P<since>[-0-9]+ [:0-9]+) UTC \((?P<command>.*)\)")
#: With more shards than this, each is tried less often: a hundred writes a second in all.
_SHARDS = 10
#: What hosts store of commands that have begun, and the seconds after which one that does not run counts as interrupted.
_REQUESTS, _LEFT = ("restart", "reshard", "restore", "switchover"), 30.0


class Changes(Value):
    """``planned``: the last command that changed the deployment, and its user. ``since``, ``until``: when it began and ended
    (infinity: it runs). ``changed``: the deployment has become another since the probes began. ``interrupted``: a command
    that was cut off."""

    planned: str = ""
    since: float = inf
    until: float = 0.0
    changed: bool = False
    interrupted: str = ""


@dataclass
class Source:
    engine: str
    mode: str
    changes: Callable[[], Coroutine[Any, Any, Changes]]
    #: host of each Sentinel
    sentinels: tuple[str, ...] = ()


class Foreign(Value):
    """A deployment that Redkeep did not make, by some of its addresses. ``arguments``: the same on the command line, but for
    the password, which is in ``environment``."""

    targets: tuple[Target, ...]
    access: Access
    arguments: tuple[str, ...]

    @property
    def environment(self) -> dict[str, str]:
        return {"REDKEEP_PASSWORD": self.access.password}

    @property
    def check(self) -> str:
        """The command that finds out more."""
        return f"redkeep check {' '.join(self.arguments)}"


def watched(
    spec: Spec, file: Path, approve: Approve, probes: dict[int, Probe], foreign: Foreign | None
) -> AbstractAsyncContextManager[Source]:
    """Probes write to every shard while the block runs; those that are missing are made."""
    return _at_urls(foreign.targets, foreign.access, probes) if foreign else _own(spec, file, approve, probes)


@asynccontextmanager
async def _own(spec: Spec, file: Path, approve: Approve, probes: dict[int, Probe]) -> AsyncIterator[Source]:
    async with opened(spec, file, keep=False, approve=approve) as deployment:
        sight = await deployment.look()
        check_owner(sight.desired, sight.observed, sight.identity)
        if all(isinstance(facts, HostFacts) and not facts.set_up for facts in sight.observed.hosts.values()):
            raise RefusedError("nothing runs yet", where=str(file), next="redkeep apply")
        fleet = deployment.fleet
        fleet.failed.clear()  # a host that does not answer now is called again with each try
        fleet.login = Login(WATCH, deployment.secrets.watch)
        nodes = {node.name: node for node in sight.desired.servers}
        shards: dict[int, list[str]] = {}
        for node in nodes.values():
            shards.setdefault(node.shard, []).append(node.name)
        sentinels = tuple(node.host for node in sight.desired.sentinels)
        source = Source(str(deployment.expected), spec.mode, _Own(deployment).changes, sentinels)
        del sight  # of many servers, it takes megabytes
        async with _probing(
            probes, [shards[n] for n in sorted(shards)], source, lambda n: fleet.another(nodes[n])
        ):
            yield source


@asynccontextmanager
async def _at_urls(
    targets: Sequence[Target], access: Access, probes: dict[int, Probe]
) -> AsyncIterator[Source]:
    """Passwords go only to servers that ``Policy`` allows (``planning/evidence/trust.py``)."""
    from redkeep.observe.discovery import explore
    from redkeep.observe.routes import Visitors
    from redkeep.observe.visits import visitor_for

    async def survey(visitor: Visitor) -> Checkup:
        names = frozenset(t.name for t in targets if t.name)
        return await explore("", [t.address for t in targets], Visitors(visitor), names)

    async def changes() -> Changes:
        found = await survey(visitor_for(targets, access))
        shards = _shards(found)
        # a server that does not answer may still belong to the deployment; a new one may be the next primary
        known = len(found.seen) == len(found.nodes) or not set(chain(*shards)) <= set(chain(*begun))
        return Changes(changed=known and shards != begun)

    visitor = visitor_for(targets, access)
    checkup = await survey(visitor)
    if not checkup.servers:
        said = [v.login_detail or v.detail or v.ping for v in checkup.visits.values()]
        raise WireError(
            f"no server can be asked: {next(filter(None, said), 'no answer')}",
            where=str(targets[0]),
            next=f"redkeep check {targets[0]}",
        )
    if len(checkup.primaries) > 1 and not checkup.servers[0][1].cluster:
        raise UsageError(
            "these are several primaries without a Cluster",
            where=str(targets[0]),
            next="name the one to watch: sentinel://HOST:PORT/NAME",
        )
    begun = _shards(checkup)
    visits = {str(address): visit for address, visit in checkup.visits.items()}

    async def connect(name: str) -> Client:
        host, _, port = name.rpartition(":")
        address = Address(host.strip("[]"), int(port))
        if (
            name not in visits or not visits[name].connects
        ):  # it was down: whether it gets the password is not known
            visits[name] = await visitor.visit(address, vouched=True)
        visit = visits[name]
        return await Client.open(
            direct(visit.ip or address.host, address.port),
            where=name,
            login=visitor.logins.get(address) or visitor.logins.get(None) if visit.login == "ok" else None,
            tls=visitor.context if visit.tls else None,
            name=None if visitor.own_ca else address.host,
        )

    view = checkup.servers[0][1]
    mode = "cluster" if view.cluster else "sentinel" if checkup.sentinels else "standalone"
    source = Source(str(view.engine), mode, changes)
    async with _probing(probes, begun, source, connect):
        yield source


def _shards(checkup: Checkup) -> list[list[str]]:
    """The addresses of each shard's servers, in the order of their slots."""
    view = next((v.cluster for _, v in checkup.servers if v.cluster), None)
    if view is None:
        sentinels = {
            s.address for _, v in checkup.sentinels for m in v.monitored for s in m.watched_sentinels
        }
        others = [
            n
            for n in checkup.nodes
            if n.address not in sentinels and not (n.seen and n.seen.role == "sentinel")
        ]
        return [sorted(n.name for n in others)]
    names = {n.id: str(found.address if (found := checkup.by_id(n.id)) else n.address) for n in view.nodes}
    primaries = sorted((n for n in view.nodes if n.slots), key=lambda n: n.slots[0].first)
    return [sorted(names[n.id] for n in view.nodes if p.id in (n.id, n.primary_id)) for p in primaries]


@asynccontextmanager
async def _probing(
    probes: dict[int, Probe],
    shards: Sequence[Sequence[str]],
    source: Source,
    connect: Callable[[str], Awaitable[Client]],
) -> AsyncIterator[None]:
    numbered = dict(enumerate(shards, 1 if len(shards) > 1 else 0))
    for number, names in numbered.items():
        probe = probes.setdefault(number, Probe(number))
        probe.nodes, probe.cluster, probe.connect = names, source.mode == "cluster", connect
        probe.interval = INTERVAL * max(1, len(numbered) / _SHARDS)
    for gone in probes.keys() - numbered.keys():
        del probes[gone]
    # a probe that fails ends everything, and systemd starts it anew
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(probe.run()) for probe in probes.values()]
        tasks.append(group.create_task(clock.measure_own_delays()))
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()


class _Own:
    """What the hosts say about commands that change the deployment."""

    def __init__(self, deployment: Deployment) -> None:
        layout = deployment.layout
        lock = quote(f"{layout.base}/{OPERATOR_LOCK}")
        # trying to take the lock would hinder others
        self._script = f"""
age=$(echo "$(date +%s.%N) $(stat -c %.3Y {lock})" | awk '{{print $1 - $2}}')
[ -e {lock} ] && grep -q ":$(stat -c %i {lock}) " /proc/locks && age=-1
request=$(grep -oE '"({"|".join(_REQUESTS)})"' {quote(layout.unfinished)} 2>/dev/null)
echo "$age|$(cat {lock})|$request|$(cat {quote(layout.unfinished)} {quote(layout.secrets)} 2>/dev/null | sha256sum)"
"""
        self._hosts: list[Host] = list(deployment.fleet.hosts.values())
        self._unfinished = deployment.unfinished
        self._first, self._left, self._since = "", "", 0.0

    async def changes(self) -> Changes:
        for host in list(self._hosts):
            try:
                output = (await host.run(self._script, timeout=5)).stdout
                age, holder, request, digest = output.split("|", 3)
                self._first, runs = self._first or digest, float(age) < 0
                left = "" if runs or not request else await self._interrupted()
                if left != self._left:
                    self._left, self._since = left, clock.now()
                found = _HOLDER.fullmatch(holder)
                return Changes(
                    f"redkeep {found['command']} by {found['user']}" if found else "",
                    datetime.fromisoformat(f"{found['since']}+00:00").timestamp() if found else inf,
                    inf if runs else clock.now() - float(age),
                    digest != self._first and not runs,
                    left if clock.now() - self._since > _LEFT else "",
                )
            except (RedkeepError, ValueError):
                self._hosts.append(self._hosts.pop(0))
        return Changes()

    async def _interrupted(self) -> str:
        """A host that was away may have an old file: what counts is what most of them say."""
        await self._unfinished.read()
        return next((name for name in _REQUESTS if name in self._unfinished.requests), "")
