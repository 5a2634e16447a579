"""Three simulated hosts that run the window's real program, from the settings that ``apply`` would write."""

import asyncio
import base64
import json
import os
import random
import sys
import zlib
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace as Stub

import pytest
from tests.unit.window.clock import HOST, OPENS, Loop, Time
from tests.unit.window.host import FIX, OLD, Host
from tests.unit.window.servers import Connection, Node

from redkeep.alerts import marks
from redkeep.alerts.recipients import Recipients
from redkeep.errors import EngineError, LockedError
from redkeep.hosts.local import LocalHost
from redkeep.install import package, releases
from redkeep.model.deploymentfile.load import load
from redkeep.model.engine.endoflife import VULNERABILITIES
from redkeep.model.engine.versions import Engine, EngineRequest, Version
from redkeep.model.window.lastround import LastRound
from redkeep.planning.hostfiles.alerts import LookSettings, alerts_settings
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.hostfiles.units import CURRENT_SYSTEM
from redkeep.planning.hostfiles.window import window_files
from redkeep.sending import notify
from redkeep.sending.replies import Failure
from redkeep.window import memory, nodes, ownhost, round

DAY = 86400
_TIMED = ("redkeep.window.", "redkeep.run.waiting", "redkeep.run.upkeep", "redkeep.alerts.marks")


