"""Commands during half-done work: each one is refused with the command that ends that work."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from redkeep.errors import RefusedError
from redkeep.model.deploymentfile.load import load
from redkeep.model.events import Approval, ignore
from redkeep.planning.hostfiles.acl import CLOSED
from redkeep.usecases.rotate import rotate
from tests.live.servers import available
from tests.live.site import Site, StoredRequests

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    site = Site(tmp_path_factory.mktemp("door"), "standalone", 2, engine=available()[0])
    site.write("replicas: 1\naccept_risk: true\ndrills: allowed\n")
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


@pytest.fixture
def stored(site: Site) -> Iterator[StoredRequests]:
    stored = StoredRequests(site.admin(site.port))
    yield stored
    stored.put()


def migration(site: Site) -> dict[str, str]:
    return {"source": "127.0.0.1:1", "phase": "following", "node": f"local:{site.port}"}


def test_commands_name_the_migration_that_they_wait_for(site: Site, stored: StoredRequests) -> None:
    stored.put(migrate=migration(site))
    for command in ("apply", "restart", "switchover", "rotate admin", "restore", "drill primary-kill"):
        site.run(*command.split(), "--yes", "--json").error(4, "a migration", "redkeep migrate --cancel")
    site.run("backup", "now", "--json").error(4, "a migration", "redkeep migrate --cancel")


def test_half_of_the_keys_are_not_backed_up_or_migrated_over(site: Site, stored: StoredRequests) -> None:
    stored.put(restore={"id": "20260101-000000", "kept": ""})
    for command in ("backup now", "migrate redis://127.0.0.1:1 --yes"):
        site.run(*command.split(), "--json").error(4, "redkeep restore 20260101-000000")
    assert site.run("apply", "--yes", "--json").ok().json["health"]["state"] == "degraded"


def test_status_does_not_advise_apply_against_the_refusal_of_a_restore(
    site: Site, stored: StoredRequests
) -> None:
    stored.put(restore={"id": "20260101-000000", "stage": "filling"})
    server = site.admin(site.port)
    server.execute_command("ACL", "SETUSER", "default", "resetkeys", CLOSED, "-@read", "-@write")
    problems = site.run("status", "--json").json["problems"]
    server.acl_load()
    assert [problem.rpartition(": ")[2] for problem in problems] == ["redkeep restore 20260101-000000"]


def test_the_guards_are_checked_again_under_the_lock(site: Site, stored: StoredRequests) -> None:
    async def approve_after_a_migration_began(approval: Approval) -> bool:
        stored.put(migrate=migration(site))
        return True

    file, before = site.run.file, site.admin(site.port).acl_list()
    change = rotate(
        load(file.read_text()),
        file,
        ["gate"],
        revoke=False,
        approve=approve_after_a_migration_began,
        emit=ignore,
    )
    with pytest.raises(RefusedError, match="a migration"):
        asyncio.run(change)
    assert site.admin(site.port).acl_list() == before
