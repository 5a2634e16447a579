"""The data set has everything that each engine can write, and its reader notices every kind of change."""

from __future__ import annotations

from pathlib import Path

import pytest

from redkeep.model.engine.commands import command_categories
from tests.everykind import NOT_USED, command_table, differences, read, session, write
from tests.live.everykind.engines import BUILDS, REDIS_6_2, VALKEY, Build, server

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]


@pytest.mark.parametrize("build", BUILDS, ids=str)
def test_data_set_uses_every_write_command_and_encoding(build: Build, tmp_path: Path) -> None:
    with server(build, tmp_path) as servers:
        used, table, contents = write(servers), command_table(servers), read(servers)
    writes = {name for name, writes in table.items() if writes}
    assert writes - used - set(NOT_USED) <= {"cluster|flushslot"}  # ``write`` runs that in a Cluster
    if build != REDIS_6_2:  # it lists no subcommands
        assert set(table) == set(command_categories(build.binary.engine)), "update model/engine/commands.txt"
    for kind, at_least in {"string": 3, "set": 2, "zset": 2, "hash": 2}.items():
        assert sum(each == kind for each, _ in contents.encodings) >= at_least, contents.encodings
    stream = contents.keys[0, b"stream"]["value"]
    pending = {entry[0] for entry in stream["groups"][b"workers"]["pending"]}
    assert pending - {entry[0] for entry in stream["entries"]} == {b"1-1", b"4-1"}
    assert {database for database, _ in contents.keys} == {0, 3, 4, 6, 15}


def test_reader_notices_small_changes(tmp_path: Path) -> None:
    changes = (
        *("SETBIT large:string 80000000 1", "PEXPIREAT ttl:6 4102444800124", "PERSIST stream", "MOVE text 1"),
        *(
            "HPERSIST large:fields FIELDS 1 3",
            "XACK stream:trimmed g 1-1",
            "XGROUP DELCONSUMER stream workers idle",
        ),
        *("XCLAIM stream workers bob 0 3-1 RETRYCOUNT 7", "XGROUP SETID stream late 4-1 ENTRIESREAD 2"),
        *("XSETID stream:no-groups 99-9 MAXDELETEDID 3-1", "DEL stream:never-used", "FUNCTION DELETE loaded"),
    )
    with server(VALKEY, tmp_path) as servers, session(servers) as call:
        write(servers)
        before = read(servers)
        assert differences(before, read(servers)) == []
        for change in changes:
            call(*change.split())
        assert len(differences(before, read(servers))) == len(changes) + 1  # MOVE changes two databases
