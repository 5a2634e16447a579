"""When the steps promote a server in an outage, and when they leave the roles alone."""

from dataclasses import replace

from tests.unit.gate.gateworld import table
from tests.unit.world import World, barred, clock, entries, facts, gone, now, reply, view

from redkeep.errors import EngineError
from redkeep.run.steps import endwait, readdress
from redkeep.run.steps.failover import promote as failover
from redkeep.run.steps.failover import successor, switchover
from redkeep.run.steps.growth import tocluster
from redkeep.run.steps.replication import roles as replication

ROW = ("text", "changes", "expected")
PROMOTED = "1 REPLICAOF NO ONE"
FENCED = f"{PROMOTED}; sh *gate.fences; spawn_gate 1"
DOWN = frozenset({"master", "s_down"})


def promoted(i):
    return now(i, role="primary", primary=None)


def silent(seconds):
    return view(1, info={"master_last_io_seconds_ago": str(seconds)})


def flags_its_primary(*flags):
    def change(world):
        cluster, new = world.now[world.names[1]].cluster, frozenset({"master", *flags})
        nodes = (replace(n, flags=new) if n.id == cluster.me.primary_id else n for n in cluster.nodes)
        world.set_view(1, cluster=replace(cluster, nodes=tuple(nodes)))

    return change


def world_of(monkeypatch, text, changes):
    world = World(monkeypatch, text, changes)
    world.stub(replication, "spawn_gate", "make_primary")
    world.stub(successor, "point_sentinels_to")
    world.skip(switchover, "closing_commands", result=[])
    monkeypatch.setattr(failover, "time", clock(10))
    return world


@table(ROW, [
    ("the primary is off", "standalone off replica replica", [], FENCED),
    ("all are replicas", "standalone replica,follows=1 replica replica", [], f"{PROMOTED}; spawn_gate 1"),
    ("a primary has appeared", "standalone off replica replica", [promoted(2)], ""),
    ("a former primary takes its role back", "standalone off replica replica", [reply("sh *flock", "held")], "EngineError"),
    ("in a FAILOVER", "standalone off replica replica", [now(1, info={"master_failover_state": "waiting-for-sync"})],
     f"1 FAILOVER ABORT; {FENCED}"),
    ("the Sentinels have promoted", "sentinel off replica replica", [promoted(2), entries(names=2)], ""),
    ("they could promote another", "sentinel off replica replica", [entries(names=1)], "EngineError"),
    ("the only server, named by all", "sentinel down replica down", [entries(names=1)], PROMOTED),
    ("named by some", "sentinel down replica down", [entries("s0", "s1", names=1)], "EngineError"),
    ("named by just a majority", "sentinel off replica down", [entries(names=1)], PROMOTED),
    ("named by a minority", "sentinel off replica off", [entries(names=1)], "EngineError"),
    ("lost, and they know no replica", "sentinel lost replica replica", [entries(replicas=())], PROMOTED),
    ("lost, and too few know one", "sentinel lost replica replica", [entries("s1", replicas=())], PROMOTED),
    ("lost, and they can elect", "sentinel lost replica replica", [], "EngineError"),
    ("only off, and they know no replica", "sentinel off replica replica", [entries(replicas=())], "EngineError"),
    ("barred for a lost host", "sentinel lost replica replica", [barred(1, 2)], "make_primary 1"),
    ("another can be elected", "sentinel lost replica replica", [barred(1)], "EngineError"),
    ("barred for a host that can return", "sentinel off replica replica", [barred(1)], "EngineError"),
])  # fmt: skip
async def test_apply_promotes_only_if_nothing_else_can(text, changes, expected, monkeypatch):
    world = world_of(monkeypatch, text, changes)
    await world.check(replication.promote(world.context, world.step(1)), expected)
    assert not world.unsaved


FORCE, TAKEOVER, RUNS = "1 CLUSTER FAILOVER FORCE", "1 CLUSTER FAILOVER TAKEOVER", "RefusedError *still runs"


