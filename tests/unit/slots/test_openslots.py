"""Finding the owner and destination of a hash slot whose move was interrupted (an open slot)."""

from __future__ import annotations

from collections.abc import Mapping

from redkeep.model.slots import to_ranges
from redkeep.model.topology import Address, ClusterNode, ClusterView
from redkeep.planning.slots.openslots import SlotDecision, UndecidedSlot, decide_slots
from redkeep.planning.slots.reshard import unsettled_slots

SLOT = 7


def view(
    observer: str,
    owners: Mapping[str, tuple[int, bool]],
    *,
    migrating: str = "",
    importing: str = "",
    replicas: Mapping[str, str] | None = None,
) -> ClusterView:
    """Returns the view of node ``observer``. ``owners`` maps each node to its config epoch and whether it owns the slot."""
    nodes = [
        ClusterNode(
            id=f"id-{name}",
            address=Address("10.0.0.1", 7000),
            bus_port=17000,
            flags=frozenset({"myself", "master"} if name == observer else {"master"}),
            primary_id="",
            config_epoch=epoch,
            link_up=True,
            slots=to_ranges([SLOT]) if owns_slot else (),
            migrating={SLOT: f"id-{migrating}"} if name == observer and migrating else {},
            importing={SLOT: f"id-{importing}"} if name == observer and importing else {},
        )
        for name, (epoch, owns_slot) in owners.items()
    ]
    nodes += [
        ClusterNode(
            f"id-{name}", Address("10.0.0.2", 7000), 17000, frozenset({"slave"}), f"id-{primary}", 0, True, ()
        )
        for name, primary in (replicas or {}).items()
    ]
    return ClusterView(f"id-{observer}", True, 16384, 9, tuple(nodes))


def decision_of(**views: ClusterView) -> SlotDecision | UndecidedSlot:
    assert unsettled_slots(views) == (SLOT,)
    return decide_slots(views, frozenset({SLOT}))[SLOT]


A_OWNS = {"a": (1, True), "b": (2, False)}
B_OWNS = {"a": (1, False), "b": (3, True)}


def test_slot_that_is_open_on_both_sides_goes_to_the_target() -> None:
    decision = decision_of(a=view("a", A_OWNS, migrating="b"), b=view("b", A_OWNS, importing="a"))
    assert decision == SlotDecision("a", "b")


def test_slot_that_is_open_only_at_the_source_goes_to_the_target() -> None:
    assert decision_of(a=view("a", A_OWNS, migrating="b"), b=view("b", A_OWNS)) == SlotDecision("a", "b")


def test_slot_that_is_open_only_at_the_target_stays_at_the_source() -> None:
    assert decision_of(a=view("a", A_OWNS), b=view("b", A_OWNS, importing="a")) == SlotDecision("a", "a")


def test_higher_epoch_wins_between_two_owners() -> None:
    both_own = {"a": (1, True), "b": (3, True)}
    assert decision_of(a=view("a", A_OWNS, migrating="b"), b=view("b", both_own)) == SlotDecision("b", "b")


def test_slot_belongs_to_the_target_once_the_source_says_so() -> None:
    views = {"a": view("a", B_OWNS), "b": view("b", {"a": (1, True), "b": (2, False)}, importing="a")}
    assert decision_of(**views) == SlotDecision("b", "b")


def test_open_slot_goes_to_the_new_primary_after_a_failover_of_its_target() -> None:
    """The target was ``old``, which now replicates from ``b``."""
    demoted = {"old": "b"}
    decision = decision_of(
        a=view("a", A_OWNS, migrating="old", replicas=demoted), b=view("b", A_OWNS, replicas=demoted)
    )
    assert decision == SlotDecision("a", "b")


def test_open_slot_is_undecided_if_its_target_does_not_answer() -> None:
    three_nodes = {**A_OWNS, "c": (4, False)}
    decision = decision_of(a=view("a", three_nodes, migrating="c"), b=view("b", three_nodes))
    assert isinstance(decision, UndecidedSlot)
    assert "does not answer" in decision.reason


def test_open_slot_stays_at_the_source_if_its_target_left_the_cluster() -> None:
    assert decision_of(a=view("a", A_OWNS, migrating="gone"), b=view("b", A_OWNS)) == SlotDecision("a", "a")


def test_slot_without_an_owner_is_undecided() -> None:
    no_owner = {"a": (1, False), "b": (2, False)}
    decision = decision_of(a=view("a", no_owner), b=view("b", no_owner, importing="a"))
    assert decision == UndecidedSlot("no node owns it")
