"""Rules for the makers' modules, which the tests' own module cannot show."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from redkeep.errors import RefusedError, ReplyError
from redkeep.model.datafiles.damagedcommand import judged_failure
from redkeep.model.modules.installed import READS, WRITES, LoadedModule, Module
from redkeep.model.modules.makersdata import modules_line, unmatched
from redkeep.model.slots import key_slot
from redkeep.planning.migrate.latewrites import counters_of
from redkeep.run.slots.moduledata import require_no_rules
from redkeep.wire.modulecommands import module_commands, writes_among
from redkeep.wire.moduledata import search_indexes


class Answers(dict):
    """A client with one reply for each command."""

    async def call(self, name, *_):
        return self[name]

    async def pipeline(self, commands):
        return [self[name] for name, *_ in commands]


async def test_a_time_series_with_a_rule_does_not_move():
    client = Answers({"SCAN": [b"0", [b"cpu"]], "TS.INFO": [b"rules", [[b"{cpu}hour", 10, b"AVG", 0]]]})
    node = SimpleNamespace(name="a:6379", client=client)
    await require_no_rules(node, ["timeseries"], [0])
    with pytest.raises(RefusedError, match="cpu"):
        await require_no_rules(node, ["timeseries"], [key_slot(b"cpu")])


async def test_indexes_are_found_without_a_list_of_modules_and_a_refusal_is_not_none():
    assert await search_indexes(Answers({"FT._LIST": [b"books"]}), None) == ["books"]
    with pytest.raises(ReplyError):
        await search_indexes(
            Answers({"FT._LIST": ReplyError("NOPERM"), "COMMAND": [[b"ft.create"]]}), ["search"]
        )


def test_the_line_has_the_makers_names_and_other_files():
    loaded = [LoadedModule("ReJSON", 1, "./rejson.so"), LoadedModule("x", 1, "/opt/x.so", ("A", "1,2"))]
    assert modules_line(loaded, ["bloom"]) == 'modules: [bloom, json, "/opt/x.so A 1,2"]'


def test_the_bloom_module_of_another_maker_does_not_count():
    assert unmatched([LoadedModule("bf", 10000)], [LoadedModule("bf", 80800)], same_flavor=False) == ["bf"]


def test_writes_of_modules_count_as_late_writes():
    assert counters_of({}, {"json.set": 1, "bf.madd": 2, "json.get": 4, "ft._list": 8})["calls"] == 3


@pytest.mark.parametrize(
    ("name", "damaged"),
    [
        ("BF.AXD", True),
        ("BF_ADD", True),
        ("BF.ADD", False),
        ("CF.ADD", False),
        ("BF.INSERT", False),
        ("PUT", False),
    ],
)
def test_only_a_near_miss_of_a_known_command_is_damage(name, damaged):
    line = f"1:M 01 Jan 2026 10:00:00.000 # Unknown command '{name}' reading the append only file x.aof"
    failure = judged_failure([line], [Module("bloom", "bf", commands={"bf.add": "w", "put": "w"})])
    assert (failure.damaged, failure.lacks_module) == (damaged, not damaged)


@pytest.mark.parametrize(
    ("name", "writes"), [("ft.aliasadd", True), ("ft.dictdel", True), ("ft.dictdump", False)]
)
async def test_commands_of_search_write_although_they_are_flagged_read_only(name, writes):
    entry = [name.encode(), -2, [b"readonly", b"module"], 0, 0, 0, [], [], [], []]
    client = Mock(
        all=AsyncMock(side_effect=[[[name.encode()]], [[entry]]]), pipeline=AsyncMock(return_value=[[entry]])
    )
    (traits,) = await module_commands(client, ["search"])
    assert (WRITES in traits[name], READS in traits[name]) == (writes, not writes)
    assert await writes_among(client, [name]) == [name] * writes
