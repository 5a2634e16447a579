"""Which files have keys that a running server has not loaded. The server started at second 1,000."""

from types import SimpleNamespace as Stub

from tests.unit.gate.gateworld import table

from redkeep.model.datafiles.unloadedkeys import unloaded_files
from redkeep.model.engine.process import DataFile, DataFolder, ProcessFacts


def file(name, changed, keys, size=None, **fields):
    return DataFile(name, size or keys, changed, changed, keys=keys, **fields)


def base(number, changed, keys):
    return file(f"aof/appendonly.aof.{number}.base.rdb", changed, keys)


DUMP, AOF = file("dump.rdb", 900, 50), {"appendonly": "yes"}
LOADED = {"rdb_last_load_keys_loaded": "5", "keys": 5}


@table(("files", "given", "expected"), [
    ("it made an empty file", [DUMP, base(1, 1000, 0)], AOF, [True]),
    ("and has rewritten it", [DUMP, base(2, 1001, 9)], AOF | {"keys": 99}, [True]),
    ("AOF was turned on later", [DUMP, base(1, 1005, 0)], AOF, []),
    ("a replica", [DUMP, base(1, 1000, 0)], AOF | {"role": "replica"}, []),
    ("it still loads", [DUMP, base(1, 1000, 0)], AOF | {"loading": "1"}, []),
    ("an empty snapshot", [file("dump.rdb", 900, 0), base(1, 1000, 0)], AOF, []),
    ("its own snapshot", [file("dump.rdb", 1000, 50), base(1, 1000, 0)], AOF, []),
    ("an outdated file", [DUMP, base(2, 800, 5)], AOF | LOADED, [True]),
    ("the keys were deleted", [DUMP, base(2, 800, 5)], AOF | LOADED | {"rdb_changes_since_last_save": "45"}, []),
    ("they have expired", [file("dump.rdb", 900, 50, expiring=45), base(2, 800, 5)], AOF | LOADED, []),
    ("a newer base", [DUMP, base(2, 950, 5)], AOF | LOADED, []),
    ("a Cluster has moved them", [DUMP, base(2, 800, 5)], AOF | LOADED | {"cluster": True}, []),
    ("AOF is off, and nothing was loaded", [base(1, 900, 50)], {}, [True]),
    ("it was turned off after the start", [base(1, 900, 50)], {"keys": 5, "in_file": "yes"}, []),
    ("a newer snapshot", [DUMP, file("other.rdb", 950, 60)], {"keys": 50}, [True]),
    ("a copy of its own", [DUMP, file("other.rdb", 950, 50)], LOADED | {"keys": 50}, []),
    ("a neighbour's snapshot", [DUMP, file("other.rdb", 950, 60)], {"shared": True}, []),
    ("an older, much larger one", [file("dump.rdb", 900, 5), file("other.rdb", 800, 51)], LOADED, [False]),
    ("an older, larger one", [file("dump.rdb", 900, 5), file("other.rdb", 800, 50)], LOADED, []),
])  # fmt: skip
def test_files_that_were_not_loaded(files, given, expected):
    view = Stub(
        role=given.get("role", "primary"), keys=given.get("keys", 0), cluster=given.get("cluster"),
        info={"uptime_in_seconds": "1001", "rdb_last_load_keys_loaded": "0"} | given,
        config={"dbfilename": "dump.rdb", "appenddirname": "aof"} | given,
    )  # fmt: skip
    process = ProcessFacts(
        data_folder=DataFolder(tuple(files), 2000, given.get("shared", False)),
        settings={"appendonly": (given.get("in_file", "no"),)},
    )
    assert [found.is_certain for found in unloaded_files(view, process)] == expected
