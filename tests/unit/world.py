"""A deployment for tables of cases. It records what steps send to servers and hosts, and never waits.

A row has a mode with a situation (``failover/test_promotions.py``), a list of changes, and the expected effects.
Servers are 0, 1, 2, ..., the Sentinels on their hosts s0, s1, s2, and ``@1`` is the address of server 1.
"""

import asyncio
import itertools
from contextlib import nullcontext
from dataclasses import replace
from fnmatch import fnmatchcase
from functools import cache
from types import SimpleNamespace as Stub
from unittest.mock import AsyncMock

from tests.unit.failover.test_promotions import situation

from redkeep.errors import NodeUnreachable, RedkeepError
from redkeep.model.datafiles.datadisk import DataPlace
from redkeep.model.events import ignore
from redkeep.model.topology import BAR, NodeView, Unreachable
from redkeep.planning.desired import DesiredNode
from redkeep.run import waiting
from redkeep.run.context import Context

_situation = cache(situation)
#: What changes nothing, and so is no effect.
_READS = (
    "* INFO*", "* ROLE", "* PING", "* MULTI", "* EXEC", "* CLUSTER NODES", "* CLUSTER INFO", "* SENTINEL MASTER *",
    "* SENTINEL GET-*", "* SENTINEL SLAVES *", "* SENTINEL CKQUORUM *", "sh *flock *",
)  # fmt: skip


def _change(method):
    """Turns a method of ``World`` into an entry of a row's list of changes."""
    return lambda *arguments, **fields: lambda world: getattr(world, method)(*arguments, **fields)


view, now, facts, entries, reply = map(
    _change, ("set_view", "set_now", "set_facts", "set_entries", "set_reply")
)
spec, settings, gone = map(_change, ("set_spec", "set_settings", "set_gone"))


def observed(**fields):
    return lambda world: setattr(world, "observed", replace(world.observed, **fields))


def folder(i, field, value=None):
    """Makes the server's folder the only entry of a field of its host's facts."""

    def change(world):
        name = world.node(i).paths.name
        world.set_facts(i, **{field: frozenset([name]) if value is None else {name: value}})

    return change


def unmounted(i):
    return folder(i, "data_places", DataPlace("/disk/app/6379/data", "/disk", mounted=False))


def barred(*servers):
    return lambda world: [world.set_view(i, config=BAR) for i in servers]


def clock(step):
    return Stub(monotonic=itertools.count(0, step).__next__)


class _Overridden:
    def __init__(self, original, fields):
        vars(self).update(fields, _original=original)

    def __getattr__(self, name):
        return getattr(self._original, name)


