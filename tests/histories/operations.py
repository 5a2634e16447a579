"""Commands that change servers and roles. Each step also judges whether exit status 0 was true."""

from __future__ import annotations

import copy
import time

from . import advice, judges
from .catalogue import in_cluster, in_lab, operation, with_replicas
from .computer import REFUSED, Result
from .resp import Login, info
from .setups import EDITS
from .verdicts import Violation, require
from .world import World

NODES = "primary primary2 replica replica2"


def done(world: World, result: Result) -> bool:
    """Whether the command claims success, and no fault can have undone it since."""
    return result.ok and not world.interrupted and not world.lasting


def must(condition: object, result: Result, what: str) -> None:
    if not condition:
        raise Violation("false-success", f"redkeep {' '.join(result.words)}: {what}")


@operation("apply", weight=1.5)
def apply(world: World) -> None:
    result = world.type("apply")
    if done(world, result) and world.calm:
        steps = world.computer.run("plan", "--json").json.get("steps")
        must(not steps, result, f"plan still has steps: {steps}")


@operation("apply", weight=5, change=" ".join(EDITS))
def edit(world: World, change: str) -> None:
    fits, make, setting = EDITS[change]
    require(fits(world.setup))
    file = world.file
    before = copy.deepcopy(file)
    make(file, world.place)
    result = apply_file(world, file)
    if change == "store" and world.file != before:
        world.backups, world.store_since = {}, time.time()
    if not done(world, result):
        return
    world.status()
    for node in world.servers if "account" in change else ():
        users = {"reports", "jobs", "former", "cache", "shop"}.intersection(world.ask(node, "ACL", "USERS"))
        must(users == set(file["accounts"]), result, f"{node.name} has the accounts {users}")
    if setting and setting[0] in file:
        for node in world.servers:
            value = world.ask(node, "CONFIG", "GET", setting[1])[1]
            must(value == setting[2], result, f"{node.name} has {setting[1]} {value}")
    if "replicas" in file and world.calm:
        shards = file.get("shards", 3 if file["mode"] == "cluster" else 1)
        counts = len(world.with_role("primary")), len(world.with_role("replica"))
        must(counts == (shards, shards * file["replicas"]), result, f"primaries and replicas: {counts}")


def apply_file(world: World, file: dict, *options: str) -> Result:
    """Saves and applies the file. The operator takes an edit back if it is refused."""
    before, result = world.file, None
    world.save(file)
    try:
        result = world.type("apply", *options)
    finally:
        if result is None or result.status in REFUSED:
            world.save(before)
    return result


@operation("apply", weight=1.5, fits=in_lab, host="primary replica", old="running running off lost")
def replace_host(world: World, host: str, old: str) -> None:
    require(world.place.spares and not world.on_old_server and (old == "running" or world.calm))
    name, file = world.name_in_command(host).host, world.file
    if old != "running":
        require(len(world.with_role("replica")) and len(file["hosts"]) > 1)
        world.trouble("lost-host", "crash", told=True)
        world.down.add(name)
        world.place.lab.power_cut(name)
    new = world.place.spares.pop(0)
    file["hosts"] = [world.place.entry(new) if entry["name"] == name else entry for entry in file["hosts"]]
    if old == "running":
        result = apply_file(world, file)
    else:
        world.save(file)
        result = world.type("apply", *(["--lost", name] if old == "lost" else []))
        if not result.ok:  # docs/change.md names the cases that need the option
            world.unfinished = ("apply", "--lost", name)
    if done(world, result):
        hosts = {node["host"] for node in world.status()["nodes"]}
        must(name not in hosts, result, f"the hosts are {hosts}")


@operation("switchover", weight=4, fits=with_replicas, target="replica replica replica2 host restore probe")
def switchover(world: World, target: str) -> None:
    node = world.name_in_command(
        {"host": "primary", "restore": "replica", "probe": "replica"}.get(target, target)
    )
    options = {"host": [node.host], "restore": ["--restore"], "probe": ["--to", node.name, "--probe"]}
    result = world.type("switchover", *options.get(target, ["--to", node.name]))
    if done(world, result) and target != "restore":
        must(
            (node in world.with_role("primary")) == (target != "host"),
            result,
            f"{node.name} has the wrong role",
        )


@operation("restart", weight=2, nodes="all primary replica sentinel")
def restart(world: World, nodes: str) -> None:
    chosen = world.servers if nodes == "all" else [world.name_in_command(nodes)]
    before = world.infos()
    result = world.type("restart", *([] if nodes == "all" else [chosen[0].name]))
    if done(world, result) and world.calm:
        after = world.infos()
        for node in set(chosen) & set(before):
            must(
                node in after and after[node]["run_id"] != before[node]["run_id"],
                result,
                f"{node.name} runs on",
            )


@operation("reshard", weight=4, fits=in_cluster, how="move move rebalance keys weight batches abandon")
def reshard(world: World, how: str) -> None:
    source, target = map(world.name_in_command, ("primary", "primary2"))
    move = ["--from", source.name, "--to", target.name, "--slots", "1500"]
    options = {
        "move": move,
        "batches": [*move, "--max-pause", "50ms", "--max-latency", "20ms"],
        "rebalance": ["--rebalance"],
        "keys": ["--rebalance", "--by", "keys"],
        "weight": ["--rebalance", "--weight", f"{source.name}=1.5"],
        "abandon": ["--abandon"],
    }[how]
    before = {node["name"]: node["slots"] for node in world.status()["nodes"]}
    was_calm = world.calm
    result = world.type("reshard", *options)
    if done(world, result) and was_calm and how in ("move", "batches"):
        after = {node["name"]: node["slots"] for node in world.status()["nodes"]}
        must(after[target.name] == before[target.name] + 1500, result, f"slots {before}, then {after}")


