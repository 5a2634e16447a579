"""What the engine's checker finds, what only a load finds, and what a restore does with backups that lack a proof."""

import gzip
import hashlib
import json
import subprocess

import pytest

from tests.live.everykind.engines import DEBIAN, REDIS, VALKEY, upload_writes
from tests.live.servers import until

from .test_backup import deployment_folder, flip_bit, run_backup_script
from .test_restore_files import deployed

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

KEY = b"\x00\x01k\x01v"


def rdb(body, checksum=bytes(8)):
    """A checksum of zeros is not compared."""
    return b"REDIS0010\xfe\x00" + body + b"\xff" + checksum


#: a file, and whether it passes the checker alone, and the checker with a load
FILES = {
    "intact": (rdb(KEY), True, True),
    "wrong checksum": (rdb(KEY, b"12345678"), False, False),
    "cut off": (rdb(KEY)[:-10], False, False),
    "unknown type": (rdb(b"\x63\x01k\x01v"), False, False),
    "broken hash": (rdb(b"\x10\x01h\x0b\x0b\0\0\0\x02\0\x8f\x01\x02\x01\xff"), False, False),
    "a key twice": (rdb(KEY * 2), True, False),
    "a function that does not compile": (rdb(b"\xf5\x0e#!lua name=f\n(" + KEY), True, False),
}


@pytest.fixture(
    scope="module",
    params=[DEBIAN, VALKEY, REDIS],
    ids=str,
)
def site(request, tmp_path_factory):
    with deployed(tmp_path_factory.mktemp("verified"), request.param, "standalone", 1) as site:
        yield site


def store(site, name, content):
    script = (
        '. "$0"; RCLONE_CONFIG_BACKUP_PASSWORD=$($RCLONE obscure -- "$BACKUP_KEY") $RCLONE rcat "backup:$1"'
    )
    command = ["bash", "-c", script, deployment_folder(site) / "backup/settings", name]
    subprocess.run(command, input=content, check=True, capture_output=True)


@pytest.mark.safety("debian")
@pytest.mark.parametrize("site", [DEBIAN], indirect=True, ids=str)
def test_a_restore_checks_an_unverified_backup_and_names_a_damaged_one(site):
    client, ids = site.client(), []
    for value in ("old", "unverified", "damaged"):
        client.set("marker", value)
        backup = site.run("backup", "now", "--json").ok().json
        assert backup["verified_by"] == "load"
        ids.append(backup["id"])
    folder = site.run.folder / "store"
    next(folder.glob(f"*/{ids[1]}/*.proof.json.bin")).unlink()
    flip_bit(next(folder.glob(f"*/{ids[2]}/*.rdb.gz.bin")))
    site.run("backup", "verify").error(1, "damaged")
    assert "backup-unproven" in [each["rule"] for each in site.run("check", "--json").json["findings"]]
    status = " ".join(site.run("status").stdout.split())
    assert ("the last backup failed" in status, "Backup: verified" in status) == (True, False)
    site.run("restore", ids[2], "--yes").error(4, "damaged")
    said = " ".join(site.run("restore", "--yes", "--no-safety-copy").ok().stderr.split())
    assert f"skipped, because it is damaged: {ids[2]}" in said
    assert client.get("marker") == b"unverified"


@pytest.mark.parametrize("site", [VALKEY], indirect=True, ids=str)
def test_backup_now_fails_without_a_verified_backup(site):
    (settings,) = deployment_folder(site).glob("*/conf/gate.env")
    text = settings.read_text()
    settings.write_text(text + "SERVER=/bin/false\n")
    try:
        result = site.run("backup", "now", "--json")
    finally:
        settings.write_text(text)
    assert (result.status, result.json["verified"], result.json["damaged"]) == (1, False, False)
    assert site.run("backup", "verify", result.json["id"], "--json").ok().json["verified"]


@pytest.mark.parametrize("kind", FILES)
def test_files_that_a_server_has_sent_with_a_fault(site, kind):
    content, *expected = FILES[kind]
    store(site, "faults/h-1.rdb.gz", gzip.compress(content))
    store(site, "faults/h-1.json", json.dumps({"sha256": hashlib.sha256(content).hexdigest()}).encode())
    results = [run_backup_script(site, "prove", "faults", "h-1", *more) for more in (["only-check"], [])]
    assert [each.returncode == 0 for each in results] == expected, results


@pytest.mark.parametrize("build", [VALKEY, DEBIAN], ids=str)
def test_stored_writes_are_verified_without_memory_for_a_temporary_server(build, tmp_path):
    with deployed(tmp_path, build, "standalone", 1, "persistence: rdb+aof\n") as site:
        folder, server = deployment_folder(site) / "backup", site.admin(site.port)
        with (folder / "settings").open("a") as settings:
            settings.write(f"LOAD_SPARE_MIB={1 << 30}\n")
        server.pipeline().set("k", "v").incr("n").execute()
        upload_writes(site)
        server.bgrewriteaof()
        until(lambda: not server.info()["aof_rewrite_in_progress"])
        upload_writes(site)
        unproved = folder / f"chain-{site.port}/unproved"
        unproved.write_text("1\n")
        result = run_backup_script(site, "prove_chain", str(site.port))
        assert result.returncode == 0, result.stderr
        assert int(unproved.read_text()) > 1
