"""Shared helpers for the tests of ``rescue redis``."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.cli import CliResult, Redkeep
from tests.live.servers import Binary, Server, available, running
from tests.rescue.redisfill import contents


def valkey() -> Binary:
    return next(b for b in available() if b.engine.flavor == "valkey")


def redis_7_0() -> Binary:
    binaries = [b for b in available() if str(b.engine).startswith("redis 7.0")]
    if not binaries:
        pytest.skip("no Redis 7.0 here")
    return binaries[0]


@contextmanager
def serve_result(work: Path, folder: Path) -> Iterator[Server]:
    """Runs a server in ``folder`` with the clean.rdb that ``rescue redis`` wrote to ``work``."""
    folder.mkdir()
    shutil.copy(work / "clean.rdb", folder / "dump.rdb")
    with running(valkey(), folder) as server:
        yield server


def read_result(work: Path, folder: Path, database: int = 0) -> dict[bytes, Any]:
    with serve_result(work, folder) as server:
        return contents(server, database)


def rescue(run: Redkeep, *arguments: object) -> CliResult:
    return run("rescue", "redis", *map(str, arguments), timeout=400)


def rescue_json(run: Redkeep, *arguments: object) -> Any:
    """Runs a rescue that must succeed, and returns its JSON output."""
    return rescue(run, *arguments, "--json").ok().json


def url(server: Server) -> str:
    return f"redis://127.0.0.1:{server.port}"
