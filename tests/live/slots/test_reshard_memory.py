"""A reshard with a large value, or into a full target, names the memory that is lacking and can be finished."""

from __future__ import annotations

import os

import pytest

from tests.live.slots.resharding import ENGINES, deployed_cluster, key_in_slot

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

MIB = 2**20
#: The highest slot of the first shard, which moves first.
SLOT = 5460


@pytest.fixture(params=ENGINES, scope="module")
def deployed(request, tmp_path_factory):
    with deployed_cluster(tmp_path_factory.mktemp("memory"), request.param, keys=300) as cluster:
        yield cluster


@pytest.fixture
def cluster(deployed):
    yield deployed
    deployed.admin(1).config_set("maxmemory", 0)
    deployed.run("reshard", "--abandon", "--yes").ok()


def limit_target(cluster, room):
    target = cluster.admin(1)
    target.config_set(
        "maxmemory", target.info("memory")["used_memory"] + room, "maxmemory-policy", "noeviction"
    )


def move(cluster, *options):
    return cluster.run(
        "reshard", "--from", cluster.name(0), "--to", cluster.name(1), "--slots", "1", *options
    )


def test_large_value_counts_with_its_size(cluster):
    key = key_in_slot(SLOT)
    cluster.admin(0).set(key, os.urandom(20 * MIB))
    limit_target(cluster, 10 * MIB)
    result = move(cluster, "--yes")
    assert (result.status, "would not fit" in result.stderr) == (4, True), result.transcript
    assert "maxmemory" in result.stderr
    assert "KiB" not in result.stdout, result.transcript
    assert cluster.owner_of(SLOT) == 0
    cluster.admin(0).delete(key)


def test_target_that_fills_up_is_named_with_its_memory(cluster):
    """The keys fit, but the target needs room for the incoming command too."""
    key = key_in_slot(SLOT)
    cluster.admin(0).sadd(key, *(os.urandom(MIB) for _ in range(20)))
    cluster.admin(0).sadd(key, *range(20_000))  # the estimate samples these small members
    limit_target(cluster, 12 * MIB)
    result = move(cluster, "--yes")
    assert result.status in (1, 4), result.transcript
    assert f"{cluster.name(1)} " in result.stderr
    assert "maxmemory" in result.stderr, result.transcript
    cluster.admin(0).delete(key)


def test_move_finishes_if_its_large_key_is_in_both_shards(cluster):
    slot = SLOT - 1  # an earlier test can have moved SLOT
    key, value = key_in_slot(slot), os.urandom(20 * MIB)
    source, target, ids = cluster.admin(0), cluster.admin(1), cluster.ids()
    source.set(key, value)
    target.execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", ids[0])
    source.execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", ids[1])
    auth = ("AUTH2", "redkeep", cluster.admin_password)
    source.execute_command("MIGRATE", "127.0.0.1", cluster.first + 1, key, 0, 60_000, "COPY", *auth)
    source.append(key, "newer")
    limit_target(cluster, 15 * MIB)  # room for one copy and a half
    result = cluster.reshard()
    assert result["both_sides"]["keys"] == 1
    assert cluster.admin(cluster.owner_of(slot)).strlen(key) == len(value) + len("newer")
