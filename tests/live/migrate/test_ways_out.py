"""Every state of a migration has a way out, and the printed advice takes it."""

import re
import shutil

import pytest
from redis import ResponseError

from tests.live.failover.test_recovery import Power, info
from tests.live.kept.test_kept import keep
from tests.live.migrate.test_guards import OLD, attempt, fill
from tests.live.migrate.test_migrate import migrate
from tests.live.servers import available, running, until
from tests.live.site import Site, StoredRequests

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

QUICK = "repl-diskless-sync-delay 0\n"


def advised(site, *arguments):
    refused = attempt(site, *arguments, "--json")
    assert refused.status == 4, refused.transcript
    assert "next_argv" not in refused.json["error"], "only the user may give up writes"
    return re.search(r"redkeep migrate((?: --[a-z-]+)+)", refused.json["error"]["next"])[1].split()


@pytest.fixture
def own_site(tmp_path):
    sites = []

    def deploy(mode, count, more=""):
        sites.append(site := Site(tmp_path, mode, count, engine=available()[-1]))
        site.write(more)
        site.apply()
        return site

    yield deploy
    for site in sites:
        site.destroy()


def test_after_a_cutover_by_copy_the_advice_leads_back_to_the_old_server(empty, tmp_path):
    with running(OLD, tmp_path) as old:
        client, new = fill(old), empty.admin(empty.port)
        migrate(empty, f"127.0.0.1:{old.port}", "--copy")
        migrate(empty, "--cut-over")
        new.set("order", 1)
        new.delete("{k}1")
        assert advised(empty, "--cancel")[0] == "--abandon"
        result = migrate(empty, *advised(empty, "--back"))
        assert {each["key"] for each in result["differences"]} == {"order", "{k}1"}
        assert client.set("again", 1)
        assert "1000000000" not in (tmp_path / "server.conf").read_text()
        assert new.get("order") == "1"
        with pytest.raises(ResponseError, match="NOREPLICAS"):
            new.set("second writer", 1)
        assert "was abandoned" in empty.run("status").ok().text
        migrate(empty, "--cancel")
        assert new.dbsize() == 0
        assert empty.apply() == []


def test_an_old_server_that_was_promoted_by_hand_can_be_kept(empty, tmp_path):
    with running(OLD, tmp_path, QUICK) as old:
        client = fill(old)
        migrate(empty, f"127.0.0.1:{old.port}")
        migrate(empty, "--cut-over")
        client.replicaof("NO", "ONE")
        client.set("order", 1)
        status = " ".join(empty.run("status").text.split())
        assert "--abandon" in status
        assert "this deployment is the primary" not in status
        migrate(empty, *advised(empty, "--cancel"))
        migrate(empty, "--cancel")
        assert (client.get("order"), client.config_get("masterauth")) == ("1", {"masterauth": ""})
        assert empty.apply() == []


@pytest.mark.parametrize(
    ("mode", "method", "end"),
    [
        ("sentinel", [], ["--cancel"]),
        ("sentinel", ["--copy"], ["--finish", "--accept-loss"]),
    ],
)
def test_an_abandoned_deployment_becomes_an_ordinary_one(own_site, tmp_path, mode, method, end):
    site = own_site(mode, 3)
    with running(OLD, tmp_path / "old", QUICK) as old:
        client = fill(old)
        migrate(site, f"127.0.0.1:{old.port}", *method)
        migrate(site, "--cut-over")
        site.client().set("order", 1)
        migrate(site, "--abandon")
        assert client.incr("order") == (1 if method else 2)
        until(lambda: len(client.client_list()) == 1)  # no Sentinel can make it a replica again
        site.run("apply", "--yes").error(4, "--cancel")
        migrate(site, *end)
        assert site.apply() == []
        assert site.client().incr("order") == (1 if end == ["--cancel"] else 2)


