"""``rescue redis`` brings the data set back exactly, from an RDB file and from an append-only file."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from tests.cli import Redkeep
from tests.everykind import differences, read, session, write
from tests.live.everykind.engines import BUILDS, Build, server

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]


@pytest.mark.quick("valkey-9.1-*")
@pytest.mark.parametrize("kind", ["rdb", "aof"])
@pytest.mark.parametrize("build", BUILDS, ids=str)
def test_files_of_a_dead_server(build: Build, kind: str, tmp_path: Path) -> None:
    logged = kind == "aof"
    with server(build, tmp_path / "old", "appendonly yes\n" if logged else "") as old, session(old) as call:
        write(old)
        expected = read(old)
        if not logged:
            call("SAVE")
    time.sleep(
        0.3
    )  # the short expiry times of the data set, which later commands have removed, are in the past
    with server(build, tmp_path / "new") as new:
        into = ("--into", f"redis://127.0.0.1:{new.ports[0]}", "--with-functions", "--json")
        report = Redkeep(tmp_path)("rescue", "redis", "old", *into).ok().json
        assert report["contents"]["keys"] == len(expected.keys)
        ignore = build.not_logged if logged else ()
        assert differences(expected, read(new), logged=logged, ignore=ignore) == []