@table(ROW, [
    ("the others follow", "standalone off replica replica", [], f"{FENCED}; 2 REPLICAOF @1"),
    ("the primary is only hidden", "standalone off linked replica", [], RUNS),
    ("the primary has returned", "standalone off replica replica", [promoted(2)], "RefusedError"),
    ("silent, and no Sentinel suspects it", "standalone off linked replica", [silent(3)], RUNS),
    ("an election", "cluster down replica", [], FORCE),
    ("elected meanwhile", "cluster down replica", [promoted(1)], ""),
    ("silent, but not suspected", "cluster down linked", [silent(3), flags_its_primary()], RUNS),
    ("silent and suspected", "cluster down linked", [silent(3), flags_its_primary("fail?")], FORCE),
    ("suspected, but heard", "cluster down linked", [silent(2), flags_its_primary("fail?")], RUNS),
])  # fmt: skip
async def test_promote_replaces_only_a_silent_primary(text, changes, expected, monkeypatch):
    world = world_of(monkeypatch, text, changes)
    await world.check(failover.fail_over(world.context, world.step(1, **{"from": 0})), expected)
    assert not world.unsaved


TOLD = f"point_sentinels_to 1; {PROMOTED}"


@table(ROW, [
    ("a replica", "standalone blank replica replica", [], f"{PROMOTED}; 2 REPLICAOF @1"),
    ("the primary is only hidden", "standalone off linked replica", [], RUNS),
    ("it is promoted already", "standalone blank primary replica", [], "2 REPLICAOF @1"),
    ("another was promoted meanwhile", "standalone blank replica replica", [promoted(2)], "1 REPLICAOF @2"),
    ("an empty primary does not count", "standalone blank replica primary,keys=0", [], PROMOTED),
    ("the Sentinels have not elected", "sentinel blank replica replica", [], f"{TOLD}; 2 REPLICAOF @1"),
    ("they have elected another", "sentinel blank replica primary", [entries(names=2)], "1 REPLICAOF @2"),
    ("their choice comes first", "sentinel blank primary primary", [entries(names=2)], ""),
    ("one lags behind", "sentinel blank primary down", [entries("s0", "s1", names=1)], "point_sentinels_to 1"),
    ("all suspect the primary", "sentinel off linked down", [silent(3), entries(flags=DOWN)], TOLD),
    ("one suspects it", "sentinel off linked down", [silent(3), entries("s1", flags=DOWN)], RUNS),
    ("they suspect another", "sentinel off linked down", [silent(3), entries(names=2, flags=DOWN)], RUNS),
    ("a majority votes", "cluster blank replica", [], FORCE),
    ("the vote fails", "cluster blank replica", [reply(FORCE, b"OK")], f"{FORCE}; {TAKEOVER}"),
    ("no majority", "cluster blank replica down", [], TAKEOVER),
    ("the Cluster has elected", "cluster blank replica", [promoted(1)], ""),
])  # fmt: skip
async def test_a_lost_primary_gets_one_successor(text, changes, expected, monkeypatch):
    world = world_of(monkeypatch, text, changes)
    world.skip(successor, "wait_or_fail")
    await world.check(successor.replace_primary(world.context, world.step(1, lost=0)), expected)
    assert not world.unsaved


