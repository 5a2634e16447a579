"""The backup script's own gzip: the program gzip reads what it writes, and the other way round."""

import gzip
import hashlib
import os
import subprocess
import sys

import pytest

from redkeep.backup import packing

DATA = {
    "empty": b"",
    "random": os.urandom(3_000_000),
    "hexadecimal": os.urandom(1_500_000).hex().encode(),
    "repeated": b"".join(b"user:%d:name" % i for i in range(200_000)),
}
DATA["mixed"] = b"".join(DATA.values()) + bytes(5 << 20)


def run(action, data, tmp_path):
    command = [sys.executable, "-IS", packing.__file__, action, tmp_path / "sum"]
    return subprocess.run(command, input=data, capture_output=True, check=False)


@pytest.mark.parametrize("kind", DATA)
def test_both_directions(kind, tmp_path):
    data, digest = DATA[kind], hashlib.sha256(DATA[kind]).hexdigest()
    packed, usual = run("pack", data, tmp_path).stdout, gzip.compress(data, 1)
    assert (tmp_path / "sum").read_text().strip() == digest
    assert subprocess.run(["gzip", "-dc"], input=packed, capture_output=True, check=True).stdout == data
    assert len(packed) <= 1.2 * len(usual)
    for stored in (packed, usual):
        (tmp_path / "sum").unlink()
        result = run("unpack", stored, tmp_path)
        assert (result.returncode, result.stdout == data) == (0, True)
        assert (tmp_path / "sum").read_text().strip() == digest
        assert run("unpack", stored[:-3], tmp_path).returncode == 1
