"""``redkeep migrate`` copies consumer groups, functions, expiring hash fields and all databases from other versions."""

from __future__ import annotations

from pathlib import Path

import pytest

from redkeep.model.engine.versions import Capability, Engine, Version
from tests.live.migrate.test_migrate import FUNCTION, migrate
from tests.live.migrate.test_migrate_copied import fill
from tests.live.server_sources import redis_5
from tests.live.servers import Binary, downloaded, running
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


def binary_of(name: str) -> Binary:
    flavor, _, version = name.partition("-")
    path = redis_5() if version == "5.0" else downloaded(name)
    return Binary(path, Engine("redis" if flavor == "redis" else "valkey", Version.parse(version)))


@pytest.mark.parametrize(
    ("source", "target"),
    [
        ("redis-5.0", "valkey-9.1"),
        ("redis-7.2", "valkey-9.1"),  # the last version whose snapshots Valkey loads
        ("redis-7.4", "valkey-9.1"),
        ("valkey-9.0", "valkey-9.1"),
    ],
)
def test_all_data_types_and_databases_are_migrated(source: str, target: str, tmp_path: Path) -> None:
    new_binary, old_binary = binary_of(target), binary_of(source)
    site = Site(tmp_path, "standalone", 1, engine=new_binary)
    site.write()
    try:
        site.apply()
        with running(old_binary, tmp_path / "old") as old:
            client = old.client()
            fill(client)
            old.client(db=3).set("elsewhere", "yes")
            has_functions = old_binary.engine.version >= Version(7)
            has_field_ttl = all(
                binary.engine.supports(Capability.FIELD_TTL) for binary in (new_binary, old_binary)
            )
            if has_functions:
                client.function_load(FUNCTION)
            if has_field_ttl:
                client.hpexpire("hash", 1_000_000, "field 7")
            copied = migrate(site, f"127.0.0.1:{old.port}")["copied"]
            assert copied is not new_binary.engine.loads_from(old_binary.engine)
            migrate(site, "--cut-over")
            migrate(site, "--finish")
        new = site.admin(site.port)
        assert new.xpending("events", "workers")["pending"] == 3
        assert not has_functions or new.fcall("read", 1, "text:7") == "7"
        assert not has_field_ttl or new.httl("hash", "field 7")[0] > 0
        new.select(3)
        assert new.get("elsewhere") == "yes"
        assert site.apply() == []
    finally:
        site.destroy()
