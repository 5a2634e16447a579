"""Planning which hash slots move to which shard."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from redkeep.model.slots import SLOTS, even_shares, in_ranges, parse_ranges, ranges_text, to_ranges
from redkeep.planning.slots.reshard import (
    Shard,
    SlotMove,
    drain_shard,
    emptied_shards,
    rebalance,
    remaining_moves,
    slots_by_target,
    take_slots,
)


def even_shards(count: int, *, keys: int = 0, empty: int = 0) -> list[Shard]:
    names = "abcdefghijklmnopqrstuvwxyz"
    with_slots = [
        Shard(n, (share,), keys, keys * 100) for n, share in zip(names, even_shares(count), strict=False)
    ]
    return with_slots + [Shard(names[count + i], ()) for i in range(empty)]


def after_moves(shards: list[Shard], moves: tuple[SlotMove, ...]) -> list[Shard]:
    """Returns the shards after the moves, assuming the average number of keys per slot."""
    owned = {s.name: set(in_ranges(s.slots)) for s in shards}
    for move in moves:
        slots = set(in_ranges(move.slots))
        assert slots
        assert slots <= owned[move.source]
        owned[move.source] -= slots
        owned[move.target] |= slots
    total = sum(s.keys for s in shards)
    return [
        Shard(
            s.name, to_ranges(owned[s.name]), len(owned[s.name]) * total // SLOTS, len(owned[s.name]) * total
        )
        for s in shards
    ]


def slot_counts(shards: list[Shard]) -> list[int]:
    return [s.count for s in shards]


def test_a_new_shard_gets_its_share_from_all_others_in_one_range_each() -> None:
    shards = even_shards(3, empty=1)
    moves = rebalance(shards)
    assert slot_counts(after_moves(shards, moves)) == [4096] * 4
    assert all(len(m.slots) == 1 and m.target == "d" for m in moves)


@settings(max_examples=10)
@given(st.integers(1, 12), st.integers(0, 4), st.data())
def test_slots_follow_the_weights_and_a_second_rebalance_moves_nothing(
    count: int, empty: int, data: st.DataObject
) -> None:
    shards = even_shards(count, empty=empty)
    weights = {s.name: data.draw(st.sampled_from([0.5, 1.0, 2.0])) for s in shards}
    result = after_moves(shards, rebalance(shards, weights=weights))
    total = sum(weights.values())
    assert sum(slot_counts(result)) == SLOTS
    for shard in result:
        assert abs(shard.count - SLOTS * weights[shard.name] / total) < 1
    assert rebalance(result, weights=weights) == ()


@settings(max_examples=10)
@given(st.integers(2, 8), st.integers(0, 3))
def test_rebalance_by_keys_is_even_within_three_percent(count: int, empty: int) -> None:
    shards = even_shards(count, keys=100_000, empty=empty)
    result = after_moves(shards, rebalance(shards, by="keys"))
    assert max(s.keys for s in result) <= 1.03 * count * 100_000 / (count + empty)
    assert rebalance(result, by="keys") == ()


def test_key_counts_of_single_slots_are_used_if_known() -> None:
    sizes = dict.fromkeys(range(5000, 5461), 10.0)
    shards = [Shard("a", to_ranges(range(5461)), 4610, 4610, sizes), *even_shards(3)[1:]]
    moved = in_ranges(r for m in rebalance(shards, by="keys") for r in m.slots)
    assert set(moved) <= set(sizes)
    assert 2 * 461 / 3 - 2 <= len(moved) <= 2 * 461 / 3 + 2


def test_without_keys_slots_are_spread_evenly() -> None:
    assert rebalance(even_shards(2, empty=1), by="memory") == rebalance(even_shards(2, empty=1))


@settings(max_examples=10)
@given(st.integers(2, 10), st.integers(0, 9))
def test_emptied_shard_gives_its_slots_to_the_others(count: int, which: int) -> None:
    shards = even_shards(count)
    name = shards[which % count].name
    moves = drain_shard(shards, name)
    assert {m.source for m in moves} == {name}
    result = after_moves(shards, moves)
    rest = [s.count for s in result if s.name != name]
    assert sum(rest) == SLOTS
    assert max(rest) - min(rest) <= 2


def test_weight_0_empties_a_shard() -> None:
    for by in ("slots", "keys", "memory"):
        shards = even_shards(3, keys=90)
        assert slot_counts(after_moves(shards, rebalance(shards, by=by, weights={"b": 0})))[1] == 0


@settings(max_examples=10)
@given(st.integers(1, 9000))
def test_slots_are_taken_from_the_sources_in_proportion(count: int) -> None:
    shards = even_shards(3, empty=1)
    result = after_moves(shards, take_slots(shards, ["a", "b"], "d", count))
    assert result[3].count == count
    assert result[2].count == shards[2].count
    assert abs(result[0].count - result[1].count) <= 2


def test_shards_that_lose_all_slots_are_listed() -> None:
    shards = even_shards(3, empty=1)
    assert emptied_shards(shards, drain_shard(shards, "b")) == ("b",)
    assert emptied_shards(shards, rebalance(shards)) == ()
    assert emptied_shards(shards, take_slots(shards, ["a", "c"], "d", shards[0].count + shards[2].count)) == (
        "a",
        "c",
    )
    assert emptied_shards(shards, ()) == (), "a shard that had no slots does not count as emptied"


def test_impossible_moves_are_refused() -> None:
    with pytest.raises(ValueError, match=r"same shard \(primary: a"):
        take_slots(even_shards(3), ["a"], "a", 1)
    with pytest.raises(ValueError, match="only 5461 slots"):
        take_slots(even_shards(3, empty=1), ["a", "d"], "d", 5462)


@settings(max_examples=10)
@given(st.integers(1, 6), st.integers(1, 3), st.integers(0, 100))
def test_resumed_reshard_ends_like_an_uninterrupted_one(count: int, empty: int, percent_done: int) -> None:
    shards = even_shards(count, empty=empty)
    moves = rebalance(shards)
    goal = {name: in_ranges(ranges) for name, ranges in slots_by_target(moves).items()}
    moves_done = tuple(
        SlotMove(m.source, m.target, to_ranges(in_ranges(m.slots)[: m.count * percent_done // 100]))
        for m in moves
        if m.count * percent_done // 100
    )
    interrupted = after_moves(shards, moves_done)
    result = after_moves(interrupted, remaining_moves(interrupted, goal))
    assert slot_counts(result) == slot_counts(after_moves(shards, moves))
    assert remaining_moves(result, goal) == ()


@settings(max_examples=10)
@given(st.sets(st.integers(0, SLOTS - 1), min_size=1))
def test_slot_ranges_survive_formatting_and_parsing(slots: set[int]) -> None:
    assert in_ranges(parse_ranges(ranges_text(slots))) == sorted(slots)


@pytest.mark.parametrize("text", ["x", "5-3", "16384", "0-99999999999", "-1"])
def test_invalid_ranges_are_refused(text: str) -> None:
    with pytest.raises(ValueError):  # noqa: PT011  the message comes from int() or from parse_ranges
        parse_ranges(text)
