"""The gate, a restore and rescue take the same holes and torn transactions out of an append-only file."""

import re

import pytest
from tests.bash import call

from redkeep.backup.chains import prepare_aof
from redkeep.keys.datafiles.aof import AofReader, KeyCounter
from redkeep.keys.datafiles.content import local_file


def command(*words):
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


MULTI, EXEC, SELECT = command(b"MULTI"), command(b"EXEC"), command(b"SELECT", b"0")
A, B, HALF = (command(b"SET", key, b"1") for key in (b"a", b"b", b"half"))
STAMP = b"#TS:1800000000\r\n"
START, WHOLE = STAMP + SELECT + A, MULTI + B + EXEC
LIKE_DAMAGE = command(b"SET", b"v", b"~|\xff\r\n" + MULTI + bytes(9000) + STAMP + B)

#: Each has what stays and what goes, in turn.
CASES = {
    "intact": [START + LIKE_DAMAGE + WHOLE],
    "hole": [START, bytes(10_000), B + WHOLE],
    "hole of one byte": [START, b"\0", B],
    "hole at the start": [b"", bytes(7), START],
    "two holes": [START, bytes(9), B, bytes(9), STAMP + A],
    "hole in a value": [START, command(b"SET", b"k", b"x" * 99)[:60] + bytes(200), B],
    "hole in a transaction": [START, MULTI + HALF + B[:9] + bytes(99), A],
    "no EXEC": [START + WHOLE, MULTI + HALF],
    "torn value": [START, MULTI + HALF + LIKE_DAMAGE[:30]],
    "writes after a restart": [START, MULTI + HALF, START + B],
    "transaction after a restart": [START, MULTI + HALF, START + WHOLE],
    "restart without timestamps": [SELECT + A, MULTI + HALF, SELECT + B],
    "transaction in two databases": [SELECT + A, MULTI + HALF + command(b"SELECT", b"1") + HALF],
    "first write of a process is torn": [START + STAMP, MULTI + SELECT + HALF],
}
GATE = 'for f; do gaps=$(find_gaps "$f" 0 1); echo "$gaps"; without_gaps "$f" "${gaps:-none 0 0}" >"$f.out"; done'


def mended(folder, *contents):
    """Returns what the gate makes of each, after comparing it with what a restore makes of it."""
    files = [folder / str(number) for number in range(len(contents))]
    for file, content in zip(files, contents, strict=True):
        file.write_bytes(content)
    _, gaps = call("gate", GATE, *files, folder=folder)
    assert "damaged" not in gaps
    for file in files:
        assert "damaged" not in [span.kind for span in prepare_aof(file, 2**40)]
        assert file.read_bytes() == file.with_suffix(".out").read_bytes()
    return [file.read_bytes() for file in files]


@pytest.mark.parametrize("parts", CASES.values(), ids=CASES)
def test_gate_and_restore(parts, tmp_path):
    assert mended(tmp_path, b"".join(parts)) == [b"".join(parts[::2])]


@pytest.mark.parametrize("parts", CASES.values(), ids=CASES)
def test_rescue(parts, tmp_path):
    (file := tmp_path / "aof").write_bytes(b"".join(parts))
    copied = []
    with local_file(file) as content:
        AofReader(KeyCounter(), copied.append).read(content, 0, "aof")
    assert b"".join(copied) == re.sub(rb"(?m)^#TS.*\n", b"", b"".join(parts[::2]))


def test_a_transaction_is_interrupted_at_each_byte(tmp_path):
    torn = [START + WHOLE[:size] for size in range(len(WHOLE))]
    assert set(mended(tmp_path, *torn)) == {START}
    assert set(mended(tmp_path, *(each + bytes(99) + A for each in torn))) == {START + A}
    assert mended(tmp_path, START + bytes(99) + HALF + EXEC + A) == [START + A]


@pytest.mark.parametrize("damage", [b"garbage\r\n", bytes(9) + B[5:]])
def test_other_damage_is_no_hole(damage, tmp_path):
    (file := tmp_path / "aof").write_bytes(content := START + damage + B)
    assert call("gate", "find_gaps aof 0 1", folder=tmp_path) == (0, f"damaged {len(START)} {len(content)}\n")
    assert prepare_aof(file, 2**40) == [("damaged", len(START), len(content), 1800000000)]


@pytest.mark.parametrize("value", [b"1", b"$5", b"a,b", bytes(6) + b"*3", bytes(99)])
def test_a_running_servers_hole_is_told_from_its_values(value, tmp_path):
    (tmp_path / "whole").write_bytes(whole := command(b"MSET", b"k", value, b"l", value) * 2)
    (tmp_path / "hole").write_bytes(whole + bytes(99) + B)
    _, lines = call("keep", "line_of_hole <whole; line_of_hole <hole", folder=tmp_path)
    assert int(lines) == whole.count(b"\n") + 1