class World:
    def __init__(self, monkeypatch, text, changes=()):
        self.desired, self.observed, servers = _situation(*text.split(" ", 1))
        self.names = {i: node.name for i, node in enumerate(servers)}
        self.names |= {
            f"s{i}": node.name for i, node in enumerate(sorted(self.desired.sentinels, key=lambda n: n.host))
        }
        #: what the nodes answer during the step, which can differ from the observation before it
        self.now = dict(self.observed.nodes)
        self.effects, self.replies, self.monkeypatch = [], {}, monkeypatch
        #: the servers with a role that a restart would undo
        self.unsaved = set()
        #: patterns of further effects that a table leaves out
        self.ignored = ()
        self.layout = Stub(user="", name="app", base="/base", keep="keep", taken_down="taken-down")
        host = Stub(run=self._run, write=self._write, read=AsyncMock(return_value=b""))
        self.fleet = Stub(
            call=self._call, view=self._view, views=self._views, client=self._client, expiring_client=self._client,
            drop=ignore, layout=self.layout, systemd=True, login=Stub(user="u", password="p"),
            hosts=dict.fromkeys(self.desired.hosts, host),
        )  # fmt: skip
        monkeypatch.setattr(waiting, "time", clock(10**6))
        loop = Stub(get_running_loop=asyncio.get_running_loop, sleep=lambda _: asyncio.sleep(0))
        monkeypatch.setattr(waiting, "asyncio", loop)
        for change in changes:
            change(self)

    @property
    def context(self):
        return Context(self.fleet, self.desired, self.observed, self.approve, ignore)

    @property
    def pair(self):
        return self.desired, self.observed

    def node(self, i):
        return self.desired.node(self.names[i])

    def label(self, node):
        return next((i for i, name in self.names.items() if name == getattr(node, "name", node)), None)

    def step(self, i, **nodes):
        return self.node(i).step("replicate", "test", "", **{key: self.names[n] for key, n in nodes.items()})

    def set_now(self, i, **fields):
        old = self.now[self.names[i]]
        fields |= {key: {**getattr(old, key), **fields[key]} for key in ("info", "config") if key in fields}
        self.now[self.names[i]] = replace(old, **fields)

    def set_view(self, i, **fields):
        self.set_now(i, **fields)
        self.observed = replace(
            self.observed, nodes={**self.observed.nodes, self.names[i]: self.now[self.names[i]]}
        )

    def set_gone(self, i, refused=False):
        self.now[self.names[i]] = Unreachable("no answer", refused=refused)

    def set_facts(self, i, **fields):
        hosts, host = self.observed.hosts, self.node(i).host
        self.observed = replace(self.observed, hosts={**hosts, host: replace(hosts[host], **fields)})

    def set_entries(self, *sentinels, names=None, **fields):
        """Changes what these Sentinels, or all, report. ``names`` is the server that they take for the primary."""
        fields |= {} if names is None else {"address": self.node(names).announced}
        for i in sentinels or ("s0", "s1", "s2"):
            if isinstance(old := self.now[self.names[i]], NodeView):
                self.set_view(i, monitored=(replace(old.monitored[0], **fields),))

    def set_spec(self, **fields):
        self.desired = replace(self.desired, spec=_Overridden(self.desired.spec, fields))

    def set_settings(self, i, **values):
        node = self.node(i)
        nodes = (
            replace(n, settings={**n.settings, **values}) if n == node else n for n in self.desired.nodes
        )
        self.desired = replace(self.desired, nodes=tuple(nodes))

    def set_reply(self, pattern, answer):
        """An effect that begins like this gets this answer or error, and changes no role."""
        self.replies[pattern] = answer

    def record(self, effect, default=None):
        if not any(fnmatchcase(effect, pattern) for pattern in (*_READS, *self.ignored)):
            self.effects.append(effect)
        answer = next(
            (a for pattern, a in self.replies.items() if fnmatchcase(effect, f"{pattern}*")), default
        )
        if isinstance(answer, Exception):
            raise answer
        return answer

    def stub(self, module, *names, result=True):
        """Replaces coroutine functions. Each call is an effect: the name, and the nodes among the arguments."""
        for name in names:

            async def call(*arguments, name=name, **_):
                nodes = (str(self.label(a)) for a in arguments if isinstance(a, DesiredNode))
                return self.record(" ".join([name, *nodes]), result)

            self.monkeypatch.setattr(module, name, call)

    def skip(self, module, *names, result=True):
        for name in names:
            self.monkeypatch.setattr(module, name, AsyncMock(return_value=result))

    def name_scripts(self, module):
        """A script's name and arguments stand for its text."""

        def invocation(*words, **variables):
            return " ".join([*map(str, words), *(f"{name}={value}" for name, value in variables.items())])

        self.monkeypatch.setattr(module, "invocation", invocation)

    async def approve(self, approval):
        return self.record(f"ask {approval.kind}", True)

    async def check(self, work, expected):
        """``expected`` has the beginning of each effect, and then the class of the error, if any."""
        result = None
        try:
            result = await work
        except RedkeepError as error:
            self.effects.append(f"{type(error).__name__} {error.what}")
        patterns = expected.split("; ") if expected else []
        pairs = itertools.zip_longest(self.effects, patterns, fillvalue="")
        assert all(p and fnmatchcase(effect, f"{p}*") for effect, p in pairs), "; ".join(
            e[:90] for e in self.effects
        )
        return result

    async def _view(self, node):
        return self.now[node.name]

    async def _views(self, nodes):
        return {node.name: self.now[node.name] for node in nodes}

    async def _client(self, node, *_):
        async def all_(commands):
            return [await self._call(node, *command) for command in commands]

        class Client(nullcontext):
            async def __aenter__(self):
                return self

        client = Client()
        client.call, client.all, client.pipeline = lambda *words: self._call(node, *words), all_, all_
        return client

    async def _run(self, command, **_):
        answer = self.record(f"sh {command}", "")
        return Stub(ok=answer is not False, stdout=answer or "", stderr="")

    async def _write(self, files, **_):
        self.record(" ".join(["write", *(file.path.rpartition("/")[2] for file in files)]))

    async def _call(self, node, *words):
        i, own, command = self.label(node), self.now[node.name], " ".join(map(str, words))
        if not isinstance(own, NodeView):
            raise NodeUnreachable(own.reason)
        if command == "CONFIG REWRITE":
            self.unsaved.discard(i)
            return b"OK"
        for other in self.names:
            command = command.replace("{} {}".format(*self.node(other).announced), f"@{other}")
        if (answer := self.record(f"{i} {command}")) is not None:
            return answer
        if words[0] == "REPLICAOF":
            self.unsaved.add(i)
        if command == "REPLICAOF NO ONE" or command.startswith("CLUSTER FAILOVER"):
            self.set_now(i, role="primary", primary=None, link_up=True)
        elif command.startswith("REPLICAOF @"):
            self.set_now(i, role="replica", primary=self.node(int(command[-1])).announced, link_up=True)
        return _answer(own, command)


def _answer(own, command):
    if command == "ROLE":
        if own.role == "primary":
            return [b"master", own.offset, []]
        return [
            b"slave",
            own.primary.host.encode(),
            own.primary.port,
            b"connected" if own.link_up else b"connect",
        ]
    if command.startswith("INFO") and command != "INFO keyspace":
        fields = {**own.info, "master_repl_offset": own.offset}
        if own.role == "replica":
            fields |= {"master_host": own.primary.host, "master_port": own.primary.port}
            fields["master_link_status"] = "up" if own.link_up else "down"
        return "".join(f"{name}:{value}\r\n" for name, value in fields.items()).encode()
    if command.startswith("SENTINEL MASTER"):
        return [b"flags", ",".join(own.monitored[0].flags).encode()]
    if command.startswith("SENTINEL GET-"):
        return [str(part).encode() for part in own.monitored[0].address]
    return {"CLUSTER INFO": b"cluster_state:ok\r\n", "INFO keyspace": b"", "EXEC": []}.get(command, b"OK")