class World:
    """The window opens daily, 60 s after the start."""

    #: whether the timers leave out most minutes in which they would do nothing
    hurries = False
    recipients, sending_s = "json://phone", 1

    def __init__(self, folder, mode, places=""):
        """``places`` has the host of each server, such as "a" or "aab". With it, a Cluster has no replicas."""
        self.loop, self.mode, self.folder = Loop(), mode, folder
        self.time, self.epoch = Time(self.loop), OPENS - 60
        self.a, self.b, self.c = self.hosts = [Host(self, name, folder) for name in "abc"]
        self.keys = ""
        if places:
            self._place(places)
        elif mode == "cluster":
            self.nodes = [Node(self, host, 7000, n, "primary") for n, host in enumerate(self.hosts)]
            self.nodes += [
                Node(self, host, 7001, (n + 1) % 3, "replica") for n, host in enumerate(self.hosts)
            ]
        else:
            self.nodes = [Node(self, h, 6379, 0, "primary" if h is self.a else "replica") for h in self.hosts]
            self.nodes += [Node(self, host, 26379, None, "sentinel") for host in self.hosts]
        #: the versions that fail in a trial, and those that fail only as a node
        self.broken, self.crashing, self.tried = set(), set(), set()
        #: the changelogs of the fix, and of all other versions
        self.fixes = self.old_fixes = frozenset(flaw.id for flaw in VULNERABILITIES)
        #: (time, host, action) of all that the window has done, and what it should not have done
        self.events, self.violations, self.messages, self._turns = [], [], [], set()
        self.disturbed, self.is_service_down, self.published, self.readings = -99.0, False, None, 0
        self._notices = {}
        self.apply()

    def _place(self, places):
        self.hosts, self.nodes = [host for host in self.hosts if host.name in places], []
        is_cluster = self.mode == "cluster"
        for number, name in enumerate(places):
            host, role = getattr(self, name), "replica" if number and not is_cluster else "primary"
            self.nodes.append(Node(self, host, 6379 + number, number * is_cluster, role))
            if self.mode == "sentinel":
                self.nodes.append(Node(self, host, 26379 + number, None, "sentinel"))
        self.keys = f"replicas: {0 if is_cluster else len(places) - 1}\naccept_risk: true\n"

    @property
    def now(self):
        return self.loop.time()

    @property
    def primaries(self):
        return [node.name for node in self.nodes if node.role == "primary"]

    def apply(self, updates="reboot: true", alerts="", minutes=30, source="package", more=""):
        hosts = ", ".join(f"{{name: {host.name}, ssh: {host.name}}}" for host in self.hosts)
        self.allows_outage = "outage: true" in updates
        text = (
            f"name: shop\nmode: {self.mode}\nhosts: [{hosts}]\n{self.keys}"
            f"alerts: {{to: [{{env: TO}}], from: hosts, {alerts}}}\n"
            f"updates: {{window: '03:00-03:{minutes:02} UTC', {updates}}}\n{more}"
        )
        placed = [Stub(**{**vars(node), "host": node.host.name}) for node in self.nodes]
        addresses = {host.name: Stub(announce=host.name, client_announce="") for host in self.hosts}
        request, engine = EngineRequest("redis", source, None), Engine("redis", Version(7, 0, 15))
        for host in self.hosts:
            layout = host.layout
            look = LookSettings(load(text), layout, "id", placed, addresses, "secret", None, False, True)
            files = window_files(look, host.name, CURRENT_SYSTEM, request, engine, "secret")
            for path, content in {
                layout.window_settings: next(f.content for f in files if f.path == layout.window_settings),
                layout.alerts_settings: alerts_settings(look, host.name).encode(),
                layout.alerts_recipients: Recipients({"TO": self.recipients}).to_json(),
                layout.unfinished: b'{"requests": {}}',
            }.items():
                Path(path).parent.mkdir(parents=True, exist_ok=True)
                Path(path).write_bytes(content)

    def set_all(self, **values):
        for host in self.hosts:
            vars(host).update(values)

    def make_all_due(self):
        self.set_all(offered=(FIX, OLD), wants_reboot=True)

    # ---------------------------------------------------------------- time

    def run(self, seconds=0, *, until=None, poll=1.0):
        """With ``until``, fails if that does not become true in time."""

        async def wait():
            end = self.now + (seconds or 2400)
            while self.now < end and not (until and until()):
                await asyncio.sleep(poll if until else min(600, end - self.now))
                for host in self.hosts:
                    if host.timer.done() and not host.timer.cancelled():
                        host.timer.result()

        for host in self.hosts:
            if host.timer is None:
                host.start_timer()
        self.loop.run_until_complete(wait())
        assert not until or until(), self.story
        assert not self.violations, self.story

    def message(self, seconds=2400):
        """Returns the next message, and lets the other hosts have their chance to send it too."""
        count = len(self.messages)
        self.run(seconds, until=lambda: self.messages[count:])
        self.run(25)
        (message,) = self.messages[count:]
        return message

    def next_window(self):
        """Runs until just before it opens."""
        self.hurries = True
        self.run(DAY - self.now % DAY)
        self.hurries = False

    def holder_in(self, step):
        for host in self.hosts:
            if (
                host.is_on
                and (record := host.memory).step == step
                and record.vote.startswith(f"{host.name}/")
            ):
                return host
        return None

    # ---------------------------------------------------------------- what must hold

    def note(self, host, action):
        self.events.append((int(self.now), host.name, action))
        records = [each.memory for each in self.hosts]
        own = host.memory
        if not own.vote.startswith(f"{host.name}/") or not host.lock_holder:
            self.violations.append(f"{host.name} works without its own vote and lock")
        if own.vote not in self._turns:
            if any(each.opening.is_stopped and each.opening.start == own.opening.start for each in records):
                self.violations.append(f"{host.name} begins a turn after a failed one")
            if any(each.vote != own.vote for each in records) and self.now > self.disturbed + 15:
                self.violations.append(f"{host.name} begins a turn without all votes")
        self._turns.add(own.vote)

    def note_stop(self, host, action, stopped):
        self.note(host, action)
        if not stopped or self.now < self.disturbed + 0.5:  # no look can be newer than that
            return
        if unhealthy := [node.name for node in self.nodes if not node.is_healthy]:
            self.violations.append(f"{host.name} stops a node while {unhealthy} are not healthy")
        for node in (node for node in stopped if node.role == "primary"):
            if not self.allows_outage:
                self.violations.append(f"{host.name} stops a primary")
            elif not node.started < node.saved <= self.now:
                self.violations.append(f"{host.name} stops a primary that has not saved, or still does")
        if any(node.version not in (host.package, host.kept) for node in stopped):
            self.violations.append(f"{host.name} stops a node without a way back")
        if host.is_installing or host.is_half_installed:
            self.violations.append(f"{host.name} stops a node during an installation")
        if (
            any(node.version != host.package for node in stopped)
            and (host.name, host.package) not in self.tried
        ):
            self.violations.append(f"{host.name} stops a node for a program that it has not tried")
        if (
            any(each.vote != host.memory.vote for each in (h.memory for h in self.hosts))
            and self.now > self.disturbed + 15
        ):
            self.violations.append(f"{host.name} stops a node without all votes")

    def note_notice(self, host, name):
        """What a host says of its own turn must be on its disk."""
        if self._notices.get(host) != name:
            self._notices[host] = name
            _, notice = json.loads(zlib.decompress(base64.urlsafe_b64decode(name.split(":")[2] + "==")[32:]))
            stored = host.memory
            is_own = notice["vote"].startswith(f"{host.name}/") and notice["step"]
            if is_own and (notice["vote"], notice["step"]) != (stored.vote, stored.step):
                self.violations.append(f"{host.name} announces {notice['step']} before it has stored that")

    def did(self, action):
        """Returns the hosts that did this, in their order, such as "bca"."""
        return "".join(host for _, host, what in self.events if what == action)

    @property
    def last_round(self):
        paths = (Path(host.layout.window_last) for host in self.hosts)
        return LastRound.among([LastRound.read(path.read_bytes(), "") for path in paths if path.exists()])

    @property
    def is_at_rest(self):
        return not any(host.lock_holder or host.memory.vote for host in self.hosts)

    @property
    def story(self):
        return "\n".join(
            map(str, [*self.violations, self.events, *self.messages, *(h.memory for h in self.hosts)])
        )

    # ---------------------------------------------------------------- what stands in for the outside

    async def _open_client(self, _settings, node, login):
        return Connection(HOST.get(), next(each for each in self.nodes if each.name == node.name), login.user)

    async def _observe(self, client, *, sentinel_of, cluster):
        assert (bool(sentinel_of), cluster) == (client.node.kind == "sentinel", self.mode == "cluster")
        client.require_open()
        return client.node.view()

    async def _send(self, url, title, text, kind):
        await asyncio.sleep(self.sending_s)
        if self.is_service_down in (True, url):
            return Failure("no answer in time")
        self.messages.append(f"{title}\n{text}\n({kind})")
        return None

    async def _published(self, _flavor):
        self.readings += 1
        if self.published is None:
            raise EngineError("no route")
        return self.published, "", 0.0


