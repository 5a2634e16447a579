"""The doctor explains why a server's container does not start. Uses a private Docker daemon."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
import redis

from redkeep.model.finding import Finding
from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import run_fix
from tests.live.servers import available, free_port, running, until

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(
        os.geteuid() != 0 or not all(map(shutil.which, ("docker", "dockerd", "redis-server"))),
        reason="needs root, Debian's docker.io and redis-server",
    ),
]

CGROUP = "redkeep-test"


def sh(command: str) -> str:
    return subprocess.run(
        ["sh", "-c", command], check=True, capture_output=True, text=True, timeout=120
    ).stdout


@pytest.fixture
def image(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Starts a daemon that changes no network or firewall settings, and yields the image's name."""
    socket = f"unix://{tmp_path}/socket"
    monkeypatch.setenv("DOCKER_HOST", socket)
    options = f"--data-root {tmp_path}/data --exec-root {tmp_path}/run -p {tmp_path}/pid -H {socket} --storage-driver vfs"
    isolation = f"--iptables=false --ip-masq=false --bridge=none --cgroup-parent /{CGROUP}"
    with (tmp_path / "log").open("wb") as log:
        daemon = subprocess.Popen(["dockerd", *options.split(), *isolation.split()], stdout=log, stderr=log)

    def is_ready() -> bool:
        if daemon.poll() is not None:  # the tests run in an unprivileged container
            pytest.skip(f"dockerd does not run here: {(tmp_path / 'log').read_text()[-300:]}")
        return not subprocess.run(["docker", "info"], capture_output=True, check=False).returncode

    try:
        until(is_ready, seconds=60)
        yield _build_image(tmp_path / "root")
    finally:
        with suppress(subprocess.CalledProcessError):
            sh("docker rm -f $(docker ps -aq)")
        daemon.terminate()
        daemon.wait(30)
        # the daemon does not unmount these
        sh(f"umount {tmp_path}/run/netns/* {tmp_path}/data 2>/dev/null || true")
        for cgroup in Path("/sys/fs/cgroup").glob(f"**/{CGROUP}"):
            cgroup.rmdir()


def _build_image(root: Path) -> str:
    """Builds an image from this machine's server and its libraries."""
    server = shutil.which("redis-server")
    libraries = re.findall(r"/\S+", sh(f"ldd {server} | grep -o '/[^ ]*'"))
    for path in (server, shutil.which("redis-check-aof"), *libraries):
        sh(f"install -D {path} {root}{path}")
    folders = ":".join({str(Path(path).parent) for path in libraries})
    settings = f"-c 'WORKDIR /data' -c 'ENV LD_LIBRARY_PATH={folders}'"
    sh(f"mkdir {root}/data {root}/tmp; tar -C {root} -c . | docker import {settings} - redis:test")
    return "redis:test"


@pytest.mark.report("https://github.com/netbox-community/netbox-docker/issues/1121")
def test_container_that_does_not_start_is_diagnosed_and_the_fix_works(image: str, tmp_path: Path) -> None:
    port, volume = free_port(), tmp_path / "volume"
    with running(available()[0], tmp_path / "other") as other:
        diagnose = partial(doctor, other, f"127.0.0.1:{port}")
        command = f"redis-server --port {port} --appendonly yes"
        sh(f"docker run -d --name shop --network host -v {volume}:/data {image} {command}")
        client = redis.Redis(port=port, decode_responses=True)
        until(lambda: client.set("k", "v"))

        def wait_for_finding(evidence: str) -> Finding:
            finding: Finding = until(
                lambda: next((f for f in diagnose().findings[:1] if evidence in f.evidence), None)
            )
            return finding

        sh("docker stop shop")
        run_fix(wait_for_finding("container shop is inactive"))
        until(client.ping)

        sh("docker stop shop")
        (file,) = volume.glob("appendonlydir/*.incr.aof")
        with file.open("a") as damaged:
            damaged.write("broken\nbroken\n")
        sh("docker start shop")
        run_fix(wait_for_finding("Bad file format"))
        until(client.ping)
        assert client.get("k") == "v"
        assert not diagnose().of("start-failed")

        other.client().replicaof("127.0.0.1", port)
        until(lambda: other.client().get("k"), seconds=30)
        sh("docker stop shop")
        finding = wait_for_finding("container shop is inactive")
        assert finding.fix.index("REPLICAOF NO ONE") < finding.fix.index("docker ")
        run_fix(finding)
        assert other.client().role()[0] == "master"
        assert not sh("docker ps -q").strip()
