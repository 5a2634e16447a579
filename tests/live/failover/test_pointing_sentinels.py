"""Redkeep names a new primary to Sentinels that take no hello message from it."""

import asyncio
from pathlib import Path

import pytest

from redkeep.doctor.check import refuse_all
from redkeep.errors import RedkeepError
from redkeep.model.deploymentfile.load import load
from redkeep.model.events import ignore
from redkeep.model.plan import Step
from redkeep.run.context import Context
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.steps import processes
from redkeep.run.steps.replication import sentinels
from tests.live.servers import available, until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.fixture(params=available()[-1:], ids=str)
def site(request, tmp_path):
    site = Site(tmp_path, "sentinel", 2, engine=request.param)
    site.write("replicas: 1\n")
    try:
        site.apply()
        for port in site.sentinels:
            site.admin(port).execute_command("ACL SETUSER redkeep -publish")
        yield site
    finally:
        site.destroy()


def act(site, work):
    """Runs ``work(context, nodes by port)``."""

    async def run():
        file = site.run.file
        async with open_deployment(
            load(file.read_text()), file, save_state=False, approve=refuse_all
        ) as session:
            state = await current_state(session)
            passwords = {"sentinel": session.secrets.sentinel}
            context = Context(session.fleet, state.desired, state.observed, refuse_all, ignore, passwords)
            await work(context, {node.port: node for node in state.desired.all_nodes})

    asyncio.run(run())


def entry(site, port):
    return site.admin(port).sentinel_master(site.name)


@pytest.mark.safety("valkey*")
def test_a_sentinel_that_returns_with_the_old_address_cannot_undo_the_change(site):
    (old, new), (first, second, away) = site.servers, site.sentinels
    act(site, lambda context, nodes: processes.stop(context, nodes[away]))
    act(site, lambda context, nodes: sentinels.point_sentinels_to(context, nodes[new], reset=False))
    site.admin(new).execute_command("REPLICAOF NO ONE")
    site.admin(old).execute_command("REPLICAOF", "127.0.0.1", new)
    site.admin(new).set("after", "the change")
    for port in (first, second):
        named = entry(site, port)
        assert (named["port"], named["config-epoch"], named["num-other-sentinels"]) == (new, 100, 2)
        assert [replica["port"] for replica in site.admin(port).sentinel_slaves(site.name)] == [old]
    site.apply()
    assert [entry(site, port)["port"] for port in site.sentinels] == [new] * 3
    assert site.roles() == {old: "slave", new: "master"}
    assert site.admin(new).get("after") == "the change"


def test_one_sentinel_is_told_alone_and_a_failed_edit_leaves_it_running(site):
    port, other = site.sentinels[:2]
    process = site.admin(other).info()["process_id"]
    folder = Path(site.admin(site.port).config_get("dir")["dir"]).parents[1]
    in_the_way = folder / f"sentinel-{port}/data/sentinel.conf.new"

    def tell(context, nodes):
        args = {"primary": nodes[site.port].name, "epoch": 300}
        return sentinels.watch_again(
            context, Step("monitor", "watch-again", "local", nodes[port].name, args=args)
        )

    in_the_way.mkdir()
    with pytest.raises(RedkeepError, match=r"sentinel\.conf"):
        act(site, tell)
    until(lambda: entry(site, port)["config-epoch"] == 0, what="the Sentinel to run with its old file")
    in_the_way.rmdir()
    act(site, tell)
    assert (entry(site, port)["config-epoch"], entry(site, port)["num-other-sentinels"]) == (300, 2)
    assert site.admin(other).info()["process_id"] == process
