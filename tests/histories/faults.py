"""What goes wrong: processes, hosts, the network, disks, the store, and what people do by hand."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable
from contextlib import closing, suppress

from tests.lab.restarts import reboots
from tests.lab.workloads import ballast

from . import judges
from .catalogue import fault, in_lab, is_poor, with_backups, with_replicas
from .resp import Connection, Refused, ask, info
from .verdicts import require
from .world import Node, World

NODES = "primary primary primary2 replica sentinel"
HOSTS = "primary primary primary2 replica replica2"


def _pid(world: World, node: Node) -> str:
    pid = info(node.address, world.access.sentinel_login if node.sentinel else world.admin).get("process_id")
    if node.sentinel and not pid:
        found = world.place.shell(node.host, f"ss -Hltnp 'sport = {node.port}'").stdout
        pid = found.partition("pid=")[2].partition(",")[0]
    require(pid)
    return pid


def _unit(world: World, node: Node) -> str:
    return f"redkeep-{world.place.name}-{'sentinel-' * node.sentinel}{node.port}"


def _if_up(world: World, host: str, command: str) -> Callable[[], object]:
    return lambda: host in world.down or world.place.shell(host, command)


# --- processes


@fault(weight=4, node=NODES)
def kill_server(world: World, node: str) -> None:
    chosen = world.pick(node)
    pid = _pid(world, chosen)
    world.trouble("kill-server", "crash")
    world.place.shell(chosen.host, f"kill -9 {pid}")


@fault(weight=2, node=NODES)
def hang_server(world: World, node: str) -> None:
    chosen = world.pick(node)
    pid = _pid(world, chosen)
    resume = f"! grep -qs '^State:.T' /proc/{pid}/status || kill -CONT {pid}"
    world.trouble("hang-server", "split", _if_up(world, chosen.host, resume))
    world.place.shell(chosen.host, f"kill -STOP {pid}")


@fault(weight=1.5, fits=lambda setup: not in_lab(setup))
def kill_everything(world: World) -> None:
    world.trouble("kill-everything", "disk")
    world.place.kill_all()


@fault(weight=2, fits=lambda setup: "endpoint" in setup)
def stop_proxy(world: World) -> None:
    require("endpoint" in world.file)
    world.trouble("stop-proxy")
    world.place.stop_proxy()


@fault(fits=lambda setup: "watch" in setup and "origin" not in setup)
def restart_watch(world: World) -> None:
    require(world.watch.running)
    world.watch.start(resumes=True)


# --- hosts


def _switch_off(world: World, name: str, host: str, loses: str, how: Callable[[str], None]) -> None:
    def power_on() -> None:
        world.place.lab.power_on(host)
        world.down.discard(host)

    require(host not in world.down)
    world.trouble(name, loses, power_on)
    world.down.add(host)
    how(host)


@fault(weight=4, fits=in_lab, host=HOSTS, how="cut cut crash")
def power_cut(world: World, host: str, how: str) -> None:
    lab = world.place.lab
    _switch_off(
        world, "power-cut", world.pick(host).host, "crash", lab.power_cut if how == "cut" else lab.crash
    )


@fault(weight=2, fits=in_lab, host=HOSTS)
def shut_down(world: World, host: str) -> None:
    _switch_off(world, "shut-down", world.pick(host).host, "orderly", world.place.lab.shut_down)


@fault(weight=4, fits=in_lab, first="primary primary replica", damage="none none halved zeros deleted")
def power_cut_all(world: World, first: str, damage: str) -> None:
    """``first`` is on the host that ``mend which=first`` starts. The damage hits the files of a primary."""
    primary, leading = (
        world.pick("primary"),
        world.pick(first if with_replicas(world.setup) else "primary").host,
    )
    hosts = [leading, *sorted({node.host for node in world.nodes} - {leading} - world.down)]
    for host in hosts:
        world.place.lab.network.cut(host)
    for host in hosts:
        _switch_off(world, "power-cut-all", host, "disk", world.place.lab.power_cut)
    folder = world.place.path(primary.host, world.data_folder(primary))
    files = (
        sorted(folder.glob("appendonly*/*.incr.aof"))
        or [*folder.glob("appendonly.aof"), *folder.glob("dump.rdb")][:1]
    )
    if not files or damage == "none":
        return
    size = files[-1].stat().st_size
    world.log(f"{damage}: {files[-1].name} of {primary.name}, {size} bytes")
    if damage == "deleted":
        files[-1].unlink()
        return
    with files[-1].open("r+b") as file:
        file.truncate(size // 2 if damage == "halved" else size + 4096)


@fault(weight=3, fits=in_lab, last="primary primary replica", first="primary replica replica2", apart="0 2 6")
def reboot_all(world: World, last: str, first: str, apart: str) -> None:
    """All hosts shut down cleanly, that of ``last`` some seconds after the others. That of ``first`` boots 20 s early."""
    require(world.calm and world.file.get("persistence") != "none")
    last, first = (
        world.pick(node if with_replicas(world.setup) else "primary").host for node in (last, first)
    )
    hosts = sorted({node.host for node in world.nodes})
    world.trouble("reboot-all")
    world.down.update(hosts)
    reboots.shut_down_all(world.place.lab, {host: int(apart) * (host == last) for host in hosts})
    reboots.boot_all(world.place.lab, {host: 20 * (host != first) for host in hosts})
    world.down.difference_update(hosts)


@fault(fits=in_lab, host=HOSTS)
def freeze_host(world: World, host: str) -> None:
    name, lab = world.pick(host).host, world.place.lab
    world.trouble("freeze-host", "split", lambda: (lab.thaw(name), world.down.discard(name)))
    world.down.add(name)
    lab.freeze(name)


@fault(weight=0.5, fits=in_lab, host=HOSTS, seconds="-3600 -90 7200")
def wrong_clock(world: World, host: str, seconds: str) -> None:
    name = world.pick(host).host
    world.trouble("wrong-clock", "", lambda: world.place.lab.set_clock(name, 0), shift=int(seconds))
    world.place.lab.set_clock(name, int(seconds))


@fault(weight=1.5, fits=in_lab, host=HOSTS, days="10 400 -10")
def clock_jump(world: World, host: str, days: str) -> None:
    """A host's clock is far off for one run of its timers, and is then corrected."""
    name, lab = world.pick(host).host, world.place.lab
    require(name not in world.down)
    trouble = world.trouble("wrong-clock", "", lambda: lab.set_clock(name, 0))
    lab.set_clock(name, int(days) * 86400)
    for timer in ("keep", "backup"):
        world.place.shell(name, f"systemctl start redkeep-{world.place.name}-{timer}.service || true")
    world.mend(trouble)


