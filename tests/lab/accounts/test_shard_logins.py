"""Each shard's replicas log in as a user of their own. Hash slots must still move between the shards."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import Site

pytestmark = [pytest.mark.lab, pytest.mark.live]

#: Its atomic migration logs in to the other shard.
FILE = "mode: cluster\nreplicas: 1\nengine: {flavor: valkey, source: bundled, version: '9.1'}\naccept_risk: true\nshards: "


def test_shards_join_and_leave(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab(["a11", "a12", "a13"]), tmp_path)
    site.write(FILE + "3")
    site.apply()
    keys = [f"key:{number}" for number in range(100)]
    with site.lab.inside("a11"):
        client = site.client()
        for key in keys:
            client.set(key, key)
    for shards in (4, 3):
        site.write(FILE + str(shards))
        assert "key by key" not in site.run("apply", "--yes", "--applications-ready").ok().stderr
        assert site.status()["state"] == "ok"
        replies = (site.run("cli", n["name"], "CONFIG", "GET", "masteruser").ok() for n in site.primaries())
        assert {reply.stdout.split()[-1] for reply in replies} == {
            f"replication/{n + 1}" for n in range(shards)
        }
        with site.lab.inside("a11"):
            client = site.client()
            assert [client.get(key) for key in keys] == keys
