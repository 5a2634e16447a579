"""What speaks against a replica or a primary, what an outage still needs, and which nodes may leave."""

from dataclasses import replace
from types import SimpleNamespace as Stub

from tests.unit.calls import Calls, InTurn
from tests.unit.failover.test_promoting_steps import silent
from tests.unit.failover.test_switchover_faults import entry
from tests.unit.gate.gateworld import table
from tests.unit.world import World, barred, entries, facts, observed, spec, view

from redkeep.errors import RefusedError
from redkeep.model.slots import SlotRange
from redkeep.model.topology import Address
from redkeep.planning.backup import refill
from redkeep.planning.copies import awaiting, bestcopy
from redkeep.planning.failover import quorum, recovery, successor, switchover
from redkeep.planning.failover.confirmedprimaries import confirmed_primaries
from redkeep.planning.placement import removal
from redkeep.planning.replication import replicas

THREE, STRANGER = "primary linked linked", Address("192.0.2.1", 6379)


def seen(viewer, i, **fields):
    """``entry``, in the observation."""
    return lambda world: (entry(viewer, i, **fields)(world), world.set_view(viewer))


def state_is_failed(i):
    return lambda world: world.set_view(i, cluster=replace(world.now[world.names[i]].cluster, state_ok=False))


def refusal_of(decide):
    try:
        decide()
    except RefusedError as error:
        return f"{error.what}. {error.next}"
    return ""


def says(text, words):
    return words in text and bool(text) == bool(words)


NO_FAILOVER = view(1, config={"cluster-replica-no-failover": "yes"})
SUSPECTED = {"flags": frozenset({"master", "fail?"})}


@table(("text", "changes", "options", "words"), [
    ("a Cluster", "cluster primary linked", [], {}, ""),
    ("the primary is down", "cluster down replica", [], {}, "it does not answer"),
    ("slots leave it", "cluster primary linked", [seen(0, 0, migrating={1: "x"})], {}, "being moved"),
    ("slots arrive", "cluster primary linked", [seen(0, 0, importing={1: "x"})], {}, "being moved"),
    ("no automatic failover", "cluster primary linked", [NO_FAILOVER], {}, "cluster-replica-no-failover"),
    ("but it is named", "cluster primary linked", [NO_FAILOVER], {"to": 1}, ""),
    ("that is no Cluster", "standalone primary linked down", [NO_FAILOVER], {}, ""),
    ("it reaches a majority", "cluster primary linked", [seen(1, 2, **SUSPECTED)], {}, ""),
    ("it does not", "cluster primary linked", [seen(1, 2, **SUSPECTED), seen(1, 4, link_up=False)], {}, "only 1 of 3"),
    ("the largest lag", f"standalone primary,offset={10 + switchover.MAX_LAG_BYTES} linked down", [], {}, ""),
    ("one byte more", f"standalone primary,offset={11 + switchover.MAX_LAG_BYTES} linked down", [], {}, "behind"),
    ("the longest silence", "standalone primary linked down", [silent(switchover.MAX_SILENCE_SECONDS)], {}, ""),
    ("one second more", "standalone primary linked down", [silent(switchover.MAX_SILENCE_SECONDS + 1)], {}, "nothing"),
    ("just a majority of Sentinels", "sentinel primary linked off", [], {}, ""),
    ("its own primary always votes", "cluster primary linked", [seen(1, 0, **SUSPECTED), seen(1, 2, **SUSPECTED)], {}, ""),
    ("it lacks a module", "standalone primary linked down", [view(0, modules=(Stub(name="json"),))], {}, "lacks the module"),
    ("no replica", "standalone primary down down", [], {}, "no replica that answers"),
    ("none on another host", "standalone primary down down", [], {"elsewhere": True}, "on another host"),
])  # fmt: skip
def test_what_prevents_a_switchover(text, changes, options, words, monkeypatch):
    world = World(monkeypatch, text, changes)
    options = options | ({"to": world.names[1]} if "to" in options else {})
    assert says(refusal_of(lambda: switchover.choose_candidate(*world.pair, world.node(0), **options)), words)


