"""A key is overwritten only while it has the value that was saved."""

from contextlib import AsyncExitStack

import pytest

from redkeep.keys.copying import copy_keys, save_keys
from redkeep.keys.primaries import primaries_at_url
from redkeep.keys.savedvalues import SavedValues, key_hash
from redkeep.model.typed.targets import Access
from tests.live.everykind.engines import REDIS_6_2, VALKEY
from tests.live.servers import running

pytestmark = pytest.mark.live
KEYS = [b"text", b"expiring", b"hash", b"large", b"stream"]


def fill(client, prefix, value):
    client.set(prefix + b"text", value)
    client.set(prefix + b"expiring", value, ex=1000)
    client.hset(prefix + b"hash", mapping=dict.fromkeys(range(600), value))
    client.rpush(prefix + b"large", *[value * 100] * 3000)
    client.xadd(prefix + b"stream", {"a": value}, id="1-1")


@pytest.mark.parametrize("build", [pytest.param(VALKEY, marks=pytest.mark.quick), REDIS_6_2], ids=str)
async def test_a_write_after_the_saving_stays(build, tmp_path):
    async with AsyncExitStack() as stack:
        servers = [stack.enter_context(running(build.binary, tmp_path / name)) for name in "abc"]
        urls = [f"redis://127.0.0.1:{server.port}" for server in servers]
        backup, live, file = [
            await stack.enter_async_context(primaries_at_url(url, Access())) for url in urls
        ]
        client = servers[1].client()
        for prefix in (b"", b"busy:"):
            fill(servers[0].client(), prefix, "old")
            fill(client, prefix, "new")
        keys, saved = [*KEYS, *(b"busy:" + key for key in KEYS)], SavedValues()
        assert await save_keys(live, file, live.nodes[0], keys, saved) == 10
        client.append("busy:text", "er")
        client.persist("busy:expiring")
        client.hset("busy:hash", 1, "newer")
        client.rpush("busy:large", "newer")
        client.xadd("busy:stream", {"a": "newer"})
        result = await copy_keys(backup, live, backup.nodes[0], keys, replace=True, saved=saved)
        assert (result.replaced, result.kept) == (5, 5)
        assert saved.overwritten == {key_hash(0, key) for key in KEYS}
        assert (client.strlen("busy:text"), client.llen("busy:large"), client.dbsize()) == (5, 3001, 10)
        assert client.get("text") == servers[0].client().get("text")
