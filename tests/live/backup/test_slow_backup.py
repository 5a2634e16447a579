"""A backup over a thin link. rclone's own limit makes the store slow."""

import os
import socket
import subprocess
from contextlib import contextmanager

import pytest

from tests.live.backup.test_backup import deployment_folder
from tests.live.everykind.engines import DEBIAN, REDIS, REDIS_6_2, VALKEY, deployment
from tests.live.servers import until
from tests.live.site import Site, TlsSite

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@contextmanager
def started(site, *arguments):
    command = [deployment_folder(site) / "bin/backup", *arguments]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, start_new_session=True) as process:
        try:
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, 9)


def ports_in_sentinels(site):
    return {r["port"] for port in site.sentinels for r in site.admin(port).sentinel_slaves(site.name)}


@pytest.mark.parametrize(
    ("build", "tls"), [(VALKEY, False), (REDIS, True), (REDIS_6_2, True), (DEBIAN, False)], ids=str
)
def test_sentinels_do_not_learn_of_a_snapshot_from_the_primary(tmp_path, build, tls):
    site = (TlsSite if tls else Site)(tmp_path, "sentinel", 3, engine=build.binary)
    site.write(f"backup: {{to: '{tmp_path}/store'}}\ntls: {tls}\n")
    try:
        site.apply()
        primary = site.admin(site.port)
        primary.mset({f"key:{n}": n for n in range(24)})
        primary.config_set("rdb-key-save-delay", 500_000)  # Sentinels read INFO every ten seconds
        with started(
            site, "take", "20200101-000001", deployment_folder(site) / str(site.port), "now"
        ) as take:
            assert take.wait(200) == 0, take.stderr.read()
        assert ports_in_sentinels(site) == set(site.servers[1:])
        assert site.run("backup", "verify", "20200101-000001", "--json").ok().json["keys"] == 24
    finally:
        site.destroy()


@pytest.mark.parametrize("command", ["restart", "apply"])
def test_the_replica_that_an_earlier_release_left_in_the_sentinels_is_removed(tmp_path, command):
    with deployment(VALKEY, tmp_path, "sentinel") as site:
        with socket.create_connection(("127.0.0.1", site.port)) as receiver:
            receiver.sendall(f"AUTH redkeep {site.password('admin')}\r\n".encode())
            receiver.recv(100)
            receiver.sendall(b"SYNC\r\n")
            until(lambda: 0 in ports_in_sentinels(site), seconds=60)
        site.run(command, *[f"local:{site.servers[2]}"] * (command == "restart"), "--yes").ok()
        assert 0 not in ports_in_sentinels(site)
