"""Upgrades of Redis or Valkey while clients write. No acknowledged write is lost, even if the upgrade is killed."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from redkeep.model.engine.versions import Engine, Version
from tests.live.servers import Binary, available, downloaded
from tests.live.site import Site
from tests.live.traffic import Traffic

pytestmark = [pytest.mark.live, pytest.mark.timeout(900)]


def newest(flavor: str) -> Binary:
    binaries = [b for b in available() if b.engine.flavor == flavor]
    if not binaries:
        pytest.skip(f"no {flavor} here")
    return binaries[-1]


def versions(site: Site) -> set[str]:
    nodes = [*site.servers, *(site.sentinels if site.mode == "sentinel" else ())]
    infos = [site.admin(port).info("server") for port in nodes]
    return {str(i.get("valkey_version") or i["redis_version"]) for i in infos}


def assert_order(steps: list[dict[str, Any]], roles: dict[int, str]) -> None:
    """Asserts the order in each shard: restart the replica, switch over, then restart the old primary."""
    actions = [(s["action"], int(s["node"].partition(":")[2])) for s in steps if s["stage"] == "restart"]
    for index, (action, port) in enumerate(actions):
        if action == "restart" and roles.get(port) == "master":
            assert actions[index - 1] == ("switchover", port)
            replica = actions[index - 2]
            assert replica[0] == "restart"
            assert roles[replica[1]] == "slave"


def test_upgrade_to_valkey_works_and_the_downgrade_is_refused(tmp_path: Path) -> None:
    """The downgrade is refused before any change, because Redis cannot load the data of Valkey 9."""
    old, new = newest("redis"), Binary(downloaded("valkey-9.0"), Engine("valkey", Version(9, 0, 3)))
    site = Site(tmp_path, "cluster", 6, engine=old)
    site.write()
    try:
        site.apply()
        roles = site.roles()
        with Traffic({f"app-{i}": site.client for i in range(2)}) as traffic:
            site.engine = new
            site.write()
            steps = site.apply()
        assert_order(steps, roles)
        assert versions(site) == {str(new.engine.version)}
        assert traffic.lost(site.client()) == []
        assert traffic.unexpected(site.mode) == []
        assert site.apply() == []
        site.engine = old
        site.write()
        site.run("apply", "--yes").error(4, "cannot load the data of valkey", "the data has version 80")
        assert versions(site) == {str(new.engine.version)}
    finally:
        site.destroy()


def test_upgrade_from_redis_6_to_7_keeps_the_append_only_data(tmp_path: Path) -> None:
    """Redis 7.0 stores the append-only file as a folder, and changes the syntax of users and settings."""
    site = Site(
        tmp_path, "sentinel", 2, engine=Binary(downloaded("redis-6.2"), Engine("redis", Version(6, 2)))
    )
    extra_yaml = "replicas: 1\npersistence: aof\n"
    site.write(extra_yaml)
    try:
        site.apply()
        roles = site.roles()
        with Traffic({"app": site.client}) as traffic:
            site.engine = newest("redis")
            site.write(extra_yaml)
            steps = site.apply()
        assert_order(steps, roles)
        assert {v[:3] for v in versions(site)} == {"7.0"}
        assert traffic.lost(site.client()) == []
        assert site.apply() == []
        assert {site.admin(p).config_get("appendonly")["appendonly"] for p in site.servers} == {"yes"}
    finally:
        site.destroy()
