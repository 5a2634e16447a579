"""Rolling restarts while an application writes. Primaries are switched over first, and no write is lost."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import redis

from tests.killed import killed_after
from tests.live.servers import until
from tests.live.site import Site, StoredRequests
from tests.live.traffic import Traffic

pytestmark = [pytest.mark.live, pytest.mark.timeout(900)]


def run_ids(site: Site) -> dict[int, str]:
    return {port: site.admin(port).info("server")["run_id"] for port in site.servers}


@pytest.fixture(scope="module")
def single_server(tmp_path_factory: pytest.TempPathFactory) -> Any:
    """One server that keeps nothing on disk."""
    site = Site(tmp_path_factory.mktemp("lone"), "standalone", 1)
    site.write("persistence: none\n")
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


def test_restart_in_place_keeps_data_without_persistence(single_server: Site) -> None:
    with redis.Redis(port=single_server.port, password=single_server.password()) as client:
        client.set("kept", "yes")
        single_server.write("persistence: none\nsettings: {tcp-backlog: 300}\n")
        (step,) = [s for s in single_server.apply() if s["action"] == "restart"]
        assert "it has no replica" in step["why"]
        assert client.get("kept") == b"yes"
    folder = Path(single_server.admin(single_server.port).config_get("dir")["dir"])
    assert not (folder / "dump.rdb").exists()
    assert single_server.admin(single_server.port).config_get("save")["save"] == ""


def test_a_setting_taken_out_of_the_file_goes_back_to_the_default(single_server: Site) -> None:
    admin = single_server.admin(single_server.port)
    single_server.write("persistence: none\nsettings: {hz: 50, tcp-backlog: 300, slowlog-max-len: 7}\n")
    single_server.apply()
    assert admin.config_get("hz")["hz"] == "50"
    admin.config_rewrite()  # as Sentinels do; this copies the settings into the server's own file
    single_server.write("persistence: none\nsettings: {slowlog-max-len: 7}\n")
    assert [s["action"] for s in single_server.apply()] == ["write-files", "set", "restart"]
    settings = admin.config_get("*")
    assert (settings["hz"], settings["tcp-backlog"], settings["slowlog-max-len"]) == ("10", "511", "7")
    assert single_server.apply() == []


def test_restart_command_restarts_each_requested_node_once(tmp_path: Path) -> None:
    """After a kill, ``restart`` continues with the remaining nodes. After a complete run, it starts from scratch."""
    site = Site(tmp_path, "sentinel", 2)
    site.write("replicas: 1\n")
    try:
        site.apply()
        before, roles = run_ids(site), site.roles()
        with Traffic({"app": site.client}) as traffic:
            assert killed_after(site.run, ("restart", "--yes"), 1) == 1
            result = site.run("restart", "--yes", "--json").ok().json
        assert result["verified"]["ok"], result
        assert not set(before.values()) & set(run_ids(site).values())
        assert [s["action"] for s in result["steps"]][:2] == ["switchover", "restart"]
        assert site.roles() != roles
        assert traffic.lost(site.client()) == []
        assert traffic.unexpected(site.mode) == []
        replica = next(port for port, role in site.roles().items() if role == "slave")
        before = run_ids(site)
        steps = site.run("restart", f"local:{replica}", "--yes", "--json").ok().json["steps"]
        assert [(s["action"], s["node"]) for s in steps] == [("restart", f"local:{replica}")]
        changed = {port for port, run_id in run_ids(site).items() if run_id != before[port]}
        assert changed == {replica}
        # Simulate an interrupted restart: `first` is pending, and the replica is done (its run ID differs).
        first, second = (f"local:{port}" for port in site.sentinels[:2])
        stored = StoredRequests(site.admin(site.port))
        run_id = site.admin(site.sentinels[0]).info("server")["run_id"]
        stored.put(restart={first: run_id, f"local:{replica}": "gone already"})
        steps = site.run("restart", second, f"local:{replica}", "--yes", "--json").ok().json["steps"]
        assert [s["node"] for s in steps if s["action"] == "restart"] == [first, second]
        assert stored.requests == {}
        stored.put(restart={first: site.admin(site.sentinels[0]).info("server")["run_id"]})
        assert f"restart was interrupted before {first}" in site.run("status").ok().text
        assert [s["node"] for s in site.apply()] == [first], "apply also finishes an interrupted restart"
        assert stored.requests == {}
        site.run("restart", "elsewhere", "--yes").error(2, "no such node or host: elsewhere")
        until(lambda: site.run("restart", f"local:{replica}").error(4, "confirmation needed"))
    finally:
        site.destroy()
