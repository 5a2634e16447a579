"""Keys that were on a disk before their hash slots moved are on a disk afterwards."""

from pathlib import Path

import pytest

from tests.live.servers import available
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]


def test_the_receiving_shard_saves_the_moved_keys(tmp_path):
    site = Site(tmp_path, "cluster", 6, engine=available()[-1])
    site.write("persistence: rdb\n")
    try:
        site.apply()
        client = site.client()
        client.set("moved", "an old value")
        source = client.get_node_from_key("moved").port
        target = next(port for port, role in site.roles().items() if role == "master" and port != source)
        moved = site.run(
            "reshard", "--from", f"local:{source}", "--to", f"local:{target}", "--slots", "5461", "--yes"
        )
        assert "warning" not in moved.ok().stderr
        replica = site.admin(target).info()["slave0"]["port"]
        for port in (target, replica):
            folder = site.admin(port).config_get("dir")["dir"]
            assert b"an old value" in Path(folder, "dump.rdb").read_bytes()
    finally:
        site.destroy()