def test_a_silent_replica_is_no_candidate(monkeypatch):
    world = World(monkeypatch, "standalone primary down")
    assert [*switchover.promotion_obstacles(*world.pair, world.node(0), world.node(1))] == ["does not answer"]


@table(("text", "changes", "primary", "is_writable", "confirmed"), [
    ("two primaries, one is followed", "standalone primary primary linked", [], 0, True, [0]),
    ("none is followed", "standalone primary primary down", [], None, True, []),
    ("the Sentinels name it", f"sentinel {THREE}", [], 0, True, [0]),
    ("one has a newer epoch", f"sentinel {THREE}", [entries("s0", config_epoch=9, names=1)], 0, True, []),
    ("they take it for down", f"sentinel {THREE}", [entries(flags=frozenset({"master", "o_down"}))], 0, True, []),
    ("no primary", "standalone down replica replica", [], None, False, []),
    ("a Cluster", "cluster primary", [], 0, True, [0, 2, 4]),
    ("one reports it as down", "cluster primary", [state_is_failed(0)], 0, False, []),
    ("most list its slots", "cluster primary", [seen(i, 0, slots=()) for i in (1, 2)], 0, True, [0, 2, 4]),
    ("half of them do", "cluster primary", [seen(i, 0, slots=()) for i in (1, 2, 3)], 0, True, []),
])  # fmt: skip
def test_which_primaries_are_certain(text, changes, primary, is_writable, confirmed, monkeypatch):
    world = World(monkeypatch, text, changes)
    assert world.label(switchover.primary_of_shard(*world.pair, world.node(0).shard)) == primary
    assert switchover.is_writable(*world.pair) == is_writable
    assert sorted(map(world.label, confirmed_primaries(*world.pair))) == confirmed


WAITS = facts(0, awaiting_majority=frozenset(["6379"]))


@table(("text", "changes", "words", "restoring"), [
    ("a failover is no imbalance", "sentinel linked,follows=1 primary linked,follows=1", [], "", 1),
    ("the planned primary is down", "sentinel down primary linked,follows=1", [], "", 0),
    ("its gate waits for hosts that are off", "sentinel down off off", [WAITS], "lost for good", 0),
    ("for hosts that answer", "sentinel down down down", [WAITS], "other hosts", 0),
    ("promote can end that", "sentinel down off off", [WAITS, facts(0, awaiting_promotion={"6379": 9})], "", 0),
    ("all are replicas", "standalone replica,follows=1 replica replica", [], "no server accepts writes", 0),
])  # fmt: skip
def test_what_is_said_about_the_primaries(text, changes, words, restoring, monkeypatch):
    world = World(monkeypatch, text, changes)
    assert says("".join(switchover.primary_hints(*world.pair)), words)
    assert len(switchover.restoring_switchovers(*world.pair)) == restoring


def recorded(address):
    return {"identities": {"h2": Stub(hosts={"h1": {"announce": address}})}}


@table(("text", "changes", "answers", "words"), [
    ("its primary's former address", "standalone off replica", [view(1, primary=STRANGER)], recorded(STRANGER.host), ""),
    ("that host answers", "standalone down replica", [view(1, primary=STRANGER)], recorded(STRANGER.host),
     "does not follow"),
    ("a stranger", "standalone off replica", [view(1, primary=STRANGER)], recorded("192.0.2.2"), "does not follow"),
    ("a primary without slots", "cluster down replica", [seen(1, 0, slots=())], {}, "does not follow"),
])  # fmt: skip
def test_only_a_replica_of_this_deployment_is_promoted(text, changes, answers, words, monkeypatch):
    world = World(monkeypatch, text, changes)
    Calls(monkeypatch, answers).skip(recovery, identities={})
    assert says(refusal_of(lambda: recovery.failed_primary(*world.pair, world.node(1))), words)


def has_majority(world):
    Calls(world.monkeypatch).skip(recovery, lacks_majority=False)


def coverage(required):
    return view(1, config={"cluster-require-full-coverage": required})


