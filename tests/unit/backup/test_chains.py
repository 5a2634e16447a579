"""Point-in-time restore: which chains (an AOF base and its later writes) are used, and where they are cut."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from pathlib import Path

from redkeep.backup.chains import backup_at, parse_chains, prepare_aof
from redkeep.errors import UsageError


def stored_chain(name: str, id_: str, since: int, *pieces: str, slots: str = "all", **extra: object) -> str:
    identity = {"name": name, "chain": id_}
    receipt = {"slots": slots, "since": since, "bytes": 9, "sha256": "00", "installation": "a"}
    lines = [json.dumps(identity | receipt), f"{name}/{id_}/base.rdb.gz"]
    lines += [json.dumps(identity | {key: value}) for key, value in extra.items()]
    return "\n".join([*lines, *(f"{name}/{id_}/{piece}.aof.gz" for piece in pieces)]) + "\n"


def chains_used(text: str, second: int) -> list[str]:
    """Returns the IDs of the chains that restore ``second``. If none do, returns the times that the error suggests."""
    try:
        return [part.chain.id for part in backup_at(parse_chains(text), second).snapshots if part.chain]
    except UsageError as error:
        suggested = [word for word in error.next.split() if word[:2] == "19"]
        return [f"{datetime.fromisoformat(word).astimezone(UTC):%H:%M:%S}" for word in suggested]


def test_writes_after_a_gap_are_ignored() -> None:
    text = stored_chain("a-1", "20261224-100000", 100, "0-50-160", "50-70-220", "80-90-340", "90-90-400")
    assert chains_used(text, 220) == ["20261224-100000"]
    assert chains_used(text, 221) == ["00:03:40"]
    assert chains_used(text, 99) == ["00:01:40"]


def test_chain_whose_base_was_deleted_is_ignored() -> None:
    text = stored_chain("a-1", "20261224-100000", 100, "0-50-160")
    assert chains_used(text, 150)
    assert not chains_used(text.replace("a-1/20261224-100000/base.rdb.gz", ""), 150)


def test_truncated_duplicate_piece_is_ignored() -> None:
    assert chains_used(stored_chain("a-1", "20261224-100000", 100, "0-50-160", "0-70-220", "70-70-280"), 280)


def test_verified_chain_covers_the_time_until_the_next_base() -> None:
    first = stored_chain("a-1", "20261224-100000", 100, "0-50-160")
    second = stored_chain("a-1", "20261224-110000", 200, "0-0-260")
    assert chains_used(first + second, 180) == ["00:02:40", "00:03:20"]
    first = stored_chain("a-1", "20261224-100000", 100, "0-50-160", proved=199)
    assert chains_used(first + second, 180) == ["20261224-100000"]
    assert chains_used(first + second, 200) == ["20261224-110000"]


def test_chain_is_not_used_for_times_after_its_clock_was_set_back() -> None:
    first = stored_chain("a-1", "20261224-100000", 100, "0-50-800", limit=200)
    second = stored_chain("a-1", "20261224-110000", 800, "0-0-900")
    assert chains_used(first + second, 200) == ["20261224-100000"]
    assert chains_used(first + second, 800) == ["20261224-110000"]
    assert chains_used(first + second, 201) == ["00:03:20", "00:13:20"]


def test_restore_needs_a_chain_for_every_slot() -> None:
    left = stored_chain("a-1", "20261224-100000", 100, "0-50-300", slots="0-8000")
    right = stored_chain("b-1", "20261224-100001", 150, "0-50-200", slots="8001-16383")
    assert len(chains_used(left + right, 200)) == 2
    assert chains_used(left + right, 250) == ["00:03:20"]
    assert chains_used(left, 200) == []


def test_commands_are_cut_at_a_second_and_not_in_a_value(tmp_path: Path) -> None:
    file = tmp_path / "commands.aof"
    command = b"*2\r\n$3\r\nGET\r\n$10\r\n\r\n#TS:99\r\n\r\n"
    content = b"#TS:5\r\n" + command + b"#TS:6\r\n" + command
    for second, length in {4: 0, 5: 7 + len(command), 6: len(content), 7: len(content)}.items():
        file.write_bytes(content + b"*2\r\n$3\r\nGET\r\n$10\r\nhal")
        prepare_aof(file, second)
        assert file.read_bytes() == content[:length]


def test_a_chain_that_forked_later_does_not_change_a_stored_second() -> None:
    first = stored_chain("a-1", "20261224-100000", 100, "0-50-200")
    for name, fields in (
        ("a-1", {"live": 250}),
        ("b-1", {"live": 250}),
        ("a-1", {}),
        ("b-1", {"live": 90, "rejoined": 250}),
    ):
        both = first + stored_chain(name, "20261224-110000", 100, "0-90-300", **fields)
        assert chains_used(both, 200) == ["20261224-100000"]
        assert chains_used(both, 220) == chains_used(both, 260) == ["20261224-110000"]


def test_seconds_whose_writes_were_lost_are_not_restored() -> None:
    first = stored_chain("a-1", "20261224-100000", 100, "0-50-200")
    recorded = first + stored_chain("a-1", "20261224-110000", 100, "0-90-300", live=250, lost=[[220, 249]])
    assert chains_used(recorded, 230) == ["00:03:39", "00:04:10"]
    released = first + stored_chain("a-1", "20261224-110000", 100, "0-20-300")
    assert chains_used(released, 230) == ["00:03:20", "00:05:00"]