@operation("rotate", weight=2.5, secret="app admin replication sentinel gate watch ca all", finish="yes no")
def rotate(world: World, secret: str, finish: str) -> None:
    old = world.access.login
    result = world.type("rotate", *(["--account", old.user] if old.user and secret == "app" else [secret]))
    if not result.ok or world.on_old_server:
        return
    changed = secret in ("app", "all") and bool(old.password) and (old.user or "passwords" not in world.file)
    if done(world, result) and changed:
        must(world.access.login.password != old.password, result, "the password is the same")
    if finish == "yes" and (changed or secret in ("ca", "all")):
        result = world.type("rotate", "--finish")
        if done(world, result) and changed:
            login = Login(old.password, old.user, world.access.login.tls)
            must(
                not any(info(node.address, login) for node in world.servers), result, "the old password works"
            )


@operation("promote", weight=1.5, fits=with_replicas, node="replica replica2")
def promote(world: World, node: str) -> None:
    chosen = world.name_in_command(node)
    result = world.type("promote", chosen.name, may_fail=True)
    if result.ok and not world.interrupted:
        must(chosen in world.with_role("primary"), result, f"{chosen.name} is no primary")


@operation("salvage", weight=0.5)
def salvage(world: World) -> None:
    running = world.infos()
    world.type(
        "salvage", next((node for node in world.servers if node not in running), world.servers[0]).name
    )


@operation(
    "kept restore", "kept dismiss", "kept show", "kept list", action="restore restore dismiss show list"
)
def kept(world: World, action: str) -> None:
    world.type("kept", action, *["--all"] * (action != "list"), may_fail=not world.status().get("kept"))


@operation("check", weight=1.5)
def check_fix(world: World) -> None:
    advice.check(world)
    world.type("check", "--fix")


@operation("drill", fault="primary-kill primary-hang replica-kill sentinel-kill host-loss partition")
def drill(world: World, fault: str) -> None:
    require(not world.on_old_server)
    began = time.time()
    result = world.type("drill", fault, "--rate", "20", may_fail=True)
    if result.status not in REFUSED:
        trouble = world.trouble("drill", "split", began=began)
        trouble.ended += 0 if result.ok else 60  # the fault of a killed drill ends by itself


@operation(weight=1.5)
def second_computer(world: World) -> None:
    world.computer.replace()


@operation(weight=0, fits=lambda setup: setup.get("origin") == "release")
def upgrade_redkeep(world: World) -> None:
    """The generator puts this before the first fault, because the faults of a release are known."""
    require(world.computer.commit != world.commit)
    world.computer.commit = world.commit
    world.trouble("new-redkeep")  # the hosts have the scripts of the release until the next apply
    if world.watch:
        world.watch.start()


_LOOKS = [
    "plan",
    "check",
    "log",
    "history",
    "client redis-py",
    "watch --once",
    "top --once",
    "keys",
    "explain slots",
]


@operation(*(look.split()[0] for look in _LOOKS), "status", "url", "cli", weight=2, part="1 2 3")
def look(world: World, part: str) -> None:
    """The commands that only look, in their text form. They must end well in any state."""
    for line in _LOOKS[int(part) - 1 :: 3]:
        result = world.computer.run(*line.split())
        if world.calm and not world.old and result.status == 1 and line != "history":
            raise Violation("needless-failure", str(result))
    world.computer.run("cli", "PING")
    world.computer.run("status")


@operation(weight=1, fits=lambda setup: setup["mode"] != "standalone", node="primary primary2")
def prove_failover(world: World, node: str) -> None:
    """If ``status`` says ok, a primary that hangs is replaced."""
    advice.settle(world)
    require(world.status()["state"] == "ok" and world.with_role("replica") and not world.on_old_server)
    primary = world.pick(node)
    pid = world.infos()[primary]["process_id"]
    trouble = world.trouble(
        "prove-failover", "split", lambda: world.place.shell(primary.host, f"kill -CONT {pid}")
    )
    world.place.shell(primary.host, f"kill -STOP {pid}")
    time.sleep(3)
    if not judges.within(60, lambda: world.probes.outage_seconds() < 1):
        raise Violation("false-ok", f"no failover for a minute after {primary.name} hung")
    world.mend(trouble)


@operation("release", weight=0.3, fits=in_lab)
def release(world: World) -> None:
    """The last step: the servers go on without Redkeep, also after a reboot."""
    advice.settle(world)
    require(not world.migrating)
    if world.watch:
        world.watch.stop()
    world.pending = None
    result = world.type("release")
    if result.ok:
        world.released = True
        host = world.pick("primary").host
        # Without the gate, it is a second primary until the Sentinels demote it (docs/takeover.md).
        loses = "split" if world.with_role("sentinel") else "disk"
        reboot = world.trouble("reboot", loses, lambda: world.place.lab.power_on(host), told=True)
        world.place.lab.shut_down(host)
        world.mend(reboot)
        must(judges.within(90, world.app.can_write), result, f"after a reboot: {world.app.last_error}")
