"""``redkeep migrate`` copies keys if the new deployment cannot replicate from the old server."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from redis import ResponseError

from redkeep.state.localstate import LocalState
from redkeep.state.secrets.pki import Pki
from tests.live.accounts.test_tls_live import settings, with_tls_clients
from tests.live.migrate.test_migrate import FUNCTION, migrate
from tests.live.servers import available, running, until
from tests.live.site import Site
from tests.live.writer import Writer, WriteTarget, connect

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

NEWEST = available()[-1]


def fill(client: Any) -> None:
    for i in range(300):
        client.set(f"text:{i}", i, ex=10_000 if i % 3 else None)
        client.hset("hash", f"field {i}", i)
        client.xadd("events", {"number": i})
    client.xgroup_create("events", "workers", 0)
    client.xreadgroup("workers", "me", {"events": ">"}, count=3)


class Application:
    """Connects to the old server, or to the new deployment after a test sets ``moved``."""

    def __init__(self, connect_to_old: Callable[[], Any], site: Site) -> None:
        self.connect_to_old, self.site = connect_to_old, site
        self.moved = False

    def __call__(self) -> Any:
        new = WriteTarget(self.site.mode, tuple(self.site.servers), self.site.password())
        return connect(new) if self.moved else self.connect_to_old()


def test_cluster_is_copied_to_a_cluster_without_losing_writes(tmp_path: Path) -> None:
    """Neither Cluster can replicate from the other. The application writes continuously."""
    for name in ("old", "new"):
        (tmp_path / name).mkdir()
    old_site, site = [Site(tmp_path / name, "cluster", 3, engine=NEWEST) for name in ("old", "new")]
    with ExitStack() as stack:
        for deployment in (old_site, site):
            deployment.write("replicas: 0\n")
            stack.callback(deployment.destroy)
            deployment.apply()
        fill(old_site.client())
        old_site.client().function_load(FUNCTION)
        target = WriteTarget("cluster", tuple(old_site.servers), old_site.password(), tags=("a", "b", "c"))
        application = Application(lambda: connect(target), site)
        with Writer(application, target.tags, interval=0.002) as writer:
            url = f"redis://redkeep:{old_site.password('admin')}@127.0.0.1:{old_site.port}"
            result = migrate(site, url)
            assert (result["phase"], result["copied"]) == ("following", True)
            site.run("apply", "--yes").error(4, "redkeep migrate --cut-over")
            site.run("migrate", "--finish", "--yes").error(4, "redkeep migrate --cancel")
            writer.wait_for_writes(50)
            assert migrate(site, "--cut-over")["keys"] > 300
            application.moved = True
            writer.wait_for_writes(50)
        assert writer.lost() == []
        site.run("migrate", "--back", "--yes", "--applications-ready").error(4, "no way back")
        migrate(site, "--finish")
        assert site.apply() == []
        assert site.client().fcall("read", 1, "text:7") == b"7"
        assert site.client().xpending("events", "workers")["pending"] == 3


@pytest.mark.parametrize("tls", [False, True])
def test_old_server_accepts_writes_again_after_a_killed_cut_over(tls: bool, tmp_path: Path) -> None:
    site = Site(tmp_path, "standalone", 1, engine=NEWEST)
    site.write()
    folder, config = tmp_path / "old", 'rename-command PSYNC ""\nrequirepass old\n'
    if tls:
        config += settings(Pki(LocalState(tmp_path / "old.yaml", "old")), folder, "old")
    try:
        site.apply()
        with running(available()[0], folder, config, tls=tls) as old:
            client = (with_tls_clients(old) if tls else old).client(password="old")
            client.mset({f"k{i}": i for i in range(30_000)})  # so the final copy is still running at the kill
            url = f"{'rediss' if tls else 'redis'}://:old@127.0.0.1:{old.port}"
            migrate(site, url, *(["--ca", str(folder / "ca.crt")] if tls else []))
            command = site.run.argv("migrate", "--cut-over", "--yes", "--applications-ready")
            with subprocess.Popen(command, cwd=site.run.folder, env=site.run.variables()) as process:
                until(
                    lambda: client.config_get("min-replicas-to-write")["min-replicas-to-write"] != "0",
                    pause=0.005,
                )
                process.kill()
            until(lambda: client.set("late", 1))
            until(lambda: "--cut-over was interrupted" in site.run("status").text)
            migrate(site, "--cut-over")
            migrate(site, "--finish")
            assert site.admin(site.port).get("late") == "1"
            with pytest.raises(ResponseError, match="NOREPLICAS"):
                client.set("lost", 1)
    finally:
        site.destroy()
