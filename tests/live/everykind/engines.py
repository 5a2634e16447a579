"""The engines that the data set runs on, and deployments and plain servers of them."""

from __future__ import annotations

import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import pytest

from redkeep.model.engine.versions import Engine
from tests.everykind import Servers
from tests.live.backup.test_backup import run_backup_script
from tests.live.servers import Binary, downloaded, running, until
from tests.live.site import Site


@dataclass(frozen=True)
class Build:
    """A bundled engine such as ``redis-8.8``, or ``debian`` for the distribution's Redis."""

    name: str

    def __str__(self) -> str:
        return self.name

    @property
    def binary(self) -> Binary:
        return _binary(self.name)

    @property
    def not_logged(self) -> tuple[str, ...]:
        """What this engine leaves out of its append-only file and its replication stream."""
        version = self.binary.engine.version
        return ("entries-read",) if (version.major, version.minor) == (7, 0) else ()


@cache
def _binary(name: str) -> Binary:
    path = shutil.which("redis-server") if name == "debian" else downloaded(name)
    if path is None:
        pytest.skip("needs the package redis-server")
    return Binary(path, Engine.from_banner(subprocess.check_output([path, "--version"], text=True)))


VALKEY, VALKEY_9_0, REDIS, REDIS_6_2, DEBIAN = map(
    Build, ("valkey-9.1", "valkey-9.0", "redis-8.8", "redis-6.2", "debian")
)
BUILDS = [VALKEY, VALKEY_9_0, REDIS, REDIS_6_2, DEBIAN]
#: For tests that need a deployment, one series of Valkey is enough.
DEPLOYED_BUILDS = [VALKEY, REDIS, REDIS_6_2, DEBIAN]


@contextmanager
def deployment(build: Build, folder: Path, mode: str = "standalone") -> Iterator[Site]:
    """A deployment whose backups go to a folder. A Cluster has three primaries and no replicas."""
    (folder / "store").mkdir(parents=True)
    site = Site(folder, mode, 1 if mode == "standalone" else 3, engine=build.binary)
    replicas = "replicas: 0\n" if mode == "cluster" else ""
    site.write(f"backup: {{to: '{folder}/store', every: 7d}}\n{replicas}")
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


def primaries(site: Site) -> Servers:
    ports = [port for port, role in site.roles().items() if role == "master"]
    return Servers(ports, "redkeep", site.password("admin"))


@contextmanager
def server(build: Build, folder: Path, config: str = "") -> Iterator[Servers]:
    with running(build.binary, folder, config) as started:
        until(started.client().ping, what="the server to load its data")
        yield Servers([started.port])


def upload_writes(site: Site) -> None:
    """Runs the timer's job twice, because a server that takes over from another one waits for a run."""
    for _ in range(2):
        until(lambda: not run_backup_script(site, "writes").returncode, what="the store to have the writes")


def this_second() -> str:
    """Waits for the end of this second, and returns it for ``--at``."""
    second = int(time.time())
    until(lambda: time.time() > second + 1)
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(second))
