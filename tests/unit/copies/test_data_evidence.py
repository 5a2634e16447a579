"""What counts as proof that a server has no data, has the last copy, or is the primary."""

from dataclasses import replace

import pytest
from tests.unit.gate.gateworld import table
from tests.unit.world import World, barred, entries, facts, folder, observed, unmounted, view

from redkeep.errors import RefusedError
from redkeep.model.copies.descent import Position, fork_of, holds_writes_after
from redkeep.model.datafiles.datadisk import DataDir, DataPlace
from redkeep.model.topology import Listener
from redkeep.planning.backup.refill import refill_steps
from redkeep.planning.copies.awaiting import current_wait
from redkeep.planning.copies.bestcopy import best_replica
from redkeep.planning.datafiles.datadisk import check_data_disks
from redkeep.planning.edits.heldback import until_restart, until_saved
from redkeep.planning.failover.confirmedprimaries import confirmed_primaries
from redkeep.planning.failover.quorum import can_elect
from redkeep.planning.failover.recovery import lacks_majority
from redkeep.planning.failover.successor import successor_steps
from redkeep.planning.failover.switchover import replica_to_promote
from redkeep.planning.growth.tocluster import _role_steps
from redkeep.planning.network.readdress import primary_by_roles
from redkeep.planning.provision import has_lost_its_files, has_no_data
from redkeep.planning.replication.replicas import current_primary, replication_steps
from redkeep.planning.restarts.rolling import rolling_restart

ROW = ("text", "changes", "expected")
LEFT_OUT = observed(left_out=frozenset({"h3"}))


def planned(world, plan):
    """Returns each step's action, node and primary."""
    try:
        steps = list(plan(*world.pair))
    except RefusedError:
        return "refused"
    words = ((s.action, world.label(s.node), world.label(s.args.get("primary"))) for s in steps)
    return "; ".join(" ".join(str(word) for word in each if word is not None) for each in words)


def saved_role(i, role):
    return folder(i, "saved_primaries", role)


def enabled(i):
    return lambda world: world.set_facts(i, enabled_units=frozenset([world.node(i).paths.unit]))


def listens(offset):
    return lambda world: world.set_facts(0, listeners=(Listener("*", world.node(0).port + offset),))


def leaves(i):
    def change(world):
        nodes = [n for n in world.desired.nodes if n.host == world.node(i).host]
        staying = [n for n in world.desired.nodes if n not in nodes]
        first = next(n for n in staying if not n.sentinel)
        staying = [replace(n, initial_role="primary") if n == first else n for n in staying]
        world.desired = replace(world.desired, nodes=tuple(staying), leaving=tuple(nodes))

    return change


@table(("text", "changes", "is_empty", "has_lost_files"), [
    ("its folder is gone", "standalone blank", [], True, True),
    ("its folder is blank", "standalone down", [folder(0, "blank_folders")], True, False),
    ("it is only stopped", "standalone down", [], False, False),
    ("its host is off", "standalone off", [], False, False),
    ("it answers", "standalone primary", [facts(0, existing_paths=frozenset(), listeners=())], False, True),
    ("its disk is not mounted", "standalone blank", [unmounted(0)], False, False),
    ("it works in the deleted folder", "standalone blank", [folder(0, "displaced_folders")], False, True),
    ("a process has its port", "standalone blank", [listens(0)], False, True),
    ("a process has another port", "standalone blank", [listens(1)], True, True),
    ("nodes.conf is gone", "cluster blank", [], True, True),
    ("nodes.conf is there", "cluster down", [folder(0, "blank_folders")], False, False),
])  # fmt: skip
def test_a_server_counts_as_empty_only_with_proof(text, changes, is_empty, has_lost_files, monkeypatch):
    world = World(monkeypatch, text, changes)
    assert has_no_data(world.node(0), world.observed, cluster=text.startswith("cluster")) == is_empty
    assert has_lost_its_files(world.node(0), world.observed) == has_lost_files


WAS_PRIMARY, WAS_REPLICA = [enabled(0), saved_role(0, "")], [enabled(0), saved_role(0, "10.0.0.2 6379")]
EMPTY = "restarted,keys=0"


