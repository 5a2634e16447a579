"""Warnings and refusals of ``redkeep migrate`` before it copies a server into a Cluster."""

from __future__ import annotations

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.live.migrate.test_migrate import migrate
from tests.live.migrate.test_migrate_versions import binary_of
from tests.live.servers import available, running
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    valkey = next(binary for binary in available() if binary.engine.flavor == "valkey")
    site = Site(tmp_path_factory.mktemp("checks"), "cluster", 3, engine=valkey)
    site.write("replicas: 0\nmaxmemory: 32MiB\n")
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


def test_migrate_warns_about_cluster_incompatibilities_before_it_copies(site: Site, tmp_path: Path) -> None:
    with running(available()[0], tmp_path, "user billing on >secret\nslowlog-log-slower-than 0\n") as old:
        client = old.client()
        client.mset({"cart:1": "private", "cart:2": "private"})
        client.config_set("slowlog-log-slower-than", -1)
        client.sadd("_kombu.binding.celery", "route")
        client.select(0)
        with ThreadPoolExecutor() as threads:
            command = threads.submit(site.run, "migrate", f"127.0.0.1:{old.port}", "--sample", "2")
            while not command.done():
                client.pipeline().incr("订单").incr('"stock"').execute()
                client.eval("redis.call('GET', 'hidden') redis.call('GET', KEYS[1])", 1, "declared")
                client.mget("{user}:a", "{user}:b")
                client.brpop(["high", "low"], 0.01)
                time.sleep(0.01)
        assert (command.result().status, old.client().info("stats")["sync_full"]) == (4, 0)
    output = " ".join(command.result().stderr.split())
    for expected in (
        "user billing: can log in on the old server",
        "Celery, which cannot use a Cluster",
        "MSET with cart:1 and cart:2",
        'MULTI with 订单 and "stock"',
        "BRPOP with high and low",
        "the key hidden without declaring",
        "MGET (",
        "SELECT (",
    ):
        assert expected in output
    assert "{user}" not in output
    assert "private" not in output


def test_vector_sets_are_refused_for_valkey(site: Site, tmp_path: Path) -> None:
    with running(binary_of("redis-8.6"), tmp_path) as old:
        old.client().execute_command("VADD", "points", "VALUES", 2, 1, 1, "first")
        site.run("migrate", f"127.0.0.1:{old.port}", "--yes").error(4, "points is a vector set")


def test_data_larger_than_one_shard_is_copied(site: Site, tmp_path: Path) -> None:
    with running(available()[0], tmp_path) as old:
        client = old.client(socket_timeout=20)
        for i in range(700):
            client.set(f"key:{i}", "x" * 60_000)
        client.setrange("too much", 80 << 20, "x")
        site.run("migrate", f"127.0.0.1:{old.port}", "--yes").error(4, "room for 96 MB")
        client.delete("too much")
        assert migrate(site, f"127.0.0.1:{old.port}")["copied"]
        client.set("late", 1)
        migrate(site, "--cut-over")
        migrate(site, "--finish")
    assert sum(site.admin(port).dbsize() for port in site.servers) == 701
