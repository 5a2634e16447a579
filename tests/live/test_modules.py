"""A file with the data of a module, on a computer that has no modules."""

import pytest

from tests.cli import Redkeep

pytestmark = pytest.mark.live

MODULE_ID = bytes.fromhex("8145e25238df912c03")


@pytest.mark.parametrize(
    "entry",
    [b"\x07\x01k" + MODULE_ID + b"\x05\x02{}\x00", b"\xf7" + MODULE_ID + b"\x02\x02\x00"],
    ids=["key", "auxiliary"],
)
def test_a_snapshot_with_data_of_a_module_is_not_called_damaged(tmp_path, entry):
    (tmp_path / "dump.rdb").write_bytes(b"REDIS0009" + entry + b"\xff" + bytes(8))
    assert "damaged" not in Redkeep(tmp_path)("keys", "dump.rdb").error(1, "needs a module")[0]
