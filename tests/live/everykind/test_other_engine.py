"""Between two engines, a path carries what both can store, and refuses the rest before it changes anything."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.cli import CliResult
from tests.everykind import Servers, differences, erase, read, session, write
from tests.live.everykind.engines import (
    DEBIAN,
    REDIS,
    REDIS_6_2,
    VALKEY,
    Build,
    deployment,
    primaries,
    server,
)
from tests.live.migrate.test_migrate import migrate
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(900)]

#: source, target, and what the refusal of the whole data set must name; empty if the target can store all of it
PAIRS = [
    (REDIS, VALKEY, "array is an array"),
    (VALKEY, REDIS, ""),
    (VALKEY, DEBIAN, "fields:some is a hash whose fields expire"),
    (DEBIAN, REDIS_6_2, "has no functions"),
]


@dataclass
class Pair:
    build: Build
    target: Site
    refusal: str

    def rounds(self, source: Servers) -> Iterator[bool]:
        """Writes the whole data set, and then the part that both engines have. Yields whether it must be refused."""
        erase(primaries(self.target))
        if self.refusal:
            write(source)
            yield True
            erase(source)
        write(source, also_on=primaries(self.target) if self.refusal else None)
        yield False

    def assert_refused(self, result: CliResult, keys: int = 0) -> None:
        result.error(4, self.refusal)
        assert len(read(primaries(self.target)).keys) == keys


@pytest.fixture(scope="module", params=PAIRS, ids=lambda pair: f"{pair[0]}-to-{pair[1]}")
def pair(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    source, target, refusal = request.param
    with deployment(target, tmp_path_factory.mktemp("target")) as site:
        yield Pair(source, site, refusal)


def test_rescue(pair: Pair, tmp_path: Path) -> None:
    with server(pair.build, tmp_path / "old") as old, session(old) as call:
        for refused in pair.rounds(old):
            call("SAVE")
            options = (
                "--into",
                "redkeep.yaml",
                "--with-functions",
                "--json",
                "--work",
                str(tmp_path / str(refused)),
            )
            command = ("rescue", "redis", str(tmp_path / "old/dump.rdb"), *options)
            if refused:
                pair.assert_refused(pair.target.run(*command))
                report = pair.target.run(*command, "--allow-loss").ok().json["into"]
                left_out = read(old).keys.keys() - read(primaries(pair.target)).keys.keys()
                assert all(f"{key.decode()} is a" in " ".join(report["not_storable"]) for _, key in left_out)
                assert all(b"array" in key or b"vectors" in key for _, key in left_out)
                erase(primaries(pair.target))
            else:
                pair.target.run(*command).ok()
                assert differences(read(old), read(primaries(pair.target))) == []


@pytest.mark.parametrize("pair", PAIRS[:2], indirect=True, ids=lambda pair: f"{pair[0]}-to-{pair[1]}")
def test_restore(pair: Pair, tmp_path: Path) -> None:
    with deployment(pair.build, tmp_path) as site, session(primaries(pair.target)) as call:
        for refused in pair.rounds(primaries(site)):
            call("SET", "stays", 1)
            backup = site.run("backup", "now", "--json").ok().json["id"]
            result = site.run("restore", backup, "--into", str(pair.target.run.file), "--yes", "--json")
            if refused:
                pair.assert_refused(result, keys=1)
            else:
                result.ok()
                assert differences(read(primaries(site)), read(primaries(pair.target))) == []
        # The undo file must be able to hold what only the target's engine has.
        write(primaries(pair.target))
        replaced = read(primaries(pair.target))
        options = ("--keys", "*", "--into", str(pair.target.run.file), "--yes", "--json")
        undo_file = site.run("restore", backup, *options).ok().json["kept"]
        work = ("--work", str(tmp_path / "work"))
        pair.target.run("rescue", "redis", undo_file, "--into", "redkeep.yaml", "--replace", *work).ok()
        after = read(primaries(pair.target))
        after.keys = {key: after.keys[key] for key in replaced.keys}
        assert differences(replaced, after) == []


def test_migrate(pair: Pair, tmp_path: Path) -> None:
    with server(pair.build, tmp_path, "repl-diskless-sync-delay 0\n") as old:
        address = f"127.0.0.1:{old.ports[0]}"
        for refused in pair.rounds(old):
            if refused:
                pair.assert_refused(pair.target.run("migrate", address, "--yes", "--json"))
                continue
            expected = read(old)
            for step in (address, "--cut-over", "--finish"):
                migrate(pair.target, step)
            assert differences(expected, read(primaries(pair.target))) == []