@fault(weight=0.7, fits=lambda setup: setup.get("clients") == "public", host=HOSTS)
def change_address(world: World, host: str) -> None:
    """A host is stopped, and starts with a new public address. The operator writes that into the file."""
    name, lab, file = world.pick(host).host, world.place.lab, world.file
    require(lab[name].public.endswith(f".{name[1:]}") and name in [entry["name"] for entry in file["hosts"]])
    _switch_off(world, "change-address", name, "orderly", lab.shut_down)
    lab.change_public(name, f"198.51.100.1{name[1:]}")
    file["hosts"] = [
        entry | world.place.entry(name) if entry["name"] == name else entry for entry in file["hosts"]
    ]
    world.save(file)


# --- the network


@fault(weight=3, fits=in_lab, host=HOSTS, side="everybody peers peers one-peer one-way")
def partition(world: World, host: str, side: str) -> None:
    name, network = world.pick(host).host, world.place.lab.network
    if side == "everybody":
        world.trouble("partition", "split", lambda: name in world.down or network.heal(name))
        network.cut(name)
        return
    peers = sorted({node.host for node in world.nodes} - {name})[: None if side == "peers" else 1]
    require(peers)
    world.trouble("partition", "split", lambda: [network.heal_pair(name, peer) for peer in peers])
    for peer in peers:
        network.cut_pair(name, peer, one_way=side == "one-way")


@fault(weight=3, fits=lambda setup: setup.get("clouds") == "2")
def cut_clouds(world: World) -> None:
    require(not any(trouble.name == "cut-clouds" for trouble in world.lasting))
    world.trouble("cut-clouds", "split", world.place.lab.network.heal_clouds)
    world.place.lab.network.cut_clouds()


@fault(weight=8, fits=is_poor, node="primary primary primary2")
def burst(world: World, node: str) -> None:
    """An import of 8 MB. The application's next writes reach the replicas half a minute later, or more."""
    address = world.pick(node).address
    world.trouble("burst")
    try:
        with closing(Connection(address, world.access.login, 30)) as connection:
            ballast.write(connection, "burst", 8)
    except (OSError, Refused) as error:
        world.log(f"the burst has failed: {error}")
    time.sleep(2)  # so that recorded writes wait behind it


@fault(weight=0.7, fits=in_lab, host=HOSTS)
def packet_loss(world: World, host: str) -> None:
    name, network = world.pick(host).host, world.place.lab.network
    world.trouble("packet-loss", "split", lambda: network.loss(name, 0))
    network.loss(name, 15)


@fault(weight=0.7, fits=in_lab, host=HOSTS, port="ssh server")
def close_port(world: World, host: str, port: str) -> None:
    node, network = world.pick(host), world.place.lab.network
    number = 22 if port == "ssh" else node.port
    world.trouble("close-port", "split", lambda: network.open_port(number, node.host))
    network.close_port(number, node.host)


@fault(weight=0.3, fits=in_lab)
def slow_operator(world: World) -> None:
    require(not any(trouble.name == "slow-operator" for trouble in world.lasting))
    world.trouble("slow-operator", "", lambda: world.place.lab.network.delay(0))
    world.place.lab.network.delay(80)