@table(("text", "changes", "words"), [
    ("only this shard", "cluster down replica", [], ""),
    ("another has no copy", "cluster down replica down down", [coverage("no")], "shard 2 stays down"),
    ("all slots are needed", "cluster down replica down down", [coverage("yes")], "the Cluster stays down"),
    ("too few shards are left", "cluster down replica down down down down", [coverage("no")], "the Cluster stays down"),
    ("without a majority, all are promoted at once", "cluster down replica down replica", [], ""),
    ("with one, each by itself", "cluster down replica down replica", [has_majority], "other shards need"),
])  # fmt: skip
def test_what_a_promotion_leaves_down(text, changes, words, monkeypatch):
    world = World(monkeypatch, text, changes)
    assert says(recovery.outage_after_promotion(*world.pair, world.node(1)), words)


@table(
    ("kind", "is_advised"),
    [("a backup has the lock", "backup", True), ("a restore restarts it", "restore", False)],
)
def test_no_empty_replica_is_advised_during_a_restore(kind, is_advised, monkeypatch):
    world = World(monkeypatch, "standalone down replica replica")
    monkeypatch.setattr(recovery, "LockHolder", Stub(read=lambda _: Stub(kind=kind)))
    Calls(monkeypatch).skip(recovery, outage_after_promotion="writes still fail")
    assert ["writes still fail" in str(remedy) for _, remedy in recovery.promotions(*world.pair)] == [
        True
    ] * is_advised


AOF_ERROR = "Bad file format reading the append only file"


@table(("text", "lacks_module", "changes", "words"), [
    ("a module is missing", "standalone down down down", True, [], "a module is missing"),
    ("a damaged append-only file", "standalone down down down", False, [spec(aof=True)], "all writes after the damage"),
    ("only a snapshot", "standalone down down down", False, [spec(aof=False)], "all its keys can be lost"),
    ("the Sentinels should promote", "sentinel down replica replica", False, [], "has a copy"),
])  # fmt: skip
def test_a_salvage_is_advised_only_for_the_last_damaged_copy(text, lacks_module, changes, words, monkeypatch):
    world = World(monkeypatch, text, changes)
    remedy = recovery.load_remedy(
        *world.pair, world.node(0), Stub(lacks_module=lacks_module, damaged=True, error=AOF_ERROR)
    )
    assert words in str(remedy)
    assert ("salvage" in remedy.command) == words.startswith("all")


ALONE, FORGOT = "sentinel off primary off", {"sentinels": (), "sentinel_details": ()}


@table(("text", "changes", "expected"), [
    ("the proxies wait for a quorum", ALONE, [], 1),
    ("no endpoint", ALONE, [spec(endpoint=None)], None),
    ("a quorum answers", "sentinel off primary linked", [], None),
    ("a quorum, but no majority", ALONE, [spec(quorum=1)], None),
    ("a majority, but no quorum", "sentinel off primary linked", [spec(quorum=3)], None),
    ("it has never voted", ALONE, [entries(config_epoch=0, **FORGOT)], 1),
    ("it names a replica", "sentinel off replica off", [], None),
    ("it was told before", ALONE, [entries(config_epoch=quorum.ORDERED_EPOCHS, **FORGOT)], None),
    ("it has voted before", ALONE, [entries(config_epoch=1, **FORGOT)], 1),
    ("it still counts the others", ALONE, [entries(config_epoch=quorum.ORDERED_EPOCHS)], 1),
])  # fmt: skip
def test_which_primary_only_the_proxies_doubt(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, [spec(endpoint=True), entries(names=1), *changes])
    assert world.label(recovery.unconfirmed_primary(*world.pair)) == expected


@table(("text", "changes", "failing"), [
    ("all is well", f"sentinel {THREE}", [], []),
    ("one host is off", "sentinel primary linked off", [], []),
    ("two are off", "sentinel primary off off", [], ["sentinels-down"]),
    ("the highest plausible epoch", f"sentinel {THREE}", [entries(config_epoch=quorum.MAX_PLAUSIBLE_EPOCH)], []),
    ("a higher one", f"sentinel {THREE}", [entries(config_epoch=quorum.MAX_PLAUSIBLE_EPOCH + 1)], ["no-failover"]),
    ("a stranger votes", f"sentinel {THREE}", [entries(sentinels=(STRANGER,))], ["sentinel-broken"]),
])  # fmt: skip
def test_whether_the_sentinels_can_fail_over(text, changes, failing, monkeypatch):
    world = World(monkeypatch, text, changes)
    conditions = quorum.failover_conditions(world.desired, world.observed.nodes)
    assert [each.kind for each in conditions if each.answer == "no"] == failing


