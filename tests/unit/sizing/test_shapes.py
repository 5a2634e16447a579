"""``--keys`` and ``--value`` of ``redkeep size``."""

from __future__ import annotations

import pytest

from redkeep.errors import UsageError
from redkeep.sizing.measuring import sample_size
from redkeep.sizing.shapes import Shape, parse


@pytest.mark.parametrize(
    ("keys", "value", "shape"),
    [
        ("10M", "200B", Shape("string", 10_000_000, 1, 200)),
        ("1k", "1kb", Shape("string", 1000, 1, 1024)),
        ("5", "zset:10Mx16B", Shape("zset", 5, 10_000_000, 16)),
    ],
)
def test_keys_and_value_are_parsed(keys: str, value: str, shape: Shape) -> None:
    assert parse(keys, value) == shape


@pytest.mark.parametrize(
    "value", ["", "tree:3", "hash:10", "10x3B", "hash:x", "set:300x1B", "hash:0x3B", "200 apples"]
)
def test_invalid_value_is_refused(value: str) -> None:
    with pytest.raises(UsageError):
        parse("10M", value)


def test_generated_elements_are_unique_and_have_the_given_size() -> None:
    (*add_commands, expire_command) = parse("1", "set:2500x4B", expires=True).commands(b"k")
    elements = [word for command in add_commands for word in command[2:]]
    assert len(set(elements)) == len(elements) == 2500
    assert {len(e) for e in elements} == {4}
    assert expire_command[0] == "PEXPIREAT"


@pytest.mark.parametrize("total", [2, 3000, 530_000, 10_000_000])
def test_sample_has_the_same_hash_table_load_factor_as_all_keys(total: int) -> None:
    """Hash table sizes are powers of two, so the sample size is the total divided by a power of two."""
    sample = sample_size(total, 100)
    assert sample <= 8192
    halvings = round(total / sample).bit_length() - 1
    assert sample == round(total / 2**halvings) or sample == round(total / 2 ** (halvings + 1))
    assert halvings >= 1


def test_b_in_a_number_of_keys_means_billion() -> None:
    shape = parse("1B", "100B")
    assert (shape.keys, shape.size) == (10**9, 100)