# --- disks, memory and the store


@fault(weight=1.5, fits=in_lab, host=HOSTS)
def full_disk(world: World, host: str) -> None:
    name = world.pick(host).host
    require(not any(trouble.name == "full-disk" for trouble in world.lasting))
    world.trouble("full-disk", "split", lambda: world.place.lab.disk.free_system(name))
    world.place.lab.disk.fill_system(name)


@fault(weight=1.5, fits=with_backups, how="full missing")
def bad_store(world: World, how: str) -> None:
    require(not any(trouble.name == "bad-store" for trouble in world.lasting))
    store = world.place.path(world.nodes[0].host, world.file["backup"]["to"])
    if how == "full" and in_lab(world.setup):  # elsewhere the store has no disk of its own
        filler = store.with_name("filler")
        world.trouble("bad-store", "", filler.unlink)
        with suppress(OSError), filler.open("wb", buffering=0) as file:
            while file.write(bytes(1 << 16)):
                pass
        return
    away = store.with_name("away")
    require(store.is_dir())
    world.trouble("bad-store", "", lambda: (store.unlink(), away.rename(store)))
    store.rename(away)
    store.touch()  # as with a mount that is gone, nothing can be written there


@fault(node="primary primary2")
def full_memory(world: World, node: str) -> None:
    """Somebody lowers the limit by hand. That evicts nothing, because only files without ``eviction`` get this."""
    require("eviction" not in world.file and not world.on_old_server)
    chosen = world.pick(node)
    world.trouble("full-memory", "", lambda: _quietly(world, chosen, "CONFIG", "SET", "maxmemory", "200mb"))
    world.ask(chosen, "CONFIG", "SET", "maxmemory", "1mb")


def _quietly(world: World, node: Node, *words: object) -> None:
    with suppress(OSError, Refused):
        ask(node.address, world.admin, *words)


# --- by hand


@fault(weight=2, node=NODES)
def stop_service(world: World, node: str) -> None:
    chosen = world.pick(node)
    world.trouble("stop-service", "orderly")
    if in_lab(world.setup):
        world.place.shell(chosen.host, f"systemctl stop {_unit(world, chosen)}")
    else:
        world.place.shell("local", f"kill $(cat {world.data_folder(chosen)}/supervisor.pid)")
        judges.within(40, lambda: not info(chosen.address, world.admin))


@fault(weight=1.5, fits=with_replicas, node="primary primary replica")
def delete_folder(world: World, node: str) -> None:
    chosen = world.pick(node)
    world.trouble("delete-folder", "split", told=True)
    shutil.rmtree(world.place.path(chosen.host, world.data_folder(chosen)), ignore_errors=True)
    _quietly(world, chosen, "BGSAVE")


@fault(weight=0.5, fits=with_replicas, node="primary replica")
def delete_files(world: World, node: str) -> None:
    """The folder stays, so the server can save into it again."""
    chosen = world.pick(node)
    world.trouble("delete-folder", "split", told=True)
    world.place.shell(chosen.host, f"find {world.data_folder(chosen)}/ -mindepth 1 -delete || true")
    _quietly(world, chosen, "BGSAVE")


_SETTINGS = {
    "no-aof": ("appendonly", "no"),
    "no-snapshots": ("save", ""),
    "priority": ("replica-priority", "0"),
    "no-failover": ("cluster-replica-no-failover", "yes"),
    "link-password": ("masterauth", "wrong"),
    "min-replicas": ("min-replicas-to-write", "5"),
}


@fault(weight=2, node="primary replica", setting=" ".join(_SETTINGS), rewrite="no no yes")
def config_set(world: World, node: str, setting: str, rewrite: str) -> None:
    chosen = world.pick(node)
    world.ask(chosen, "CONFIG", "SET", *_SETTINGS[setting])
    world.trouble("config-set")
    if rewrite == "yes":
        _quietly(world, chosen, "CONFIG", "REWRITE")


@fault(weight=0.7)
def flushall(world: World) -> None:
    require(world.calm and not world.on_old_server)
    with world.app.stopped():
        began = time.time()
        for node in world.with_role("primary"):
            _quietly(world, node, "FLUSHALL")
        world.ledger.replace_data((), began)
        world.trouble("flushall")
        with suppress(OSError, Refused, AssertionError):
            world.app.fill(500)


@fault(weight=0.7, fits=with_backups)
def empty_store(world: World) -> None:
    """As a lifecycle rule does."""
    require(not any(trouble.name == "bad-store" for trouble in world.lasting))
    store = world.place.path(world.nodes[0].host, world.file["backup"]["to"])
    require(store.is_dir())
    world.trouble("empty-store")
    world.backups, world.store_since = {}, time.time()
    for file in [path for path in store.rglob("*") if path.is_file()]:
        file.unlink(missing_ok=True)