@table(ROW, [
    ("the last copy", f"sentinel down lost {EMPTY}", WAS_PRIMARY, "start-anyway 0"),
    ("it was a replica", f"sentinel down lost {EMPTY}", WAS_REPLICA, "start 0"),
    ("its role is unknown", f"sentinel down lost {EMPTY}", [enabled(0), facts(0, saved_primaries={})], "start 0"),
    ("another might have data", "sentinel down lost down", [*WAS_PRIMARY, enabled(2)], "start 0; start 2"),
    ("without Sentinels", f"standalone down lost {EMPTY}", WAS_PRIMARY, "start 0"),
    ("no host is given up", f"sentinel down off {EMPTY}", WAS_PRIMARY, ""),
    ("a replica has keys", "sentinel down lost replica", WAS_PRIMARY, ""),
    ("it never ran", f"sentinel down lost {EMPTY}", [facts(0, enabled_units=frozenset())], ""),
    ("a second primary with keys is left to Sentinels", "sentinel primary primary linked", [saved_role(1, "")], ""),
    ("an empty one is not", "sentinel primary primary,keys=0 linked", [], "replicate 1 0"),
    ("nor one that they do not know", "sentinel primary primary linked", [entries(replicas=())], "replicate 1 0"),
    ("a replica of a replica", "standalone primary linked linked,follows=1", [], "replicate 2 0"),
    ("a replica of a stopped replica", "standalone primary down replica,follows=1", [], "replicate 2 0"),
])  # fmt: skip
def test_which_server_starts_or_copies_another(text, changes, expected, monkeypatch):
    assert planned(World(monkeypatch, text, changes), replication_steps) == expected