@pytest.mark.parametrize("method", [[], ["--copy"]], ids=["replication", "copy"])
def test_the_old_server_is_opened_after_the_deployment_is_gone(own_site, tmp_path, method):
    site = own_site("standalone", 1)
    with running(OLD, tmp_path / "old", QUICK) as old:
        client, source = fill(old), f"127.0.0.1:{old.port}"
        migrate(site, source, *method)
        migrate(site, "--cut-over")
        assert "migrate --abandon" in site.run("destroy", "--yes", "--delete-data").ok().transcript
        if method:  # on another computer
            shutil.rmtree(tmp_path / ".redkeep")
            attempt(site, "--abandon").error(2, "redis://HOST:6379 --abandon")
        migrate(site, *[source] * bool(method), "--abandon")
        assert client.incr("{k}7") == 8


def test_cancel_deletes_a_copy_that_was_promoted_but_no_keys_of_applications(empty, tmp_path):
    with running(OLD, tmp_path, QUICK) as old:
        fill(old)
        new = empty.admin(empty.port)
        for written in (False, True):
            migrate(empty, f"127.0.0.1:{old.port}")
            new.replicaof("NO", "ONE")
            if written:
                new.set("order", 1)
            assert ("not deleted" in attempt(empty, "--cancel").ok().transcript) is written
            assert (new.dbsize(), StoredRequests(new).requests) == (201 * written, {})


def test_back_works_after_the_replication_password_has_changed(tmp_path, own_site):
    site = own_site("standalone", 2, "replicas: 1\n")
    with running(available()[-1], tmp_path / "old", QUICK) as old:
        client = fill(old)
        migrate(site, f"127.0.0.1:{old.port}")
        migrate(site, "--cut-over")
        site.rotate("replication")
        site.admin(site.port).client_kill_filter(_type="replica")
        site.admin(site.port).set("order", 1)
        migrate(site, "--back")
        assert client.incr("order") == 2


def test_status_says_that_the_old_server_is_gone(empty, tmp_path):
    with running(OLD, tmp_path) as old:
        fill(old)
        migrate(empty, f"127.0.0.1:{old.port}", "--copy")
    status = empty.run("status")
    assert status.status != 0
    assert "migrate --finish" in status.text


def test_a_crash_before_the_cutover_leaves_no_refused_advice_and_no_notice(own_site, tmp_path):
    site = own_site("sentinel", 3)
    with running(OLD, tmp_path / "old", QUICK) as old:
        fill(old)
        migrate(site, f"127.0.0.1:{old.port}")
        switches = [Power(site, port) for port in site.servers]
        for switch in switches:
            switch.off()
        for switch in switches[:2]:
            switch.on()
        until(lambda: info(site, site.port), seconds=90)
        status = site.run("status", "--json")
        assert "redkeep apply" not in status.stdout
        assert "apply (once the migration has ended)" in status.stdout
        assert "待迁移结束后" in "".join(site.run("status", env={"REDKEEP_LANG": "zh"}).stdout.split())
        migrate(site, "--cancel")
        assert site.run("status", "--json").json["kept"] == []


@pytest.mark.parametrize("was_primary", [False, True])
def test_cancel_keeps_the_notices_of_the_deployments_own_writes(empty, tmp_path, was_primary):
    before, _ = keep(empty, tmp_path)
    with running(available()[-1], tmp_path, QUICK) as old:
        fill(old)
        migrate(empty, f"127.0.0.1:{old.port}")
        during, _ = keep(empty, tmp_path)
        if was_primary:
            migrate(empty, "--cut-over")
            assert during not in {copy["id"] for copy in empty.run("status", "--json").json["kept"]}
            during, _ = keep(empty, tmp_path)
        for step in ["--back"] * was_primary + ["--cancel"]:
            migrate(empty, step)
    left = {copy["id"] for copy in empty.run("status", "--json").json["kept"]}
    assert (before in left, during in left) == (True, was_primary)