TAKEN = (SlotRange(0, 5460),)


@table(("changes", "expected"), [
    ("its replica is promoted", [], [1]),
    ("it has no slots any more", [seen(i, 0, slots=()) for i in range(1, 6)], []),
])  # fmt: skip
def test_a_lost_cluster_primary_needs_a_successor_only_for_its_slots(changes, expected, monkeypatch):
    world = World(monkeypatch, "cluster blank replica", changes)
    assert [world.label(step.node) for step in successor.successor_steps(*world.pair)] == expected


@table(("slots", "expected"), [("it still follows the lost one", TAKEN, [3]), ("it has moved on", (), [])])
def test_a_replica_is_not_promoted_beside_a_new_owner(slots, expected, monkeypatch):
    world = World(monkeypatch, "cluster blank replica", [seen(3, 3, slots=TAKEN), seen(1, 0, slots=slots)])
    assert [world.label(step.node) for step in successor.successor_steps(*world.pair)] == expected


@table(("node", "changes", "is_blank"), [
    ("an empty primary with slots", 0, [], False),
    ("without slots", 0, [seen(0, 0, slots=())], True),
    ("its replica", 1, [seen(1, 0, slots=())], True),
    ("it has a key", 0, [seen(0, 0, slots=()), view(0, keys=1)], False),
])  # fmt: skip
def test_only_a_cluster_node_without_keys_and_slots_is_refilled(node, changes, is_blank, monkeypatch):
    world = World(monkeypatch, "cluster primary,keys=0 linked,keys=0", changes)
    assert refill._is_blank(world.observed.views[world.names[node]]) == is_blank


@table(("text", "seconds", "expected"), [
    ("a host is off", "sentinel off replica replica,offset=11", 60, [(("h1",), 160, "h3:6379")]),
    ("no wait runs", "sentinel off replica replica", 0, []),
    ("all have returned", "sentinel replica,follows=1 replica replica", 60, []),
    ("no copy", "sentinel off down down", 60, []),
])  # fmt: skip
def test_the_deadline_names_the_replica_that_will_be_promoted(text, seconds, expected, monkeypatch):
    world = World(monkeypatch, text)
    Calls(monkeypatch).skip(awaiting, _seconds_left=seconds)
    monkeypatch.setattr(awaiting, "Deadline", lambda *fields: fields[1:4])
    assert [*awaiting.deadlines(*world.pair, 100)] == expected


def test_no_replica_waits_for_a_stranger(monkeypatch):
    world = World(monkeypatch, "sentinel off replica replica", [barred(1, 2), entries(address=STRANGER)])
    assert awaiting.current_wait(*world.pair) is None


@table(("now", "age"), [("it is read again later", 1010, 15), ("the host's clock is behind", 995, 5)])
def test_the_age_of_a_copy_grows_until_it_is_compared(now, age, monkeypatch):
    world = World(monkeypatch, "standalone off replica", [facts(1, clock_offset=0, clock_uncertainty=0)])
    copy = replace(world.observed.views[world.names[1]].copy, complete_age=5, clock=1000)
    monkeypatch.setattr(bestcopy, "time", Stub(time=lambda: now))
    found = Stub(views={world.names[1]: Stub(copy=copy)}, facts=world.observed.facts)
    assert bestcopy.copy_of(found, world.node(1)).complete_age == age


@table(("answers", "expected"), [
    ("a refill comes first", {"refills": 1, "primary_by_roles": 2}, 1),
    ("after new addresses, the roles count", {"primary_by_roles": 2}, 2),
    ("they do not say", {}, 0),
])  # fmt: skip
def test_the_sentinels_do_not_decide_after_a_refill_or_new_addresses(answers, expected, monkeypatch):
    world = World(monkeypatch, f"sentinel {THREE}")
    refills = [Stub(node=world.node(1))] * ("refills" in answers)
    by_roles = world.node(2) if "primary_by_roles" in answers else None
    Calls(monkeypatch).skip(replicas, refills=refills, readdressed_hosts=["h1"], primary_by_roles=by_roles)
    assert world.label(replicas.current_primary(*world.pair)) == expected


