"""Finding the owner and destination of a hash slot whose move was interrupted."""

from __future__ import annotations

from collections.abc import Mapping

from redkeep.model.slots import to_ranges
from redkeep.model.topology import Address, ClusterNode, ClusterView
from redkeep.planning.openslots import SlotDecision, UndecidedSlot, decide_slots
from redkeep.planning.reshard import unsettled_slots

SLOT = 7


def view(
    me: str,
    owners: Mapping[str, tuple[int, bool]],
    *,
    migrating: str = "",
    importing: str = "",
    replicas: Mapping[str, str] | None = None,
) -> ClusterView:
    """``owners``: node -> config epoch, and whether this view says that it has the slot."""
    nodes = [
        ClusterNode(
            id=f"id-{name}",
            address=Address("10.0.0.1", 7000),
            bus_port=17000,
            flags=frozenset({"myself", "master"} if name == me else {"master"}),
            primary_id="",
            config_epoch=epoch,
            link_up=True,
            slots=to_ranges([SLOT]) if has else (),
            migrating={SLOT: f"id-{migrating}"} if name == me and migrating else {},
            importing={SLOT: f"id-{importing}"} if name == me and importing else {},
        )
        for name, (epoch, has) in owners.items()
    ]
    nodes += [
        ClusterNode(
            f"id-{name}", Address("10.0.0.2", 7000), 17000, frozenset({"slave"}), f"id-{primary}", 0, True, ()
        )
        for name, primary in (replicas or {}).items()
    ]
    return ClusterView(f"id-{me}", True, 16384, 9, tuple(nodes))


def verdict_of(**views: ClusterView) -> SlotDecision | UndecidedSlot:
    assert unsettled_slots(views) == (SLOT,)
    return decide_slots(views, frozenset({SLOT}))[SLOT]


A_HAS = {"a": (1, True), "b": (2, False)}
B_HAS = {"a": (1, False), "b": (3, True)}


def test_a_move_that_both_sides_know_goes_on() -> None:
    found = verdict_of(a=view("a", A_HAS, migrating="b"), b=view("b", A_HAS, importing="a"))
    assert found == SlotDecision("a", "b")


def test_slot_that_is_open_at_the_source_only_moves_on() -> None:
    assert verdict_of(a=view("a", A_HAS, migrating="b"), b=view("b", A_HAS)) == SlotDecision("a", "b")


def test_slot_that_is_open_at_the_target_only_stays() -> None:
    assert verdict_of(a=view("a", A_HAS), b=view("b", A_HAS, importing="a")) == SlotDecision("a", "a")


def test_of_two_owners_the_higher_epoch_wins() -> None:
    both = {"a": (1, True), "b": (3, True)}
    assert verdict_of(a=view("a", A_HAS, migrating="b"), b=view("b", both)) == SlotDecision("b", "b")


def test_new_owner_that_does_not_know_it_yet() -> None:
    seen = {"a": view("a", B_HAS), "b": view("b", {"a": (1, True), "b": (2, False)}, importing="a")}
    assert verdict_of(**seen) == SlotDecision("b", "b")


def test_open_slot_whose_target_failed_over() -> None:
    """The target was ``old``, which now replicates from ``b``."""
    after = {"old": "b"}
    found = verdict_of(
        a=view("a", A_HAS, migrating="old", replicas=after), b=view("b", A_HAS, replicas=after)
    )
    assert found == SlotDecision("a", "b")


def test_open_slot_whose_target_does_not_answer() -> None:
    three = {**A_HAS, "c": (4, False)}
    found = verdict_of(a=view("a", three, migrating="c"), b=view("b", three))
    assert isinstance(found, UndecidedSlot)
    assert "does not answer" in found.reason


def test_open_slot_whose_target_is_gone() -> None:
    assert verdict_of(a=view("a", A_HAS, migrating="gone"), b=view("b", A_HAS)) == SlotDecision("a", "a")


def test_slot_without_an_owner() -> None:
    none = {"a": (1, False), "b": (2, False)}
    found = verdict_of(a=view("a", none), b=view("b", none, importing="a"))
    assert found == UndecidedSlot("no node owns it")