@asynccontextmanager
async def _locked(_places, *, purpose, holder):
    host = HOST.get()
    if host.lock_holder:
        raise LockedError(purpose)
    host.lock_holder = holder
    try:
        yield
    finally:
        host.lock_holder = ""


class _OwnFile:
    """A path that is another one on each host."""

    def __getattr__(self, name):
        return getattr(Path(HOST.get().layout.base, "host.lock"), name)


async def _write(_host, files):
    for file in files:
        Path(file.path).write_bytes(file.content)  # noqa: ASYNC240


@contextmanager
def simulated(folder, mode="sentinel", places=""):
    def of_host(name):
        return lambda *arguments, **options: getattr(HOST.get(), name)(*arguments, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(vars(Layout)["window_asleep"], "_pattern", "{base}/asleep")
        world = World(folder, mode, places)
        for name, module in list(sys.modules.items()):
            if name.startswith(_TIMED) and hasattr(module, "time"):
                patch.setattr(module, "time", world.time)
        for name in (
            "install",
            "go_back",
            "keep_running",
            "starts",
            "version_before_broken",
            "available_versions",
        ):
            patch.setattr(package, name, of_host(name))
        patch.setattr(LocalHost, "_execute", lambda _, script, **__: HOST.get().execute(script))
        patch.setattr(LocalHost, "write", _write)
        patch.setattr(LocalHost, "read", lambda _, path: asyncio.to_thread(Path(path).read_bytes))
        patch.setattr(ownhost, "gather_facts", lambda _, query: HOST.get().facts(query))
        patch.setattr(ownhost, "read_software", of_host("software"))
        patch.setattr(ownhost, "_LISTS", (f"{folder.relative_to('/')}/lists",))
        patch.setattr(nodes, "open_client", world._open_client)
        patch.setattr(marks, "open_client", world._open_client)
        patch.setattr(nodes, "observe_roles", world._observe)
        patch.setattr(notify, "send", world._send)
        patch.setattr(releases, "published", world._published)
        patch.setattr(round, "locked", _locked)
        patch.setattr(round, "_HOST_LOCK", _OwnFile())
        patch.setattr(round, "random", random.Random(0))
        patch.setattr(memory, "os", Stub(**vars(os) | {"fsync": lambda _: None}))
        try:
            yield world
        finally:
            tasks = asyncio.all_tasks(world.loop)
            for task in tasks:
                task.cancel()
            with suppress(ValueError):  # no tasks
                world.loop.run_until_complete(asyncio.wait(tasks))
            world.loop.close()
