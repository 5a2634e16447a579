"""Which server counts as a shard's primary, which entries are forgotten, and which replica leads the change to a Cluster."""

from dataclasses import replace

from tests.unit.copies.test_data_evidence import planned
from tests.unit.gate.gateworld import table
from tests.unit.world import World, view

from redkeep.model.slots import SlotRange
from redkeep.planning.cluster import cluster_steps, cluster_views, entries_for, primaries_by_shard
from redkeep.planning.growth.tocluster import _role_steps

ROW = ("text", "changes", "expected")


def lines(change):
    """Changes CLUSTER NODES of all servers. ``change`` gets the world and the lines."""

    def apply(world):
        for i in range(6):
            if own := world.observed.views.get(world.names[i]):
                world.set_view(i, cluster=replace(own.cluster, nodes=tuple(change(world, own.cluster.nodes))))

    return apply


def line_of(i, **fields):
    def change(world, nodes):
        (line,) = entries_for(world.node(i), world.observed.views[world.names[2]].cluster)
        return (replace(n, **fields) if n.id == line.id else n for n in nodes)

    return lines(change)


def extra(i, *flags, slots=()):
    """Another ID at the address of this server, or at none."""

    def change(world, nodes):
        address = nodes[0].address._replace(host="", port=0) if i is None else world.node(i).announced
        return (*nodes, replace(nodes[0], id="f" * 40, address=address, flags=frozenset(flags), slots=slots))

    return lines(change)


SWAPPED = [
    line_of(0, slots=()),
    line_of(1, flags=frozenset({"master"}), primary_id="", slots=(SlotRange(0, 5460),)),
]


@table(ROW, [
    ("as planned", "cluster primary linked", [], 0),
    ("the promoted replica", "cluster primary primary", SWAPPED, 1),
    ("that one is down", "cluster primary down", SWAPPED, 1),
    ("no owner", "cluster primary down", SWAPPED[:1], 0),
])  # fmt: skip
def test_the_owner_of_the_slots_is_the_primary(text, changes, expected, monkeypatch):
    world = World(monkeypatch, text, changes)
    assert world.label(primaries_by_shard(world.desired, cluster_views(*world.pair))[0]) == expected


UP = "cluster primary linked"


@table(ROW, [
    ("a stopped primary keeps its slots and its role", "cluster down replica", [], ""),
    ("a stopped replica keeps its role", "cluster primary down", [], ""),
    ("an empty former primary", "cluster primary primary", SWAPPED, "replicate 0 1"),
    ("slots without an owner", UP, SWAPPED[:1], "assign-slots 0"),
    ("its primary is down, and might own them", "cluster down replica", SWAPPED[:1], ""),
    ("an old ID", UP, [extra(1)], "forget"),
    ("an old ID with slots", UP, [extra(1, slots=(SlotRange(0, 0),))], ""),
    ("a handshake", UP, [extra(1, "handshake")], ""),
    ("an ID without an address", UP, [extra(None, "noaddr")], "forget"),
    ("that might be a stopped server", "cluster primary down", [extra(None, "noaddr")], ""),
])  # fmt: skip
def test_roles_and_slots_change_only_if_no_server_can_have_them(text, changes, expected, monkeypatch):
    assert planned(World(monkeypatch, text, changes), cluster_steps) == expected


def converted(deputy, other, restarts=True):
    first = f"enable-cluster {deputy} 0; " * restarts
    return f"{first}take-slots {deputy} 0; enable-cluster 0 {deputy}; take-role-back 0 {deputy}; enable-cluster {other} 0"


@table(("words", "done", "changes", "expected"), [
    ("the first replica", "linked linked", None, [], converted(1, 2)),
    ("one with a link", "replica linked", None, [], converted(2, 1)),
    ("one in Cluster mode", "linked linked", 2, [], converted(2, 1, restarts=False)),
    ("it follows another", "linked linked,follows=1", 2, [], converted(2, 1)),
    ("it has skipped a write", "linked linked", 2, [view(2, info={"unexpected_error_replies": "1"})], converted(2, 1)),
])  # fmt: skip
def test_the_deputy_has_every_write_before_it_takes_the_slots(words, done, changes, expected, monkeypatch):
    world = World(monkeypatch, f"standalone primary {words}", changes)
    nodes = (n if world.label(n) == done else replace(n, plain_files=n.files) for n in world.desired.nodes)
    world.desired = replace(world.desired, nodes=tuple(nodes))
    assert planned(world, lambda desired, seen: _role_steps(desired, seen, desired.servers)) == expected
