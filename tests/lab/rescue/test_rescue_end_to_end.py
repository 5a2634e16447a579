"""End to end: from the disk of a compromised server to a running service."""

from __future__ import annotations

import shlex
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest
from redis import Redis

from tests.lab.conftest import LabFactory
from tests.lab.lab import Lab
from tests.lab.site import Site
from tests.rescue import databases, disks, olddisk
from tests.rescue.webserver import commands

PICTURE = b"\xff\xd8\xff the picture of a customer"
HOSTS = ("a11", "a12")


def ext4(root: Path, folder: Path) -> Path:
    """The image of a disk with one partition."""
    return disks.partitioned(folder / "disk.img", ("83", disks.ext4(root, folder / "part", 256 * disks.MIB)))


def xfs(root: Path, folder: Path) -> Path:
    """A boot partition, and XFS in a logical volume, as a qcow2 image."""
    system = disks.xfs(root, folder / "xfs")
    group = disks.lvm(folder / "lvm", "centos", ("root", system))
    (folder / "boot-files").mkdir()
    boot = disks.ext4(folder / "boot-files", folder / "boot", 16 * disks.MIB)
    raw = disks.partitioned(folder / "raw", ("83", boot), ("8e", group))
    return disks.qcow2(raw, folder / "disk.qcow2")


def make_compromised(root: Path, state: str) -> None:
    """Creates an append-only file flushed by a worm, a MySQL data directory, and a picture."""
    olddisk.infected(olddisk.clean(root))
    olddisk.put(root, "/data/upload/2024/photo.jpg", PICTURE)
    shutil.rmtree(root / "var/lib/mysql")
    databases.mysql55_data(state, root / "var/lib/mysql")
    data = root / "var/lib/redis"
    shutil.rmtree(data)
    data.mkdir()
    socket = data / "s"
    command = ["redis-server", "--port", "0", "--unixsocket", str(socket), "--dir", str(data)]
    server = subprocess.Popen([*command, "--appendonly", "yes", "--save", ""], stdout=subprocess.DEVNULL)
    try:
        deadline = time.monotonic() + 60
        while not socket.exists():
            assert time.monotonic() < deadline
            time.sleep(0.05)
        with Redis(unix_socket_path=str(socket)) as client:
            fill(client)
            client.flushall()
            client.set("backup1", f"\n\n{olddisk.CRON}\n\n")
    finally:
        server.terminate()
        server.wait(60)
    socket.unlink(missing_ok=True)


def fill(client: Any) -> None:
    for number in range(300):
        client.set(f"user:{number}", f"name {number}")
    client.hset("cart:7", mapping={"apple": 3, "pear": 1})
    client.set("session:1", "soon over", ex=500_000)


@pytest.mark.timeout(1800)
def test_services_are_rebuilt_from_a_disk_image(fresh_lab: LabFactory, tmp_path: Path) -> None:
    disks.need("redis-server", "mariadbd", "mariadb")
    make_compromised(tmp_path / "root", "crashed")
    image = xfs(tmp_path / "root", tmp_path)
    image_digest = disks.sha256_of(image)
    lab = fresh_lab(HOSTS)
    site = Site.at(lab, tmp_path / "desk")
    run = site.run

    inspection = run("rescue", "inspect", image, "--mount", "--json").json
    assert inspection["intrusion"], "the disk has many signs of intrusion"
    run("rescue", "extract", image, "bundle", "--mount").ok()
    run("rescue", "plan", "bundle", "--ssh-from", "198.51.100.7", *host_options(lab)).ok()
    assert "every connection now needs a password" in (run.folder / "rebuild/REBUILD.md").read_text()

    # Redis: plan, deploy, import
    planned = run.folder / "rebuild/redkeep.yaml"
    shutil.copy(planned, run.folder / "redkeep.yaml")
    assert site.apply()["verified"]["ok"]
    options = ("--before-flush", "--without-intruders", "--into", "redkeep.yaml")
    imported = run("rescue", "redis", "bundle", *options, "--json").ok().json
    assert imported, imported
    lab.call(lambda: assert_data_restored(site), "a12")
    assert_healthy(site)

    # MySQL: dump, then load into Debian's MariaDB on the new host
    dumped = run("rescue", "mysql", "bundle", "--out", "dump")
    assert dumped.status == 1, dumped.transcript
    load_dump(lab, run.folder / "dump", "uncertain")

    # nginx: with the planned configuration, and the rescued picture
    set_up_nginx(lab, run.folder)
    for port in (80, 443):  # as in the planned security group
        lab.network.open_port(port)
    url, resolve = "https://shop.example/upload/2024/photo.jpg", f"shop.example:443:{lab['a12'].public}"
    curl = ["curl", "-sk", "-o", str(tmp_path / "got"), "-w", "%{http_code}", "--resolve", resolve, url]
    deadline = time.monotonic() + 60
    while (status := lab.run(curl).stdout) != "200":  # the reload is asynchronous
        assert time.monotonic() < deadline, status
        time.sleep(0.2)
    assert (tmp_path / "got").read_bytes() == PICTURE
    assert disks.sha256_of(image) == image_digest


def host_options(lab: Lab) -> list[str]:
    host = lab["a11"]
    return [
        "--host", f"a11=root@{host.public},private={host.private},public={host.public},zone=aliyun/z1",
    ]  # fmt: skip


def assert_data_restored(site: Site) -> None:
    """Reads the data with the application's connection settings."""
    with site.client() as client:
        assert client.get("user:299") == "name 299"
        assert client.hgetall("cart:7") == {"apple": "3", "pear": "1"}
        assert 0 < client.ttl("session:1") <= 500_000
        assert client.dbsize() == 302
        assert client.get("backup1") is None


def assert_healthy(site: Site) -> None:
    findings = site.run("check", "--json").json["findings"]
    assert not [f for f in findings if f["severity"] == "error"], findings


def load_dump(lab: Lab, dump: Path, subfolder: str) -> None:
    """Loads the dump into an independently installed server, and runs its verification queries. Tables read without
    their redo log are ``uncertain`` and cannot be verified.
    """
    install(lab, "a12", "mariadb-server")
    copy = lab.root_of("a12") / "root/dump"
    shutil.copytree(dump, copy)
    lab.exec("a12", f"cd /root/dump && for f in {subfolder}/*.sql; do mariadb <$f || exit; done", timeout=240)
    lab.exec(
        "a12", "cd /root/dump && mariadb --batch --skip-column-names <verify.sql | diff verify.expected -"
    )


def set_up_nginx(lab: Lab, folder: Path) -> None:
    """Runs the commands of REBUILD.md for site files and nginx unchanged, except certbot."""
    install(lab, "a12", "nginx")
    text = (folder / "rebuild/REBUILD.md").read_text()
    script = commands(text, "The sites' files") + "\n" + commands(text, "nginx").partition("ssh -t ")[0]
    assert "redkeep rescue tar" in script
    assert "nginx -t" in script
    preamble = f"""set -e
        PATH={Path(sys.executable).parent}:$PATH NEW=root@{lab["a12"].public}
        ssh() {{ command ssh -F {lab.ssh.config} "$@"; }}
        """
    result = lab.run(["sh", "-c", preamble + script], cwd=folder / "rebuild")
    assert result.returncode == 0, result.stderr


def install(lab: Lab, host: str, package: str) -> None:
    lab.exec(
        host,
        f"export DEBIAN_FRONTEND=noninteractive; apt-get update -qq && apt-get install -qqy {shlex.quote(package)}",
        timeout=600,
    )
