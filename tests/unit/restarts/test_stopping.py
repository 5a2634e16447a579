"""The one guard before a stop, as the owner's commands and the window ask it."""

from dataclasses import replace
from types import SimpleNamespace as Stub

from tests.unit.gate.gateworld import table
from tests.unit.window.test_decisions import entry, fields, healthy, info

from redkeep.model.restarts.nextstart import NextStart
from redkeep.model.restarts.upkeep import Tenant, Upkeep
from redkeep.model.topology import Unreachable
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.restarts.stopping.guard import Evidence, Stop, may_stop

SERVER, SENTINEL = (Layout("/base", "shop").node(6379, sentinel=each) for each in (False, True))
FACTS = {
    "next_start": NextStart(),
    "displaced_folders": (),
    "disk_free": 1 << 30,
    "enabled_units": {SERVER.unit, SENTINEL.unit},
    "existing_paths": {SERVER.own_config, SENTINEL.own_config},
}
SENTINELS = frozenset(("sa", "sb", "sc"))
NEW, REBOOT, PRIMARY = {"renewed": frozenset("b")}, {"reboots": True}, {"nodes": {"a": SERVER}}
OUTAGE = PRIMARY | {"with_outage": frozenset("a")}
DOWN, MYSQL = lambda _: Unreachable("refused"), Tenant("service", "mysql.service")
FULL_DISK = {"a": info(aof_enabled="1", aof_last_write_status="err")}


def upkeep(**values):
    return {"upkeep": Upkeep("shop", **values)}


@table(("stop", "evidence", "changes", "command", "window"), [
    ("a replica", {}, {}, {}, "stop", "stop"),
    ("a primary", PRIMARY, {}, {}, "switch-over", "switch-over"),
    ("an approved outage", OUTAGE, {}, {}, "stop", "stop"),
    ("an outage during a save", OUTAGE, {}, {"a": info(rdb_bgsave_in_progress="1")}, "stop", "wait"),
    ("an outage without room", OUTAGE, {}, {"a": info(used_memory=str(2 << 30))}, "stop", "refuse"),
    ("writes that only the memory has", OUTAGE, {}, FULL_DISK, "refuse", "refuse"),
    ("a deleted folder", OUTAGE, {"facts": Stub(**FACTS | {"displaced_folders": ["6379"]})}, FULL_DISK, "stop", "wait"),
    ("the file is off", OUTAGE, {}, {"a": info(aof_enabled="0", aof_last_write_status="err")}, "stop", "wait"),
    ("another node is down", {}, {}, {"c": DOWN}, "wait", "wait"),
    ("also after a time", {}, {"waited_s": 20}, {"c": DOWN}, "wait", "wait"),
    ("it needs the restart", {"is_urgent": True}, {}, {"c": DOWN}, "stop", "wait"),
    ("the node itself has no link", {}, {}, {"b": fields(link_up=False)}, "stop", "wait"),
    ("another server cannot save", {}, {}, FULL_DISK, "stop", "wait"),
    ("a Sentinel names another primary", {}, {"named": {"sa": "c"}}, {"sa": entry(settings={})}, "wait", "wait"),
    ("a failover", {}, {"waited_s": 20}, {"sa": entry(flags=frozenset(["failover_in_progress"]))}, "wait", "wait"),
    ("a Sentinel lacks a replica", {}, {}, {"sa": entry(replica_details=())}, "wait", "wait"),
    ("and goes on lacking it", {}, {"waited_s": 20}, {"sa": entry(replica_details=())}, "stop", "wait"),
    ("a Sentinel might be the cause", {"nodes": {"sb": SENTINEL}}, {"waited_s": 20}, {"c": DOWN}, "stop", "wait"),
    ("but not of another one's end", {"nodes": {"sb": SENTINEL}}, {"waited_s": 20}, {"sc": DOWN}, "wait", "wait"),
    ("it might not start", {}, {"facts": Stub(**FACTS | {"enabled_units": ()})}, {}, "stop", "wait"),
    ("an installation", {}, upkeep(is_installing=True), {}, "wait", "wait"),
    ("a new program", NEW, {}, {}, "try", "try"),
    ("that starts", NEW, {"starts": True}, {}, "stop", "stop"),
    ("that does not", NEW, {"starts": False}, {}, "go-back", "go-back"),
    ("a fix", {}, upkeep(package="5:7.0.16-1"), {}, "stop", "stop"),
    ("another series", {}, upkeep(package="6:8.8.0-1"), {}, "refuse", "refuse"),
    ("against the pin", {"chosen": "7.0"}, upkeep(package="6:8.8.0-1"), {}, "refuse", "refuse"),
    ("as the file asks", {"chosen": "8.8"}, upkeep(package="6:8.8.0-1"), {}, "stop", "stop"),
    ("a reboot", REBOOT, upkeep(tenants=(replace(MYSQL, state="running"),)), {}, "stop", "stop"),
    ("it would not start", REBOOT, upkeep(tenants=(replace(MYSQL, state="running", cure="x"),)), {}, "refuse", "refuse"),
    ("it does not run now either", REBOOT, upkeep(tenants=(replace(MYSQL, cure="x"),)), {}, "stop", "stop"),
    ("it is missing elsewhere", REBOOT, {"missing": {"c": "mysql.service"}}, {}, "refuse", "refuse"),
    ("which bars no restart", {}, {"missing": {"c": "mysql.service"}}, {}, "stop", "stop"),
    ("it is missing here", REBOOT, upkeep(tenants=(MYSQL,), awaited=(MYSQL,)), {}, "stop", "refuse"),
    ("the list is unknown", REBOOT, upkeep(doubt="x"), {}, "refuse", "refuse"),
    ("an inhibitor", REBOOT, upkeep(is_inhibited=True), {}, "refuse", "refuse"),
    ("a second deployment", REBOOT, upkeep(neighbours=("blog",)), {}, "stop", "refuse"),
])  # fmt: skip
def test_whether_a_node_may_stop(stop, evidence, changes, command, window):
    views = {name: changes.get(name, lambda same: same)(view) for name, view in healthy().items()}
    usual = {"facts": Stub(**FACTS), "sentinels": SENTINELS, "named": dict.fromkeys(SENTINELS, "a")}
    seen, wanted = (
        Evidence(views, healthy(), **usual | evidence),
        Stop("b", **{"nodes": {"b": SERVER}} | stop),
    )
    assert [may_stop(replace(wanted, by_owner=each), seen).do for each in (True, False)] == [command, window]
