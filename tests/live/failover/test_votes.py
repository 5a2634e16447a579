"""Forged Sentinel hello messages. Applications cannot send them, and Redkeep detects those that an admin sends."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from redkeep.doctor.check import refuse_all
from redkeep.model.deploymentfile.load import load
from redkeep.planning.hostfiles.acl import HELLO
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.steps.processes import stop_supervised
from redkeep.run.verify import verify
from tests.live.servers import available, free_port, until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """A primary, a replica and three Sentinels; applications need no password."""
    deployed = Site(tmp_path_factory.mktemp("votes"), "sentinel", 2, engine=available()[-1], failover="fast")
    deployed.write("replicas: 1\nauth: none\nallow_from: [127.0.0.1]\n")
    try:
        deployed.apply()
        yield deployed
    finally:
        deployed.destroy()


def hello_message(site: Site, sentinel_id: int, *, primary: int, epoch: int) -> str:
    """Returns a hello message: the Sentinel's address, ID and epoch, then the primary's name, address and epoch."""
    return f"127.0.0.1,{free_port()},{sentinel_id:040x},{epoch},{site.name},127.0.0.1,{primary},{epoch}"


def test_application_cannot_publish_a_forged_hello_message(site: Site) -> None:
    for port in site.servers:
        with redis.Redis(port=port) as app:
            assert app.publish("news", "x") == 0
            with pytest.raises(redis.ResponseError, match="channel"):
                app.publish(HELLO, hello_message(site, 1, primary=free_port(), epoch=99))
    assert site.apply() == []
    assert site.run("status", "--json").ok().json["problems"] == []


def test_status_reports_that_sentinels_cannot_elect_a_leader(site: Site) -> None:
    """Announces three Sentinels that do not exist, with an epoch that cannot be increased."""
    hellos = [hello_message(site, number, primary=site.port, epoch=2**64 - 1) for number in (1, 2, 3)]

    def problems() -> list[str]:
        with site.admin(site.port) as admin:
            for hello in hellos:  # each time, because a Sentinel that is reconnecting misses a message
                admin.publish(HELLO, hello)
        reported = site.run("status", "--json").ok().json
        assert reported["state"] == ("degraded" if reported["problems"] else "ok")
        return sorted(reported["problems"])

    # The third problem appears when all three Sentinels have given up on the forged ones, and stays.
    no_majority, resets, epoch, unknown = until(
        lambda: len(reported := problems()) == 4 and "(3 steps)" in " ".join(reported) and reported,
        what="all problems",
    )
    assert resets.startswith("a repair is needed (3 steps); ")
    assert resets.endswith(": redkeep apply")
    assert unknown.startswith("unknown Sentinel 127.0.0.1:")
    assert no_majority.startswith("3 of 6 Sentinels answer, and 4 must agree")
    assert f"epoch {2**64 - 1} " in epoch

    async def failed_checks() -> list[str]:
        file = site.run.file
        async with open_deployment(
            load(file.read_text()), file, save_state=False, approve=refuse_all
        ) as deployment:
            checks = await verify(deployment, await current_state(deployment), seconds=0)
        return [c.detail for c in checks if not c.ok]

    assert sorted(asyncio.run(failed_checks())) == [no_majority, epoch, unknown]


# Not for CI: the repair takes minutes on a busy machine.
def test_documented_fix_for_the_maximum_epoch_works(site: Site) -> None:
    with site.admin(site.port) as admin:
        admin.publish(HELLO, hello_message(site, 1, primary=site.port, epoch=2**64 - 1))
    until(lambda: site.run("status", "--json").ok().json["problems"], what="the problem")
    page = site.run("explain", "sentinel-epoch").ok().stdout
    command = next(line.strip() for line in page.splitlines() if "sed -i" in line)
    with site.admin(site.port) as admin:
        folder = Path(admin.config_get("dir")["dir"]).parents[1]
    files = [folder / f"sentinel-{port}/data/sentinel.conf" for port in site.sentinels]
    for file in files:
        subprocess.run(["sh", "-c", stop_supervised(str(file.parent))], check=True)
    for file in files:
        subprocess.run(["sh", "-c", command.replace("SENTINEL.CONF", str(file))], check=True)
    assert {s["action"] for s in site.apply()} == {"start", "reset-sentinel"}
    assert site.run("status", "--json").ok().json["problems"] == []