@table(ROW, [
    ("the one with keys", "standalone primary,keys=0 primary down", [], 1),
    ("the one with replicas", "standalone primary primary linked,follows=1", [], 1),
    ("the one that the replicas follow", "standalone replica,follows=1 down replica,follows=1", [], 1),
    ("the last copy, whatever Sentinels say", f"sentinel down lost {EMPTY}", [*WAS_PRIMARY, entries(names=1)], 0),
    ("the Sentinels know a replica", "sentinel lost primary replica", [], 0),
    ("they know none", "sentinel lost primary replica", [entries(replicas=())], 1),
    ("too few know one", "sentinel lost primary replica", [entries("s2", replicas=())], 1),
    ("their primary can return", "sentinel off primary replica", [entries(replicas=())], 0),
])  # fmt: skip
def test_which_server_is_the_primary(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    assert world.label(current_primary(*world.pair)) == expected


USED = folder(2, "used_folders")
REPLACED, STARTED = "replace-primary 1", "start-survivor 2; replace-primary 1"


@table(ROW, [
    ("a copy is loading", "standalone blank replica loading,keys=0", [USED], STARTED),
    ("only a loading copy", "standalone blank blank loading,keys=0", [USED], "start-survivor 2"),
    ("a copy is stopped", "standalone blank replica down", [USED], STARTED),
    ("a stopped primary", "standalone blank replica down", [USED, saved_role(2, "")], REPLACED),
    ("a server that never had data", "standalone blank replica down", [facts(2, used_folders=frozenset())], REPLACED),
    ("its disk is missing", "standalone blank replica down", [facts(2, used_folders=frozenset()), unmounted(2)], STARTED),
    ("its host is given up", "standalone blank replica lost", [], REPLACED),
    ("a host is left out", "standalone blank replica replica", [LEFT_OUT], "refused"),
    ("the offset counts more than keys", "standalone blank replica,offset=11 replica,keys=9", [], REPLACED),
    ("the Sentinels can elect", "sentinel lost replica replica", [leaves(0)], ""),
    ("they cannot", "sentinel lost replica down", [USED, entries("s2", replicas=()), leaves(0)], STARTED),
    ("a lost primary that was empty", "sentinel lost replica,keys=0 lost", [leaves(0)], REPLACED),
    ("its host is only off", "sentinel off replica lost", [leaves(0)], ""),
])  # fmt: skip
def test_every_possible_copy_is_asked_before_a_promotion(text, changes, expected, monkeypatch):
    assert planned(World(monkeypatch, text, changes), successor_steps) == expected


@table(ROW, [
    ("no copy", "sentinel blank blank blank", [], "refill 0"),
    ("a server that never got keys", f"sentinel blank blank {EMPTY}", [], "clear-node 2; refill 0"),
    ("an empty primary", "sentinel blank blank primary,keys=0", [], ""),
    ("a host is left out", "sentinel blank blank blank", [LEFT_OUT], ""),
    ("a disk is missing", "sentinel blank blank blank", [unmounted(2)], ""),
    ("it is filled already", "sentinel blank blank blank", [folder(0, "refills", "0-16383")], ""),
    ("a new deployment", "sentinel blank blank blank", [facts(i, enabled_units=frozenset()) for i in range(3)], ""),
    ("a shard", "cluster blank blank", [], "refill 0; claim-slots 0"),
    ("a shard that is filled", "cluster blank blank", [folder(0, "refills", "0-5460")], "claim-slots 0"),
])  # fmt: skip
def test_a_refill_replaces_no_copy(text, changes, expected, monkeypatch):
    assert planned(World(monkeypatch, text, changes), refill_steps) == expected


@table(("text", "expected"), [
    ("keys count more than the offset", "standalone lost replica,keys=0,offset=11 replica", 2),
    ("one key is enough", "standalone lost replica,keys=0,offset=11 replica,keys=1", 2),
    ("the offset counts more than their number", "standalone lost replica,keys=9 replica,offset=11", 2),
    ("their number breaks a tie", "standalone lost replica replica,keys=6", 2),
    ("both have restarted", f"standalone lost {EMPTY},offset=0 restarted,offset=0", 2),
])  # fmt: skip
def test_copies_are_ranked_by_keys_and_offset(text, expected, monkeypatch):
    world = World(monkeypatch, text)
    assert world.label(best_replica(*world.pair, world.node(0))) == expected
    assert world.label(primary_by_roles(*world.pair)) == expected
    assert (
        planned(World(monkeypatch, text.replace("lost", "blank")), successor_steps)
        == f"replace-primary {expected}"
    )


def test_apply_promotes_the_restarted_replica_that_has_keys(monkeypatch):
    world = World(monkeypatch, f"standalone lost {EMPTY},offset=0 restarted,offset=0", [leaves(0)])
    assert planned(world, replication_steps) == "promote 2"


@table(ROW, [
    ("no Sentinel vouches for it", "standalone replica,follows=1 off replica", [], None),
    ("it still runs FAILOVER TO", "standalone replica,follows=1 off replica",
     [view(0, info={"master_failover_state": "failover-in-progress"})], 0),
    ("only some Sentinels name it", "sentinel replica,follows=1 off replica", [entries("s2", names=1)], None),
])  # fmt: skip
def test_an_interrupted_switchover_goes_back_only_with_proof(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    assert world.label(replica_to_promote(*world.pair)) == expected


@table(ROW, [
    ("two primaries, and no evidence", "standalone primary primary primary",
     [facts(i, saved_primaries={}) for i in range(3)], None),
    ("a stopped primary", "standalone down replica,offset=11 replica", [saved_role(0, "")], 0),
    ("a stopped copy against an empty one", f"standalone lost {EMPTY} down", [], 2),
    ("the highest epoch", "sentinel primary primary linked", [entries("s2", names=1, config_epoch=9)], 1),
    ("the promoted one", "standalone primary primary linked", [observed(promoted="h2:6379")], 1),
])  # fmt: skip
def test_roles_name_the_primary_after_new_addresses(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    assert world.label(primary_by_roles(*world.pair)) == expected


@table(ROW, [
    ("with a replica", "standalone primary linked off", [], [0]),
    ("alone", "standalone primary off off", [], []),
    ("replaced", "standalone primary primary linked,follows=1", [], [1]),
    ("most Sentinels", "sentinel primary linked off", [], [0]),
    ("one Sentinel", "sentinel primary off off", [], []),
    ("one has a newer epoch", "sentinel primary linked linked", [entries("s2", names=1, config_epoch=9)], []),
    ("a failover", "sentinel primary linked off", [entries("s1", flags=frozenset({"failover_in_progress"}))], []),
    ("all shards", "cluster primary down", [], [0, 2, 4]),
    ("a shard is missing", "cluster down replica", [], []),
])  # fmt: skip
def test_a_primary_is_certain_only_with_a_majority(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    assert sorted(map(world.label, confirmed_primaries(*world.pair))) == expected


@table(("text", "changes", "lacks", "elects"), [
    ("two of three", "sentinel off replica replica", [], False, True),
    ("one of three", "sentinel off replica off", [], True, False),
    ("a quorum of three", "sentinel off replica replica", [entries(quorum=3)], True, False),
    ("a quorum of one", "sentinel off replica off", [entries(quorum=1)], True, False),
    ("one still sees a majority", "sentinel off replica replica", [entries("s1", quorum=3)], False, True),
    ("one knows no replica", "sentinel off replica replica", [entries("s1", replicas=())], False, False),
    ("two primaries of three", "cluster down replica", [], False, False),
    ("one primary of three", "cluster down replica down", [], True, False),
])  # fmt: skip
def test_whether_the_engine_can_elect(text, changes, lacks, elects, monkeypatch):
    desired, seen = World(monkeypatch, text, changes).pair
    assert (lacks_majority(desired, seen), can_elect(desired.sentinel_entries(seen.nodes).values())) == (
        lacks,
        elects,
    )


@table(ROW, [
    ("for the primary", "sentinel off replica replica", [barred(1, 2)], (0, False)),
    ("one replica can be elected", "sentinel off replica replica", [barred(1)], None),
    ("a replica has a link", "sentinel off linked replica", [barred(1, 2)], None),
    ("the highest epoch", "sentinel off replica replica", [barred(1, 2), entries("s2", names=1, config_epoch=9)], (1, True)),
    ("all are back", "sentinel replica,follows=1 replica replica", [barred(0, 1, 2)], None),
    ("the last primary loads", "sentinel loading,follows=1 off replica", [barred(0, 2)], None),
])  # fmt: skip
def test_what_restarted_servers_wait_for(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    wait = current_wait(*world.pair)
    assert (wait and (world.label(wait.primary), wait.has_returned)) == expected


@table(ROW, [
    ("two primaries", "standalone primary primary linked", [], "refused"),
    ("no primary", "standalone replica,follows=1 replica,offset=11 replica,keys=9", [], "resume-writes 1"),
    ("all have restarted", "standalone restarted,keys=0,offset=0,follows=1 restarted,offset=0 restarted,offset=0", [],
     "resume-writes 1"),
])  # fmt: skip
def test_a_conversion_needs_one_primary(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    assert planned(world, lambda desired, seen: _role_steps(desired, seen, desired.servers)) == expected


@table(("text", "changes", "switches"), [
    ("with Sentinels", "sentinel primary linked linked", [], True),
    ("all name its successor", "sentinel primary primary linked", [entries(names=1)], False),
    ("some name it", "sentinel primary primary linked", [entries("s1", names=1)], True),
    ("they name a replica", "sentinel primary linked linked", [entries(names=1)], True),
])  # fmt: skip
def test_a_replaced_primary_gets_no_switchover_before_its_restart(text, changes, switches, monkeypatch):
    world = World(monkeypatch, text, changes)
    *before, last = rolling_restart(*world.pair, {world.names[0]: "why"})
    assert (len(before), last.action) == (switches, "restart")


def data_dir(**fields):
    return facts(0, data_dir=DataDir("/disk/app", **{"mount": "/disk"} | fields))


THERE = folder(0, "data_places", DataPlace("/disk/app/6379/data", "/disk"))


@table(("changes", "refusal"), [
    ("an empty disk", [data_dir(mounted_at_boot=("/disk", "/"))], ""),
    ("its disk is not mounted", [unmounted(0)], "is not mounted"),
    ("the new disk is not mounted", [data_dir(mount="/", mounted_at_boot=("/disk", "/"))], "another disk"),
    ("an earlier server's files", [data_dir(used=frozenset({"6379"}))], "earlier server"),
    ("a move onto them", [data_dir(used=frozenset({"6379"})), folder(0, "data_places", DataPlace("/old"))],
     "earlier server"),
    ("another port's files", [data_dir(used=frozenset({"6380"}))], ""),
    ("its own files", [data_dir(used=frozenset({"6379"})), THERE], ""),
])  # fmt: skip
def test_data_goes_neither_to_the_wrong_disk_nor_over_other_data(changes, refusal, monkeypatch):
    world = World(monkeypatch, "standalone primary", changes)
    if refusal:
        with pytest.raises(RefusedError, match=refusal):
            check_data_disks(*world.pair)
    else:
        check_data_disks(*world.pair)


@table(("saved", "wanted", "held"), [
    ("fewer databases", "databases 16", {"databases": "15"}, {"databases": "16"}),
    ("more databases", "databases 16", {"databases": "17"}, {}),
    ("less memory", "maxmemory 100", {"maxmemory": "99"}, {"maxmemory": "100"}),
    ("the same memory", "maxmemory 100", {"maxmemory": "100"}, {}),
    ("a first limit", "maxmemory 0", {"maxmemory": "99"}, {"maxmemory": "0"}),
    ("no limit", "maxmemory 100", {"maxmemory": "0"}, {}),
    ("to AOF", 'appendonly no\nsave "60 1"', {"appendonly": "yes"}, {"appendonly": "no", "save": "60 1"}),
    ("from AOF", 'appendonly yes\nsave ""', {"appendonly": "no", "save": "60 1"}, {"appendonly": "yes", "save": ""}),
    ("AOF stays", 'appendonly yes\nsave ""', {"appendonly": "yes", "save": "60 1"}, {}),
])  # fmt: skip
def test_a_stopped_server_keeps_the_settings_that_its_files_need(saved, wanted, held, monkeypatch):
    world = World(monkeypatch, "standalone down")
    world.set_settings(0, **wanted)
    world.set_facts(0, managed_files={world.node(0).paths.managed: saved})
    assert until_restart(world.node(0), world.observed) | until_saved(world.node(0), world.observed) == held


@pytest.mark.parametrize(("copy", "answer"), [
    (("a", "100"), "no"), (("a", "101"), "yes"), (("b", "101"), "unknown"), (("a", "-1"), "unknown"),
    (("a", None), "unknown"),
])  # fmt: skip
def test_a_copy_is_compared_with_the_last_byte_before_a_fork(copy, answer):
    fork = fork_of({"master_replid2": "a", "second_repl_offset": "101"})
    assert holds_writes_after(Position.parse(*copy), fork) == answer


def test_an_id_of_zeros_names_no_history():
    assert fork_of({"master_replid2": "0" * 40, "second_repl_offset": "1"}) is None