@table(("text", "changes", "expected"), [
    ("a replica that is gone", THREE, [entries("s0", replicas=(STRANGER,))], ["reset-sentinel"]),
    ("not while the primary is down", "down replica replica", [entries("s0", replicas=(STRANGER,))], []),
    ("it lists itself", THREE, [lambda world: world.set_entries("s0", sentinels=(world.node("s0").announced,))],
     ["reset-sentinel"]),
    ("another address", THREE, [view("s0", announce=STRANGER.host)], ["announce"]),
])  # fmt: skip
def test_a_sentinel_forgets_its_replicas_only_while_the_primary_answers(text, changes, expected, monkeypatch):
    world = World(monkeypatch, f"sentinel {text}", changes)
    assert [step.action for step in replicas.sentinel_address_steps(*world.pair)] == expected


def without(world, *gone):
    """These servers leave the deployment file."""
    leaving = tuple(world.node(i) for i in gone)
    staying = tuple(node for node in world.desired.nodes if node not in leaving)
    return replace(world.desired, nodes=staying, leaving=leaving, final=replace(world.desired, nodes=staying))


def readdressed(world):
    Calls(world.monkeypatch).skip(removal, readdressed_hosts=["h2"])


UNNOTICED = [seen(i, 0, flags=frozenset({"master"})) for i in range(1, 6)]


@table(("text", "changes", "planned", "words"), [
    ("its host is lost, and the others have new addresses", "cluster lost replica", [readdressed], "", ""),
    ("the Sentinels will replace it", "sentinel off replica replica", [], "", "report it as the primary"),
    ("it has slots", "cluster down replica", UNNOTICED, "", "still serves"),
    ("it has failed", "cluster down replica", [], "", "it is down"),
    ("its host is off", "cluster off replica", [], "", "wait for the failover"),
    ("the plan replaces it", "cluster down replica", [], "successor", ""),
    ("the plan starts its replica", "cluster down down", [], "survivors", ""),
])  # fmt: skip
def test_a_silent_primary_leaves_only_with_a_successor(text, changes, planned, words, monkeypatch):
    world = World(monkeypatch, text, changes)
    steps = [Stub(stage=planned, node=world.names[1], args={"lost": world.names[0]})]
    assert says(
        refusal_of(lambda: removal.check_leaving_nodes(without(world, 0), world.observed, steps)), words
    )


