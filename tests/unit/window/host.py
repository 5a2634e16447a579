"""A simulated host: its timer, its packages, its tenants, and its answers to the window's commands."""

import asyncio
import json
import re
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace as Stub

from tests.unit.window.clock import HOST

from redkeep.errors import EngineError, RedkeepError
from redkeep.hosts.result import Result
from redkeep.install.package import NeedsOthers
from redkeep.model.engine.process import Package
from redkeep.model.restarts.nextstart import NextStart
from redkeep.model.updates.fixes import HostSoftware
from redkeep.planning.hostfiles.layout import Layout
from redkeep.window import main
from redkeep.window.memory import Memory
from redkeep.window.settings import WindowSettings

OLD, FIX = "5:7.0.15-1", "5:7.0.15-2"
BOOT_S = 15


class Host:
    clock_error = take_backs = slow_stop_s = loading_s = 0
    is_on = True
    is_cut = is_mute = refuses_role = fails_switchover = is_installing = is_on_hold = is_inhibited = False
    wants_reboot = keeps_wanting_reboot = ignores_reboot = keeps_library = is_half_installed = False
    other_package = own_server = list_error = install_error = back_error = lock_holder = kept = (
        proxy_fault
    ) = ""
    is_docker_silent = hangs = has_recorded_backup = False
    #: the seconds for which an old process answers after the command to restart it
    lingers_s = 0
    install_s, save_s, disk_free = 4, 3, 10 << 30
    backup_error, proof = "", {"keys": 7, "by": "load"}
    channel = ""
    package, offered, listed = OLD, (OLD,), (OLD,)
    next_start, replaced_in_proxy, neighbours, last_look = NextStart(), (), (), ()
    #: the times until which a container, and an append-only file, are not ready after a start
    slow_tenant_s = rewrite_s = 0

    def __init__(self, world, name, folder):
        self.world, self.name, self.layout = world, name, Layout(str(folder / name), "shop")
        self.boots, self.booted, self.refreshes, self.runs, self.switchovers = 0, -999.0, [], 0, 0
        #: name -> "running", "failed" or "flapping"; and what each becomes at a boot
        self.tenants, self.after_boot = {"mariadb.service": "running", "app": "running"}, {}
        self.backups, self.heartbeats = [], []
        self.policy, self.timer, self.program = "always", None, None

    @property
    def nodes(self):
        return [node for node in self.world.nodes if node.host is self]

    @property
    def memory(self):
        return Memory.load(self.layout)

    # ---------------------------------------------------------------- the timer, and faults

    def start_timer(self):
        self.timer = self.world.loop.create_task(self._timer())

    async def _timer(self):
        """As ``hostscripts/window.sh`` and its unit."""
        HOST.set(self)
        await asyncio.sleep(5)
        while True:
            if not self._sleeps(0):
                self.runs += 1
                self.program = asyncio.create_task(main.run(WindowSettings.read(Path(self.layout.base))))
                await asyncio.wait([self.program])
                with suppress(asyncio.CancelledError, RedkeepError):
                    self.program.result()
            await asyncio.sleep(60 - self.world.now % 60 + 600 * (self.world.hurries and self._sleeps(660)))

    def _sleeps(self, more_s):
        asleep = Path(self.layout.window_asleep)
        stamp, since, until = asleep.read_text().split() if asleep.exists() else ("", 0, 0)
        is_current = f"STAMP='{stamp}'" in Path(self.layout.window_settings).read_text()
        return is_current and int(since) <= self.world.time.time() < int(until) - more_s

    def kill_program(self):
        """A killed process writes nothing more."""
        if self.program and not self.program.done():
            path = Path(self.layout.window_memory)
            before = path.read_bytes()
            self.program.cancel()
            self.program.add_done_callback(lambda _: path.write_bytes(before))

    def power_off(self, seconds):
        if not self.is_on:
            return
        self.is_on = False
        self.kill_program()
        self.timer.cancel()
        Path(self.layout.window_asleep).unlink(missing_ok=True)
        for node in self.nodes:
            node.stop()
        self.world.loop.call_later(seconds, self._boot)

    def _boot(self):
        self.is_on, self.boots, self.booted = True, self.boots + 1, self.world.now
        self.wants_reboot = self.keeps_wanting_reboot
        states = {name: self.after_boot.get(name, "running") for name in self.tenants}
        self.tenants = {name: state for name, state in states.items() if state != "gone"}
        self.proxy_fault = self.after_boot.get("proxy", "")
        for node in self.nodes:
            node.start()
        self.start_timer()

    def replace(self, file):
        for node in self.nodes:
            node.replaced = tuple(sorted({*node.replaced, file}))

    def set_package(self, version):
        self.package = version
        self.replace("redis-server")

    # ---------------------------------------------------------------- what it shows

    async def facts(self, query):
        replaced = {node.folder: node.replaced for node in self.nodes if node.runs}
        paths = [self.layout.node(node.port, sentinel=node.kind == "sentinel") for node in self.nodes]
        assert set(query.units) >= {each.unit for each in paths} | {"redkeep-shop-endpoint.service"}
        assert set(query.paths) == {each.own_config for each in paths}
        return Stub(
            family="apt",
            system="debian",
            system_version="12" if self.channel else "99",
            boot_id=f"boot-{self.boots}",
            lock_holder=self.lock_holder,
            last_look=self.last_look,
            next_start=self.next_start,
            displaced_folders=(),
            disk_free=self.disk_free,
            enabled_units={each.unit for each in paths},
            existing_paths={each.own_config for each in paths},
            replaced_files=replaced | {"endpoint": self.replaced_in_proxy},
        )

    async def software(self, *_arguments, **_options):
        fixes = self.world.fixes if self.package == FIX else self.world.old_fixes
        packages = (
            {"redis-server": Package("redis-server", self.package, "Debian", fixes, channel=self.channel)}
            if self.package
            else {}
        )
        return HostSoftware(packages, {}, "/run/reboot-required" * self.wants_reboot)

    def _upkeep(self, script):
        lines = ["@boot", f"boot-{self.boots}", "@installing", *["lock"] * self.is_installing]
        if "PROGRAM=/usr/bin/redis-server\n" in script:
            lines += [
                "@package",
                self.other_package or self.package,
                "@wanted",
                "hold" if self.is_on_hold else "install",
            ]
            lines += ["@ownserver", *filter(None, [self.own_server])]
        if "TENANTS=yes\n" in script:
            note = Path(self.layout.before_reboot)
            lines += ["@inhibited", "shutdown" * self.is_inhibited, "@deployments"]
            lines += [f"redkeep-{name}-keep.timer" for name in ("shop", *self.neighbours)]
            lines += ["@note", *(note.read_text().splitlines() if note.exists() else ()), *self._tenants()]
        return "\n".join([*lines, "@end", ""])

    def _tenants(self):
        def run(name):
            return self.world.now // 5 * 5 if self.tenants.get(name) == "flapping" else self.booted

        yield f"@clock\n{self.world.now - self.booted} {self.world.now}\n@units"
        for name, state in {"docker.service": "running", **self.tenants}.items():
            if name.endswith(".service"):
                yield f"Id={name}\nLoadState=loaded\nUnitFileState=enabled\nWantedBy=multi-user.target"
                yield f"ActiveEnterTimestampMonotonic={round((run(name) - self.booted) * 1e6)}"
                yield "SubState=failed\n" if state == "failed" else "SubState=running\n"
        yield "@containers\nengine docker docker.service"
        if self.is_docker_silent:
            yield "unknown docker"
        elif "app" in self.tenants:
            health = {
                "Status": "starting" if self.world.now < self.booted + self.slow_tenant_s else "healthy"
            }
            status = "exited" if self.tenants["app"] == "failed" else "running"
            state = {
                "Status": status,
                "StartedAt": datetime.fromtimestamp(run("app"), UTC).isoformat(),
                "Health": health,
            }
            options = {"policy": self.policy, "removes": False, "attached": False, "labels": None}
            yield json.dumps({"name": "/app", "state": state, **options})
        is_flapping = self.proxy_fault == "flapping"
        yield "@proxies\nshop " + ("stopped" * (self.world.now % 10 < 5) if is_flapping else self.proxy_fault)

    # ---------------------------------------------------------------- what it does

    async def execute(self, script):
        unset, _, script = script.partition("\n")
        assert "PYTHONPATH" in unset
        await asyncio.sleep(0.05)
        if script.startswith("# backup/verified.sh"):
            self.has_recorded_backup = True
            return Result(0)
        if script.startswith("# facts/upkeep.sh"):
            return Result(0, self._upkeep(script).encode())
        if script.startswith(self.layout.backup_script):
            return await self._backup(*script.split()[1:])
        if " --heartbeat " in script:
            self.heartbeats.append(self.world.now)
        elif script.startswith("rm -f "):
            Path(script.split()[2]).unlink(missing_ok=True)  # noqa: ASYNC240
        elif script.startswith("test -e "):
            marks = {f"test -e {self.layout.node(n.port, sentinel=False).resumes}" for n in self._rewriting}
            return Result(int(not any({*each.split(" && ")} <= marks for each in script.split(" || "))))
        elif script == "systemctl --no-block reboot":
            assert not self._rewriting
            self.world.note_stop(self, "reboot", self.nodes)
            if not self.ignores_reboot:
                self.world.loop.call_later(1, self.power_off, BOOT_S)
        elif " --stay " in script:
            return await self._switch_over(self._node(re.search(r" --stay \S+/(\d+)", script)[1]))
        else:
            return self._for_unit(script, self._node(re.search(r"redkeep-shop-(\S+)\.service", script)[1]))
        return Result(0)

    async def _backup(self, command, *arguments):
        await asyncio.sleep(10)
        if self.backup_error:
            return Result(1, errors=f"{self.backup_error}\n".encode())
        if command == "prove":
            self.backups.append(arguments[0])
            self.world.events.append((int(self.world.now), self.name, "backup"))
        return Result(0, json.dumps(self.proof if command == "prove" else {"name": self.name}).encode())

    @property
    def _rewriting(self):
        return [n for n in self.nodes if n.kind == "server" and self.world.now <= n.started + self.rewrite_s]

    def _node(self, folder):
        return next(node for node in self.nodes if node.folder == folder)

    def _for_unit(self, script, node):
        if script.startswith("systemctl restart --no-block "):
            self.world.note_stop(self, "restart", [node] * node.runs)
            self.world.loop.call_later(self.lingers_s + node.is_crashing, self._restart, node)
            return Result(0)
        if script.startswith("systemctl is-active "):
            return Result(0, b"deactivating" if self.slow_stop_s and not node.runs else b"active")
        assert script.startswith("# logs/exited.sh"), script
        return Result(0, b"the server ended with status 1\n" * node.is_crashing)

    def _restart(self, node):
        library = node.replaced * self.keeps_library
        node.stop()
        if self.is_on and not (self.hangs and self.package == FIX):
            node.start()
            node.replaced = library

    async def _switch_over(self, node):
        self.switchovers += 1
        self.world.note(self, "switchover")
        await asyncio.sleep(1)
        if self.fails_switchover or not node.candidate:
            return Result(1, errors=b"switchover: the election did not finish in time\n")
        node.candidate.promote()
        return Result(0)

    async def available_versions(self, _job, _manager, _name, *, refresh):
        if refresh:
            self.refreshes.append(self.world.now)
            await asyncio.sleep(2)
            self.listed = self.listed if self.list_error else self.offered
        return self.listed, self.list_error * refresh

    async def install(self, job):
        if self.package == job.request.version and not self.is_half_installed:
            return
        assert not self.is_installing
        if self.own_server:
            raise EngineError("the distribution's own redis server is running")
        if self.install_error:
            raise (NeedsOthers if "also" in self.install_error else EngineError)(
                self.install_error, next="mend it"
            )
        self.world.note(self, "install")
        self.kept, self.is_half_installed = self.kept if self.is_half_installed else self.package, True
        await asyncio.sleep(self.install_s)
        self.is_half_installed = False
        self.set_package(job.request.version)

    async def keep_running(self, _job):
        self.kept = next(
            (n.version for n in self.nodes if n.runs and "redis-server" in n.replaced), self.kept
        )

    async def starts(self, _job, server, user):
        assert (server, user) == ("/usr/bin/redis-server", "redkeep")
        self.world.tried.add((self.name, self.package))
        await asyncio.sleep(2)
        return self.package not in self.world.broken

    async def version_before_broken(self, _job):
        return self.kept * (self.package in self.world.broken)

    async def go_back(self, job, expected):
        if self.back_error:
            raise EngineError(self.back_error)
        await self.keep_running(job)
        if not (expected and expected in self.kept):
            return ""
        self.world.note(self, "back")
        self.set_package(self.kept)
        return self.kept