@table(ROW, [
    ("it is stopped", "cluster blank down", [facts(1, services={})], "launch 1; wait_until_ready 1"),
    ("it is loading", "cluster blank loading", [], "wait_until_ready 1"),
    ("node.conf is gone", "cluster blank down", [facts(1, existing_paths=frozenset())], "RefusedError"),
])  # fmt: skip
async def test_a_survivor_starts_only_with_its_own_file(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    world.stub(successor, "launch", "wait_until_ready")
    await world.check(successor.start_survivor(world.context, world.step(1)), expected)


OPENED = "point_sentinels_to 0; sh touch *start-anyway; wait_until_ready 0; sh rm -f *start-anyway"


@table(("changes", "expected"), [
    ("it starts", [], OPENED),
    ("it does not start", [reply("wait_until_ready", EngineError("no"))], f"{OPENED}; EngineError"),
])  # fmt: skip
async def test_the_gate_is_open_for_one_start_only(changes, expected, monkeypatch):
    world = World(monkeypatch, "sentinel down lost lost", changes)
    world.stub(replication, "point_sentinels_to", "wait_until_ready")
    await world.check(replication.start_anyway(world.context, world.step(0)), expected)


LIFTED = "1 CONFIG SET replica-priority 100; 1 CONFIG SET cluster-replica-no-failover no"


MADE = f"{PROMOTED}; {LIFTED}; repoint_replicas 1"


@table(("changes", "expected"), [
    ("it was the last primary", [entries(names=1)], MADE),
    ("the Sentinels name another", [], f"point_sentinels_to 1; {MADE}; StuckError"),
    ("they disagree", [entries("s1", names=1)], f"point_sentinels_to 1; {MADE}; StuckError"),
    ("they take it for down", [entries(names=1, flags=DOWN)], f"{MADE}; StuckError"),
])  # fmt: skip
async def test_the_end_of_a_wait_tells_the_sentinels_first(changes, expected, monkeypatch):
    world = World(monkeypatch, "sentinel off replica replica", changes)
    world.stub(endwait, "point_sentinels_to", "repoint_replicas")
    await world.check(endwait.end_wait(world.context, world.step(1)), expected)


STARTED = "sh touch *start-anyway; launch 0; wait_until_ready 0; sh rm -f *start-anyway"


@table(("text", "expected"), [
    ("with Sentinels", "sentinel down off replica", f"point_sentinels_to 0; {STARTED}"),
    ("without", "standalone down off replica", f"sh *gate.fences*; {STARTED}; spawn_gate 0"),
])  # fmt: skip
async def test_a_former_primary_that_the_owner_starts_outranks_the_absent_servers(
    text, expected, monkeypatch
):
    world = World(monkeypatch, text)
    world.stub(replication, "point_sentinels_to", "launch", "wait_until_ready", "spawn_gate")
    world.skip(replication, "wait_or_fail")
    await world.check(replication.resume(world.context, world.step(0)), expected)


@table(ROW, [
    ("no server accepts writes", "standalone replica,follows=1 replica replica", [], TAKEOVER),
    ("the script has finished", "standalone replica,follows=1 replica replica", [promoted(2)], ""),
    ("a server has stopped answering", "standalone replica,follows=1 replica replica", [gone(2)], ""),
])  # fmt: skip
async def test_a_conversion_resumes_writes_only_without_a_primary(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    await world.check(tocluster.resume_writes(world.context, world.step(1)), expected)


CUTOVER = "rewrite_aof 0; write cutover; sh *cutover"


@table(("changes", "expected"), [
    ("moved", [reply("sh *cutover", "moved 5")], CUTOVER),
    ("back", [reply("sh *cutover", "back why")], f"{CUTOVER}; EngineError *was not changed"),
    ("no answer", [], f"{CUTOVER}; EngineError *not certain"),
    ("the deputy has no link", [now(1, link_up=False)], "rewrite_aof 0; EngineError"),
    ("keys in database 1", [reply("0 INFO keyspace", b"db0:keys=1\r\ndb1:keys=1\r\n")], "rewrite_aof 0; RefusedError"),
])  # fmt: skip
async def test_a_deputy_takes_the_slots_only_with_all_keys(changes, expected, monkeypatch):
    world = World(
        monkeypatch, "standalone primary linked linked", [view(0, config={"appendonly": "yes"}), *changes]
    )
    world.stub(tocluster, "rewrite_aof")
    await world.check(tocluster.take_slots(world.context, world.step(1, primary=0)), expected)


@table(("text", "primary", "expected"), [
    ("a replica", "standalone primary linked linked", 0, "1 REPLICAOF @0"),
    ("the chosen replica", "standalone lost replica replica", 1, PROMOTED),
    ("a second primary keeps its data", "standalone primary primary linked", 0, ""),
    ("in a Cluster", "cluster primary linked", None, ""),
])  # fmt: skip
async def test_new_addresses_change_only_the_role_of_a_replica(text, primary, expected, monkeypatch):
    world = World(monkeypatch, text)
    source = None if primary is None else world.node(primary)
    await world.check(readdress._tell_server(world.context, world.node(1), source), expected)
    assert not world.unsaved
