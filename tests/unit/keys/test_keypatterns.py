"""Names as common libraries make them are folded into one pattern each, and different kinds of keys stay apart."""

from __future__ import annotations

import base64
import random
import string
import uuid
from collections.abc import Callable

import pytest

from redkeep.model.keys.tally import Tally

rng = random.Random(1)


def letters(count: int, alphabet: str = string.ascii_lowercase) -> str:
    return "".join(rng.choices(alphabet, k=count))


def patterns(names: list[bytes]) -> dict[str, int]:
    tally = Tally()
    tally.add(0, names, [100] * len(names), [-1] * len(names))
    return {pattern.pattern: pattern.keys for pattern in tally.result().patterns}


NAMES: dict[str, Callable[[], str | bytes]] = {
    "sess:*": lambda: b"sess:" + base64.urlsafe_b64encode(rng.randbytes(24)),
    "token:*": lambda: b"token:" + base64.b64encode(rng.randbytes(20)),
    "id:*": lambda: b"id:" + rng.randbytes(16).replace(b":", b"\0"),
    "spring:session:*": lambda: f"spring:session:{uuid.UUID(bytes=rng.randbytes(16))}",
    "limit:*:login": lambda: f"limit:10.{rng.randrange(256)}.{rng.randrange(256)}.1:login",
    "mail:*": lambda: f"mail:{letters(6)}@shop.example",
    "page:https://shop.example/*": lambda: f"page:https://shop.example/{letters(5)}/{letters(7)}?id=7",
    "sw:\\x01tags\\x01product-*": lambda: f"sw:\x01tags\x01product-{rng.randbytes(16).hex()}",
    "user_*_cart": lambda: f"user_{letters(6)}_cart",
    "tenant:*:order:*": lambda: f"tenant:shop{letters(1)}:order:{rng.randrange(10**6)}",
    "用户:*:购物车": lambda: f"用户:{rng.randrange(10**6)}:购物车",
    "*": lambda: rng.randbytes(16).hex(),
}


def test_each_kind_of_name_is_one_pattern() -> None:
    names = [make() for _ in range(1000) for make in NAMES.values()]
    found = patterns([name if isinstance(name, bytes) else name.encode() for name in names])
    assert found == dict.fromkeys(NAMES, 1000)


def test_a_large_key_among_random_tokens_keeps_its_name() -> None:
    tally, names = Tally(), [f"tags:{letters(12)}".encode() for _ in range(3000)]
    tally.add(0, [*names, b"tags:everything"], [*[100] * 3000, 2 << 20], [-1] * 3001)
    assert [(p.pattern, p.keys) for p in tally.result().patterns] == [
        ("tags:everything", 1),
        ("tags:*", 3000),
    ]


@pytest.mark.parametrize("prefix", ["", "cache:"])
def test_many_kinds_of_keys_stay_apart(prefix: str) -> None:
    kinds = [f"{prefix}{letters(6, 'ghijklmnop')}" for _ in range(40)]
    found = patterns([f"{kind}:{i}".encode() for kind in kinds for i in range(5)])
    assert found == {f"{kind}:*": 5 for kind in kinds}


def test_memory_does_not_grow_with_unrelated_names() -> None:
    tally, names = Tally(), [letters(24, "ghijklmn:").encode() for _ in range(40_000)]
    tally.add(0, names, [1] * len(names), [-1] * len(names))
    assert len(tally.rows) < 21_000
    result = tally.result()
    assert (sum(pattern.keys for pattern in result.patterns), len(result.patterns) <= 500) == (40_000, True)


def test_a_long_name_is_cut_between_characters() -> None:
    assert patterns([("很长" * 60).encode()]) == {"很长" * 33 + "*": 1}
