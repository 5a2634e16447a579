"""How the deployment begins: new, made by a release, taken over, or as the target of a migration."""

from __future__ import annotations

import time
from functools import partial

from tests.lab.workloads import ballast

from . import advice, ages, backups, judges
from .alerts import Watch
from .catalogue import fault, in_lab, is_poor, operation
from .computer import REFUSED
from .oldserver import PASSWORD, OldServer
from .resp import Login, Refused, ask, info
from .routing import Access
from .setups import first_file
from .store import Store
from .verdicts import NotNow, Violation, require
from .world import World

RELEASE = "993a3e85"
_FIRST_WRITES = 2500
#: With this many more keys on the old server, a local deployment also copies them in a job that outlives the command.
_PADDING = 10_000


def migrates(setup) -> bool:
    return setup.get("origin") == "migration"


def start(world: World) -> None:
    setup = world.setup
    world.computer.commit = RELEASE if setup.get("origin") == "release" else world.commit
    if "watch" in setup:
        world.watch = Watch(world.place, world.computer, world.log)
        world.stack.callback(world.watch.close)
    if setup.get("origin") == "takeover":
        _take_over(world)
    else:
        world.save(first_file(setup, world.place))
        if migrates(setup):
            world.old = OldServer(world.place, world.folder / "old")
            world.stack.callback(world.old.kill)
            script = f"for i = 1, {_PADDING} do redis.call('SET', 'padding:' .. i, i) end"
            ask(world.old.address, world.old.access.login, "EVAL", script, 0)
            world.computer.variables["REDKEEP_PASSWORD"] = PASSWORD
            world.computer.secrets.add(PASSWORD)
        require(world.type("apply").ok)
        world.status()
        world.app.field_expiry = not world.old and _has_field_expiry(world)
        world.app.fill(_FIRST_WRITES)
        world.app.start()
    if is_poor(setup) and not world.old:
        world.status()
        ballast.load(world.place.lab, [node.address for node in world.servers], world.admin)
        world.log("the ballast is loaded")
    if backups.scheduled(setup) and (is_poor(setup) or not in_lab(setup)):
        backups.timers(world)
    if is_poor(setup):
        store = Store(world)
        assert not backups.scheduled(setup) or store.writes() is not None, "store.py cannot read the store"
        world.computer.judge = partial(ages.judge, world, store.writes)
    if world.watch:
        world.watch.start()
    advice.settle(world)
    time.sleep(2)  # so that the first writes are older than any fault or backup


def _has_field_expiry(world: World) -> bool:
    try:
        return ask(world.servers[0].address, world.admin, "COMMAND", "INFO", "HEXPIRE") != [None]
    except Refused:
        return False


def _take_over(world: World) -> None:
    """The distribution's service, set up by hand, is taken over while the application writes."""
    lab, hosts = world.place.lab, world.place.members
    primary = (lab[hosts[0]].private, 6379)
    for host in hosts:
        lines = f"bind 0.0.0.0\nrequirepass {PASSWORD}\nmasterauth {PASSWORD}\nrepl-diskless-sync-delay 0\n"
        with (lab.root_of(host) / "etc/redis/redis.conf").open("a") as file:
            file.write(lines + (f"replicaof {primary[0]} 6379\n" if host != hosts[0] else ""))
        lab.exec(host, "systemctl enable --now redis-server")
    world.access = world.app.access = Access((primary,), Login(PASSWORD))
    judges.within(60, lambda: info(primary, Login(PASSWORD)).get("connected_slaves") == str(len(hosts) - 1))
    world.app.fill(_FIRST_WRITES)
    world.app.start()
    world.computer.variables["REDKEEP_PASSWORD"] = PASSWORD
    sources = [word for host in hosts for word in ("--from", lab[host].private)]
    result = world.computer.run("init", "--name", world.place.name, *sources, here=True)
    if not result.ok:
        raise Violation("needless-failure", str(result))
    file = world.file
    file |= {"hosts": [world.place.entry(host) for host in hosts], "accept_risk": True, "drills": "allowed"}
    world.save(file)
    if not (result := world.type("apply")).ok:
        raise Violation("needless-failure", str(result))


@operation("migrate", "init", weight=25, fits=migrates, go="on on on on back", way="any any copy")
def migrate(world: World, go: str, way: str) -> None:
    """Types the next step of the migration, or the one that goes back. ``go=surely`` allows no refusal."""
    old = world.old
    clear_text = ["--allow-clear-text"] * in_lab(world.setup)  # there the old server has a public address
    steps = {
        "": ([old.url, *clear_text, *["--copy"] * (way == "copy")],) * 2,
        "copy": (["--cut-over"], ["--cancel"]),
        "--cut-over": (["--finish"], ["--back"]),
    }
    require(old.phase in steps)
    if world.unfinished[:1] == ("migrate",):
        words, world.unfinished = world.unfinished[1:], ()
    else:
        words = steps[old.phase][go == "back"]
    was_calm = world.calm
    result = world.type("migrate", *words)
    if go == "surely" and not result.ok:
        raise Violation("needless-failure", str(result))
    if was_calm and words[0] == old.url and [t.name for t in world.open_troubles] == ["unfinished migrate"]:
        _job_ends_well(world)
    if result.ok and words[0] in ("--finish", "--cancel"):
        world.trouble("migration ended")  # a Cluster needs another apply, as the manual says


def _job_ends_well(world: World) -> None:
    """If the interrupted first step had started its job, that job copies all keys without the operator."""

    def advice_of_status() -> str:
        return " ".join(world.status()["suggestions"])

    if not judges.within(120, lambda: "is copying and comparing" not in advice_of_status(), pause=1):
        raise Violation("dead-end", f"the job of the first step does not end: {advice_of_status()}")
    text = advice_of_status()
    if "is not complete" in text or "keys differed" in text:
        raise Violation("needless-failure", text)
    if "were copied and compared" in text:
        counts = {n.name: ask(n.address, world.admin, "DBSIZE") for n in world.infos() if n in world.servers}
        world.log(f"the job has gone on without its command: {counts}")
        if sum(counts.values()) < _PADDING:
            raise Violation("false-success", f"{text}; the servers have {counts}")


@fault(weight=4, fits=migrates)
def old_server_restarts_empty(world: World) -> None:
    """The copy is the only one then. The operator keeps it, as docs/migrate.md says."""
    require(world.old.phase == "copy" and world.calm)
    require(any(reply.get("master_link_status") == "up" for reply in world.infos().values()))
    require(info(world.old.address, world.old.access.login).get("connected_slaves") != "0")
    with world.app.stopped():
        time.sleep(1)
        world.old.kill()
        world.old.start()
        time.sleep(4)
        world.trouble("old-server-restarts-empty")
        result = world.type("migrate", "--finish")
        if result.status in REFUSED:
            raise Violation("dead-end", str(result))
        world.probes.take_overlaps()
        world.old.kill()
        if not result.ok:
            raise NotNow