@table(("text", "gone", "changes", "expected"), [
    ("a replica", "cluster primary linked", [1], [], "remove-node forget"),
    ("a primary", "cluster primary linked", [0], [], "switchover remove-node forget"),
    ("a whole shard has no successor", "cluster primary linked", [0, 1], [], "remove-node remove-node forget forget"),
    ("no persistence", "standalone primary linked", [1], [spec(rdb=False, aof=False)], "remove-node"),
    ("its host is off", "standalone primary off", [1], [], ""),
])  # fmt: skip
def test_a_primary_is_switched_over_before_it_is_removed(text, gone, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    desired = without(world, *gone)
    steps = [step for step in removal.removal_steps(desired, world.observed) if step.action != "clean-host"]
    assert [step.action for step in steps] == expected.split()
    assert all(
        ("is kept" in step.why) != bool(changes)
        for step in steps
        if step.destructive and step.stage == "remove"
    )
    assert len(removal.unreachable_host_notes(desired, world.observed)) == ("off" in text)


@table(("shards", "placed", "expected"), [
    ("its address names its shard", {0}, True, {0: TAKEN}),
    ("another shard is asked for", {1}, True, {}),
    ("only one shard can have it", {0}, False, {0: TAKEN}),
])  # fmt: skip
def test_a_refill_gets_the_slots_of_its_own_shard(shards, placed, expected, monkeypatch):
    world = World(monkeypatch, "cluster blank blank")
    Calls(monkeypatch).skip(refill, _shard_of=0 if placed else None)
    found = refill._orphaned_slots(*world.pair, shards, [])
    assert {shard: tuple(ranges) for shard, ranges in found.items()} == expected


def test_no_successor_while_the_primary_that_the_sentinels_name_is_silent(monkeypatch):
    world = World(monkeypatch, "sentinel blank replica down", [entries(names=2)])
    assert not [*successor.successor_steps(*world.pair)]


@table(("changes", "answers", "actions"), [
    ("as planned", [], {}, []),
    ("another password", [view("s0", peer_password="other")], {}, ["set-sentinel-password"]),
    ("its file was changed", [lambda w: w.set_facts("s0", sentinel_settings={w.node("s0").paths.folder: {}})], {},
     ["restore-sentinel"]),
    ("its login has failed", [], {"_refusing_without_cause": InTurn(["h1:6379"], [])}, ["restore-sentinel"]),
])  # fmt: skip
def test_a_sentinel_that_could_not_fail_over_is_repaired(changes, answers, actions, monkeypatch):
    world = World(monkeypatch, f"sentinel {THREE}", changes)
    Calls(monkeypatch, answers).skip(replicas, "_refusing_without_cause")
    assert [step.action for step in replicas.monitoring_steps(*world.pair)] == actions


@table(("announce", "is_compared"), [("it reports its address", "h1", False), ("it does not", "", True)])
def test_a_sentinels_address_is_compared_once(announce, is_compared, monkeypatch):
    world = World(monkeypatch, f"sentinel {THREE}")
    world.set_facts("s0", sentinel_settings={world.node("s0").paths.folder: {}})
    changed = replicas._changed_in_sentinel_file(world.node("s0"), Stub(announce=announce), world.observed)
    assert ("announce-ip" in changed) == is_compared


@table(("listed", "resets"), [("they still list it", {}, 2), ("they have forgotten it", {"replicas": ()}, 0)])
def test_the_sentinels_forget_a_removed_server(listed, resets, monkeypatch):
    world = World(monkeypatch, "sentinel primary linked off", [entries(**listed)])
    steps = removal._reset_steps(without(world, 2), world.observed)
    assert sum(step.host != "h3" for step in steps) == resets


@table(("stops", "modules", "words"), [
    ("its file is wrong", ["h1:6379"], ["json"], "mend the file"), ("it is in the file", [], ["json"], "To try the modules"),
])  # fmt: skip
def test_a_missing_module_is_no_damage(stops, modules, words, monkeypatch):
    wrong = Stub(stops=stops, advice=[recovery.Advice("mend the file")])
    Calls(monkeypatch).skip(recovery, file_conditions=[wrong])
    assert words in str(
        recovery.load_remedy(
            Stub(modules=modules), None, Stub(name="h1:6379"), Stub(lacks_module=True, error="")
        )
    )


def test_no_voter_is_a_stranger_while_an_address_is_not_known(monkeypatch):
    world = World(monkeypatch, f"sentinel {THREE}", [entries(sentinels=(STRANGER,))])
    desired = Stub(sentinel_entries=world.desired.sentinel_entries, at=world.desired.at)
    desired.sentinels = [Stub(network=Stub(announce=""))]
    assert all(each.answer == "yes" for each in quorum.failover_conditions(desired, world.observed.nodes))


def test_no_switchover_is_advised_while_a_shard_has_no_primary(monkeypatch):
    world = World(monkeypatch, "cluster down replica")
    Calls(monkeypatch).skip(switchover, restoring_switchovers=["a change"])
    assert not switchover._primary_imbalance(*world.pair)


def test_no_successor_for_a_primary_whose_slots_have_gone(monkeypatch):
    world = World(monkeypatch, "cluster blank replica", [seen(i, 0, slots=()) for i in range(1, 6)])
    assert not [*successor._in_cluster(*world.pair, world.node(0), [world.node(1)])]


@table(("gone", "gains", "words"), [
    ("nodes have left", [1], False, "delete the removed nodes"), ("none has", [], False, "record that"),
    ("Sentinels have come", [], True, "the Sentinels handle failovers"),
])  # fmt: skip
def test_the_records_change_when_a_change_is_complete(gone, gains, words, monkeypatch):
    world = World(monkeypatch, "standalone primary linked")
    Calls(monkeypatch).skip(removal, changed_files=["identity"], gains_sentinels=gains)
    *_, last = removal.removal_steps(without(world, *gone), world.observed)
    assert (last.action, words in last.why) == ("tidy", True)


def test_half_of_the_servers_or_sentinels_confirm_no_primary(monkeypatch):
    world = World(monkeypatch, "standalone primary down down")
    assert not confirmed_primaries(without(world, 2), world.observed)
    world = World(monkeypatch, "sentinel primary off off")
    assert not confirmed_primaries(without(world, 2, "s2"), world.observed)


def saved(i, primary):
    return facts(i, used_folders=frozenset(["6379"]), saved_primaries={"6379": primary})


EMPTY_MEMBER = [seen(0, 0, slots=()), lambda w: w.set_view(0, cluster=with_new_id(w.now[w.names[0]].cluster))]


def with_new_id(cluster):
    nodes = tuple(replace(node, id="new") if node.id == cluster.my_id else node for node in cluster.nodes)
    return replace(cluster, my_id="new", nodes=nodes)


@table(("text", "changes", "expected"), [
    ("its files are gone", "standalone blank replica replica", [], ["replace-primary 1"]),
    ("during a takeover", "standalone blank replica replica", [observed(adopted={"h1:6379": None})], []),
    ("after new addresses", "standalone blank replica replica",
     [lambda world: Calls(world.monkeypatch).skip(successor, readdressed_hosts=["h2"])], []),
    ("a stopped copy starts first", "standalone blank replica down", [saved(2, "h1")],
     ["start-survivor 2", "replace-primary 1"]),
    ("its file makes it a primary", "standalone blank replica down", [saved(2, "")], ["replace-primary 1"]),
    ("it has never had data", "standalone blank replica down", [facts(2, used_folders=frozenset())], ["replace-primary 1"]),
    ("it runs again, empty", "cluster primary,keys=0 replica", EMPTY_MEMBER, ["replace-primary 1"]),
    ("it runs with keys", "cluster primary replica", EMPTY_MEMBER, []),
    ("the replica is stopped", "cluster blank down", [], ["start-survivor 1"]),
    ("a stopped server of another shard", "cluster blank replica primary down", [], ["replace-primary 1"]),
])  # fmt: skip
def test_every_copy_is_asked_before_a_successor_is_chosen(text, changes, expected, monkeypatch):
    steps = successor.successor_steps(*(world := World(monkeypatch, text, changes)).pair)
    assert [f"{step.action} {world.label(step.node)}" for step in steps] == expected


@table(("text", "replaces"), [
    ("the Sentinels can elect", "sentinel lost replica replica", False),
    ("they cannot", "sentinel lost replica lost", True),
    ("a Cluster", "cluster lost replica", True),
    ("its host is only off", "cluster off replica", False),
])  # fmt: skip
def test_apply_replaces_a_lost_primary_only_if_the_engine_cannot(text, replaces, monkeypatch):
    world = World(monkeypatch, text)
    steps = successor.successor_steps(without(world, 0), world.observed)
    assert [world.label(step.node) for step in steps if step.stage == "successor"] == [1] * replaces


@table(("text", "changes", "expected"), [
    ("a shard has no copy", "cluster blank blank", [], ["refill 0", "claim-slots 0"]),
    ("it was filled already", "cluster blank blank", [facts(0, refills={"6379": "0-5460"})], ["claim-slots 0"]),
    ("no Cluster", "sentinel blank blank blank", [], ["refill 0"]),
    ("an empty replica waits", "sentinel blank restarted,keys=0 blank", [], ["clear-node 1", "refill 0"]),
    ("an empty primary is no blank", "sentinel blank primary,keys=0 blank", [], []),
    ("during a takeover", "sentinel blank blank blank", [observed(adopted={"h1:6379": None})], []),
    ("a host is left out", "sentinel blank blank blank", [observed(left_out=frozenset(["h9"]))], []),
])  # fmt: skip
def test_a_shard_is_refilled_only_without_any_copy(text, changes, expected, monkeypatch):
    steps = refill.refill_steps(*(world := World(monkeypatch, text, changes)).pair)
    assert [f"{step.action} {world.label(step.node)}" for step in steps] == expected
