"""The helper compresses only the replies that gain from it."""

import random
import zlib

import pytest

from redkeep.rescue.disk.helper import packed

pytestmark = pytest.mark.quick

PICTURE, TEXT = random.Random(1).randbytes(1 << 20), b"INSERT INTO orders\n" * 50_000


@pytest.mark.parametrize("data", [b"", b"{}\n" + PICTURE], ids=["nothing", "picture"])
def test_what_does_not_shrink_is_stored(data):
    assert packed(data) == zlib.compress(data, 0)


@pytest.mark.parametrize("data", [TEXT, PICTURE + TEXT, TEXT + PICTURE], ids=["alone", "last", "first"])
def test_text_is_compressed(data):
    assert len(packed(data)) < len(data) - 0.9 * len(TEXT)
    assert zlib.decompress(packed(data)) == data
