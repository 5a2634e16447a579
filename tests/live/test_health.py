"""``status``, ``check`` and ``apply`` give one judgement of health, and the command that it names ends the problem."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import Any

import pytest

from tests.live.servers import available, until
from tests.live.site import Site, StoredRequests

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


def deployed(folder: Any, engine: Any, mode: str, count: int, text: str) -> Iterator[Site]:
    site = Site(folder, mode, count, engine=engine)
    site.write(text)
    # a failover on a busy machine would change what the tests observe
    site.run.write(site.run.file.read_text().replace("failover: fast", "failover: balanced"))
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


@pytest.fixture(params=available(), ids=str, scope="module")
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    yield from deployed(tmp_path_factory.mktemp("health"), request.param, "sentinel", 2, "replicas: 1\n")


@pytest.fixture(params=available(), ids=str, scope="module")
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    yield from deployed(tmp_path_factory.mktemp("health"), request.param, "cluster", 6, "replicas: 1\n")


def send(site: Site, ports: Any, command: str) -> None:
    for port in ports:
        with site.admin(port) as node:
            node.execute_command(*shlex.split(command.replace("NAME", site.name)))


def ports_of(site: Site, role: str) -> list[int]:
    return [port for port, its_role in site.roles().items() if its_role == role]


def ill(site: Site, topic: str, words: str) -> dict[str, Any]:
    """Waits until ``status`` reports the problem, asserts that ``check`` agrees, and returns the problem."""

    def reported() -> Any:
        status = site.run("status", "--json").json
        return any(words in text for text in status["problems"]) and status

    status = until(reported, seconds=60, what=words)
    assert (status["state"], status["health"][topic]) == ("down" if topic == "writes" else "degraded", "no")
    check = site.run("check", "--json")
    assert check.status == 3, check.transcript
    assert (check.json["health"]["state"], check.json["health"][topic]) == (status["state"], "no")
    return next(problem for problem in status["health"]["problems"] if words in problem["text"])


def assert_healthy(site: Site) -> None:
    status = site.run("status", "--json").ok().json
    assert (status["state"], status["problems"]) == ("ok", [])
    assert (status["health"]["writes"], status["health"]["failover"]) == ("yes", "yes")


def test_looking_at_a_healthy_deployment_writes_no_key(site: Site) -> None:
    with site.admin(ports_of(site, "master")[0]) as primary:
        before = primary.info("persistence")["rdb_changes_since_last_save"]
        assert_healthy(site)
        assert site.run("check", "--json").ok().json["health"]["state"] == "ok"
        assert primary.info("persistence")["rdb_changes_since_last_save"] == before
        assert primary.dbsize() == 0


def test_a_primary_that_lacks_replicas_for_min_replicas_is_down(site: Site) -> None:
    send(site, site.servers, "CONFIG SET min-replicas-to-write 2")
    ill(site, "writes", "NOREPLICAS")
    assert site.run("apply", "--yes", "--json").ok().json["health"]["state"] == "ok"


@pytest.mark.long
def test_paused_writes_are_down_until_the_named_command_runs(cluster: Site) -> None:
    send(cluster, ports_of(cluster, "master")[:1], "CLIENT PAUSE 200000 WRITE")
    problem = ill(cluster, "writes", "does not complete a write")
    cluster.run(*shlex.split(problem["command"])[1:]).ok()
    assert_healthy(cluster)


def test_replicas_that_may_not_be_promoted_prevent_a_failover(site: Site) -> None:
    send(site, ports_of(site, "slave"), "CONFIG SET replica-priority 0")
    assert ill(site, "failover", "replica-priority 0")["command"] == "redkeep apply"
    site.apply()
    assert_healthy(site)


@pytest.mark.long
def test_cluster_replicas_that_may_not_be_promoted_prevent_a_failover(cluster: Site) -> None:
    assert_healthy(cluster)
    send(cluster, ports_of(cluster, "slave")[:1], "CONFIG SET cluster-replica-no-failover yes")
    problem = ill(cluster, "failover", "cluster-replica-no-failover yes")
    cluster.run(*shlex.split(problem["command"])[1:]).ok()
    assert_healthy(cluster)


def test_a_half_done_restore_is_not_ok(site: Site) -> None:
    stored = StoredRequests(site.admin(site.port))
    stored.put(restore={"id": "20260101-000000", "kept": ""})
    try:
        assert ill(site, "deployment", "restore")["command"] == "redkeep restore 20260101-000000"
    finally:
        stored.put()
