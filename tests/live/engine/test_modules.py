"""Modules in files and servers outside a deployment."""

import asyncio
from pathlib import Path

import pytest

from redkeep.keys.activity import write_commands
from redkeep.keys.primaries import primaries_at_url
from redkeep.model.typed.targets import Access
from tests.cli import Redkeep
from tests.live.servers import available, running
from tests.modules import SEARCH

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


@pytest.mark.hosts
@pytest.mark.skipif(not Path(SEARCH).exists(), reason="needs Debian's redis-redisearch")
def test_the_writes_of_a_module_count_as_writes(tmp_path):
    async def count(port):
        async with primaries_at_url(f"redis://127.0.0.1:{port}", Access()) as target:
            return sum(each["writes"] for each in (await write_commands(target)).values())

    with running(available()[-1], tmp_path / "server", f"loadmodule {SEARCH}\n") as server:
        for command in ("SET a 1", "FT.SUGADD words hello 1", "FT.SUGLEN words"):
            server.client().execute_command(*command.split())
        assert asyncio.run(count(server.port)) == 2
