"""Backups to a real S3 server are complete, encrypted and verified. A bad backup is never reported as good."""

from __future__ import annotations

import fcntl
import os
import re
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.live.servers import available, downloaded, free_port, until
from tests.live.site import Site, StoredRequests

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

KEYS = 300
CREDENTIALS = {"AWS_ACCESS_KEY_ID": "shop", "AWS_SECRET_ACCESS_KEY": "long-secret"}


class Store:
    """An S3 server with one bucket, whose objects are files in ``bucket``."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.port = folder, free_port()
        self.server_port = self.port
        self.bucket = folder / "shop-backups"
        self.bucket.mkdir(parents=True)
        self.start()

    def start(self, *wrapper: str) -> None:
        """Starts the server. ``wrapper`` is a command such as ``unshare``."""
        key_pair, address = ",".join(CREDENTIALS.values()), f"127.0.0.1:{self.server_port}"
        options = ["serve", "s3", "--auth-key", key_pair, "--addr", address, str(self.folder)]
        self.process = subprocess.Popen([*wrapper, downloaded("rclone"), *options], stderr=subprocess.DEVNULL)
        until(lambda: listens(self.server_port), what="the store")

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    @property
    def snapshots(self) -> list[Path]:
        return sorted(self.bucket.rglob("*.rdb.gz.bin"))


def flip_bit(file: Path) -> None:
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 1
    file.write_bytes(content)


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    store = Store(tmp_path_factory.mktemp("store"))
    yield store
    store.stop()


def application(site: Site) -> Any:
    """Returns a client of the current primaries. Closing this client closes all its connections."""
    if site.mode == "cluster":
        return site.client()
    return site.app(site.password(), next(port for port, role in site.roles().items() if role == "master"))


def configure_backups(site: Site, store: Store) -> None:
    to = f"s3:http://127.0.0.1:{store.port}/shop-backups/redis"
    # a long interval, so that all tests run within one backup interval
    site.write(f"backup: {{to: '{to}', every: 7d, environment: [{', '.join(CREDENTIALS)}]}}\n")
    site.run.environment = {**site.run.environment, **CREDENTIALS}


def deployment_folder(site: Site) -> Path:
    return StoredRequests(site.admin(site.port)).file.parent


def run_backup_script(site: Site, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs the backup script, as the timer does."""
    command = [str(deployment_folder(site) / "bin/backup"), *arguments]
    # In a session of its own, the script's low priority does not put it behind all other tests.
    return subprocess.run(
        command, capture_output=True, text=True, timeout=600, check=False, start_new_session=True
    )


def scheduled_backup(site: Site) -> dict[str, Any]:
    """Returns the scheduled backup of the current backup interval."""
    backups = site.run("backup", "list", "--json").ok().json["backups"]
    return dict(next(b for b in backups if b["id"].endswith("-000000")))


def complete_backup(site: Site) -> str:
    """Returns the ID of a backup that has all keys. Takes a backup if there is none."""
    backups = site.run("backup", "list", "--json").ok().json["backups"]
    existing_id = next((b["id"] for b in backups if b["keys"] == KEYS), "")
    return str(existing_id or site.run("backup", "now", "--json").ok().json["id"])


def flush(site: Site) -> None:
    with application(site) as client:
        client.flushall(**({"target_nodes": "primaries"} if site.mode == "cluster" else {}))


@pytest.fixture(scope="module", params=["cluster", "sentinel"])
def site(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, store: Store
) -> Iterator[Site]:
    """A Cluster with the oldest engine and its CLI, or Sentinels with the newest engine, which might have no CLI."""
    cluster = request.param == "cluster"
    engine = available()[0 if cluster else -1]
    site = Site(tmp_path_factory.mktemp(request.param), request.param, 6 if cluster else 3, engine=engine)
    configure_backups(site, store)
    try:
        site.apply()
        with application(site) as client:
            for i in range(KEYS):
                client.set(f"key:{i}", f"plain text {i}")
        yield site
    finally:
        site.destroy()


#: For tests whose subject is the same in every mode.
in_one_mode = pytest.mark.parametrize("site", ["sentinel"], indirect=True)


def test_backup_is_complete_encrypted_and_verified(site: Site, store: Store) -> None:
    backup = site.run("backup", "now", "--json").ok().json
    assert (backup["keys"], backup["verified"]) == (KEYS, True)
    assert len(backup["shards"]) == (3 if site.mode == "cluster" else 1)
    roles = site.roles()
    assert {roles[int(shard["node"].rpartition("-")[2])] for shard in backup["shards"]} == {"slave"}
    assert site.run("backup", "list", "--json").ok().json["backups"][0]["id"] == backup["id"]
    assert not any(b"plain text" in file.read_bytes() for file in store.bucket.rglob("*") if file.is_file())
    assert site.run("backup", "key").ok().stdout.strip() == site.password("backup")


def test_restore_is_saved_on_every_server_and_is_not_reported_as_a_flush(tmp_path: Path) -> None:
    site = Site(tmp_path, "standalone", 2, engine=available()[0])
    store = Store(tmp_path / "store")
    configure_backups(site, store)
    with (tmp_path / "redkeep.yaml").open("a") as file:
        file.write("persistence: rdb\nreplicas: 1\n")
    try:
        site.apply()
        site.client().set("restored", "v")
        # The replica sends the backup, and gets writes only a moment after its first sync.
        until(lambda: all(site.admin(port).dbsize() == 1 for port in site.servers))
        backup = site.run("backup", "now", "--json").ok().json
        assert backup["keys"] == 1
        site.run("restore", backup["id"], "--yes").ok()
        for port in site.servers:
            assert b"restored" in Path(site.admin(port).config_get("dir")["dir"], "dump.rdb").read_bytes()
        assert "data-flushed" not in site.run("check", "--json").stdout
    finally:
        store.stop()
        site.destroy()


@in_one_mode
def test_restore_after_flushall_brings_back_all_or_selected_keys_and_can_be_undone(site: Site) -> None:
    backup = site.run("backup", "now", "--json").ok().json
    with application(site) as client:
        client.flushall(**({"target_nodes": "primaries"} if site.mode == "cluster" else {}))
        client.set("later", "a write after the accident")
        restored = site.run("restore", backup["id"], "--yes", "--json").ok().json
        assert (restored["compared"], restored["different"]) == (KEYS, 0)
        assert [client.get(f"key:{i}") for i in range(KEYS)] == [
            f"plain text {i}".encode() for i in range(KEYS)
        ]
        assert client.get("later") is None
        site.run("restore", restored["kept"], "--yes").ok()
        assert client.get("later") == b"a write after the accident"
        site.run("restore", backup["id"], "--yes").ok()
        client.set("key:7", "changed")
        client.set("other", "stays")
        by_pattern = site.run("restore", backup["id"], "--keys", "key:7*", "--yes", "--json").ok().json
        assert (by_pattern["compared"], by_pattern["different"]) == (11, 0)  # 7, 70 to 79
        assert (client.get("key:7"), client.get("other")) == (b"plain text 7", b"stays")
        site.run("rescue", "redis", by_pattern["kept"], "--into", "redkeep.yaml", "--replace").ok()
        assert client.get("key:7") == b"changed"
        single_key = site.run("restore", backup["id"], "--keys", "key:7", "--yes", "--json").ok().json
        assert (single_key["compared"], client.get("key:7")) == (1, b"plain text 7")
        client.delete("other")


def test_keys_are_restored_beside_the_live_ones_or_into_a_file(site: Site) -> None:
    backup_id = complete_backup(site)
    with application(site) as client:
        client.set("key:7", "changed")
        with_prefix = (
            site.run("restore", backup_id, "--keys", "key:7*", "--prefix", "[old]", "--yes", "--json")
            .ok()
            .json
        )
        assert (with_prefix["compared"], client.get("[old]key:7")) == (11, b"plain text 7")
        assert client.delete(*(f"[old]key:{i}" for i in range(KEYS))) == 11
        site.run("restore", backup_id, "--keys", "key:7*", "--out", "some.rdb").ok()
        site.run("restore", backup_id, "--out", "some.rdb").error(2, "would overwrite an existing file")
        assert client.get("key:7") == b"changed"
        site.run("rescue", "redis", "some.rdb", "--into", "redkeep.yaml", "--replace").ok()
        assert client.get("key:7") == b"plain text 7"


@in_one_mode
def test_restore_into_a_deployment_of_another_name_and_mode(site: Site, store: Store) -> None:
    other = Site(site.run.folder / "other", "standalone", 1, engine=available()[-1])
    other.run.folder.mkdir()
    other.run.environment = site.run.environment  # local deployments are below HOME
    other.write()
    command = ("restore", complete_backup(site), "--into", "other/redkeep.yaml", "--yes", "--json")
    try:
        other.apply()
        with application(other) as client:
            client.set("own", "before")
            admin = other.admin(other.port)
            admin.function_load("#!lua name=own\nredis.register_function('own', function() end)")
            safety_backup = site.run(*command).ok().json["kept"]
            assert (client.dbsize(), client.get("key:7"), client.get("own")) == (KEYS, b"plain text 7", None)
            assert "own" not in str(admin.function_list())
            site.run(
                "rescue", "redis", safety_backup, "--into", "other/redkeep.yaml", "--with-functions"
            ).ok()
            assert (client.get("own"), "own" in str(admin.function_list())) == (b"before", True)
            configure_backups(other, store)  # now the safety backup goes to the other deployment's store
            other.apply()
            safety_backup = site.run(*command).ok().json["kept"]
            (backup,) = other.run("backup", "list", "--json").ok().json["backups"]
            assert (backup["id"], backup["keys"], client.dbsize()) == (safety_backup, KEYS + 1, KEYS)
    finally:
        other.destroy()


@in_one_mode
def test_backup_with_a_flipped_bit_is_not_verified(site: Site, store: Store) -> None:
    backup = site.run("backup", "now", "--json").ok().json
    flip_bit(next(file for file in store.snapshots if backup["id"] in str(file)))
    site.run("backup", "verify").error(1, backup["id"], "damaged in the store")
    newest = site.run("backup", "list", "--json").ok().json["backups"][0]
    assert (newest["id"], newest["verified"], newest["keys"]) == (backup["id"], False, None)
    assert "DAMAGED" in site.run("backup", "list").ok().stdout


def test_backup_whose_snapshot_was_deleted_is_not_verified(site: Site, store: Store) -> None:
    backup_id = complete_backup(site)
    store.stop()  # the store caches directory listings
    next(file for file in store.snapshots if f"{site.name}/{backup_id}" in str(file)).unlink()
    store.start()
    listed = site.run("backup", "list", "--json").ok().json["backups"]
    assert [b["verified"] for b in listed if b["id"] == backup_id] == [False]
    site.run("restore", backup_id, "--yes").error(4, "damaged in the store")


@in_one_mode
def test_restore_replaces_functions_and_backs_them_up(site: Site) -> None:
    primaries = [site.admin(port) for port, role in site.roles().items() if role == "master"]

    def load_only(library: str) -> None:
        for server in primaries:
            server.function_flush()
            server.function_load(f"#!lua name={library}\nredis.register_function('total', function() end)")

    def libraries() -> list[str]:
        return re.findall(r"ours|intruder", str([server.function_list() for server in primaries]))

    load_only("ours")
    backup_id = site.run("backup", "now", "--json").ok().json["id"]
    flush(site)
    load_only("intruder")
    safety_backup = site.run("restore", backup_id, "--yes", "--json").ok().json["kept"]
    assert set(libraries()) == {"ours"}
    site.run("restore", safety_backup, "--yes").ok()
    assert set(libraries()) == {"intruder"}
    site.run("restore", backup_id, "--yes").ok()


@in_one_mode
def test_backup_fails_if_the_store_is_down(site: Site, store: Store) -> None:
    before = site.run("backup", "list", "--json").ok().json
    store.stop()
    try:
        site.run("backup", "now").error(1, "the backup store", "connection refused")
    finally:
        store.start()
    until(lambda: site.run("backup", "list", "--json").json == before, what="the store")


@in_one_mode
def test_wrong_access_keys_in_the_shell_do_not_replace_working_ones(site: Site) -> None:
    stored = deployment_folder(site) / "backup/credentials"
    before, mistyped = stored.read_text(), {"AWS_SECRET_ACCESS_KEY": "typo"}
    site.run("backup", "list", env=mistyped).ok()
    assert "keeps its access keys" in site.run("apply", "--yes", env=mistyped).ok().stderr
    assert stored.read_text() == before
    stored.write_text(before.replace("long-secret", "revoked"))
    site.run("backup", "list").error(1, "redkeep apply")
    site.apply()
    assert stored.read_text() == before


@in_one_mode
def test_a_copy_of_the_file_changes_neither_the_store_nor_the_schedule(site: Site) -> None:
    settings, text = deployment_folder(site) / "backup/settings", site.run.file.read_text()
    before, copy = settings.read_text(), site.run.folder / "copy.yaml"
    copy.write_text(text.replace("shop-backups/redis", "shop-backups/other"))
    site.run("backup", "list", "-f", "copy.yaml").error(2, "another backup store", "redkeep apply")
    copy.write_text(text.replace("every: 7d", "keep: {daily: 0}"))
    site.run("backup", "list", "-f", "copy.yaml").ok()
    assert settings.read_text() == before


@in_one_mode
def test_wrong_key_and_damaged_receipt_are_reported(site: Site, store: Store) -> None:
    # A receipt is the JSON file that records a finished upload.
    receipts = f"{site.name}/*/*[0-9].json.bin"
    if not any(store.bucket.rglob(receipts)):
        site.run("backup", "now").ok()
    wrong_key = {"REDKEEP_BACKUP_KEY": "another-key"}
    site.run("backup", "list", env=wrong_key).error(2, "different backup key", "unset REDKEEP_BACKUP_KEY")
    receipt = max(store.bucket.rglob(receipts))  # of a large store, only the last files are read again
    content = receipt.read_bytes()
    receipt.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
    result = site.run("backup", "list").ok()
    receipt.write_bytes(content)
    assert f"{receipt.parent.name}/{receipt.name.removesuffix('.bin')}" in result.stderr


@pytest.mark.timeout(900)  # scheduled backups run with low CPU priority, so other tests slow them down
@in_one_mode
def test_new_hosts_do_not_overwrite_the_last_backup_of_lost_hosts(site: Site) -> None:
    assert not (first := run_backup_script(site, "due")).returncode, first.stderr
    backup = scheduled_backup(site)
    assert (backup["keys"], backup["verified"]) == (KEYS, True)
    flush(site)
    markers = list((deployment_folder(site) / "backup").glob("done-*"))
    for old_id in ("", "20200101-000000"):  # no marker: new hosts; old marker: an interrupted backup
        for marker in markers:
            marker.write_text(old_id) if old_id else marker.unlink()
        assert not (second := run_backup_script(site, "due")).returncode, second.stderr
        assert scheduled_backup(site) == backup
    assert site.run("backup", "now", "--json").ok().json["keys"] == 0
    assert site.run("restore", "--yes", "--json").ok().json["compared"] == KEYS


@pytest.mark.timeout(900)
def test_a_change_of_the_source_neither_skips_nor_doubles_a_snapshot(site: Site, store: Store) -> None:
    def forget_snapshots() -> None:
        store.stop()  # the store caches directory listings
        for folder in store.bucket.glob(f"redis/{site.name}/*-000000"):
            shutil.rmtree(folder)
        store.start()

    assert not (first := run_backup_script(site, "due")).returncode, first.stderr
    backup = scheduled_backup(site)
    markers = list((deployment_folder(site) / "backup").glob("done-*"))
    for marker in markers:  # each server has left the snapshot to another one
        marker.write_text(f"left {backup['id']}\n")
    forget_snapshots()
    until(lambda: not run_backup_script(site, "due").returncode and scheduled_backup(site), what="a snapshot")
    backup = scheduled_backup(site)
    assert backup["verified"]

    replica = next(port for port, role in site.roles().items() if role == "slave")
    site.run("switchover", "--to", f"local:{replica}", "--yes").ok()
    for marker in markers:  # as on hosts that were off when the period began
        marker.write_text("20200101-000000\n")
    # The Sentinels learn the new primary's run ID a moment after the switchover.
    until(lambda: not run_backup_script(site, "due").returncode, what="a run of the timer that succeeds")
    assert scheduled_backup(site) == backup


@in_one_mode
def test_backup_stays_verified_if_the_temporary_server_does_not_start(site: Site) -> None:
    files = list(deployment_folder(site).glob("[0-9]*/conf/gate.env"))
    texts = [file.read_text() for file in files]
    backup_id = complete_backup(site)
    try:
        for file, text in zip(files, texts, strict=True):
            file.write_text(f"{text}\nSERVER=/bin/false\n")
        site.run("backup", "verify", backup_id).error(1, "check of the data files", "/bin/false")
    finally:
        for file, text in zip(files, texts, strict=True):
            file.write_text(text)
    assert complete_backup(site) == backup_id


@in_one_mode
def test_backup_is_verified_if_the_temporary_server_starts_after_the_download(
    site: Site, tmp_path: Path
) -> None:
    files = list(deployment_folder(site).glob("[0-9]*/conf/gate.env"))
    texts = [file.read_text() for file in files]
    backup_id = complete_backup(site)
    slow = tmp_path / "slow-server"
    slow.write_text(f'#!/bin/bash\n. {files[0]}.before\nsleep 3\nexec "$SERVER" "$@"\n')
    slow.chmod(0o755)
    Path(f"{files[0]}.before").write_text(texts[0])
    try:
        for file, text in zip(files, texts, strict=True):
            file.write_text(f"{text}\nSERVER={slow}\n")
        site.run("backup", "verify", backup_id).ok()
    finally:
        for file, text in zip(files, texts, strict=True):
            file.write_text(text)


@in_one_mode
def test_refused_restore_deletes_no_keys(site: Site) -> None:
    backup_id = complete_backup(site)
    with (deployment_folder(site) / "operator.lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        site.run("restore", backup_id, "--yes").error(1, "another operator")
    for port in site.servers:
        server = site.admin(port)
        server.config_set("maxmemory", server.info()["used_memory_startup"] + 1000)
    try:
        site.run("restore", backup_id, "--yes").error(4, "below maxmemory")
    finally:
        for port in site.servers:
            site.admin(port).config_set("maxmemory", 0)
    with application(site) as client:
        assert client.get("key:1") == b"plain text 1"


@in_one_mode
def test_interrupted_restore_continues_with_the_same_safety_backup(site: Site) -> None:
    backup_id = complete_backup(site)
    safety_backup = site.run("backup", "now", "--json").ok().json["id"]
    stored = StoredRequests(site.admin(site.port))
    stored.put(restore={"id": backup_id, "kept": safety_backup})
    flush(site)
    result = run_backup_script(
        site, "take", "20200102-000000", str(deployment_folder(site) / str(site.port)), "timer"
    )
    assert "a restore is unfinished" in result.stderr
    assert site.run("restore", backup_id, "--yes", "--json").ok().json["kept"] == safety_backup
    assert "restore" not in stored.requests


@in_one_mode
def test_backup_of_a_former_primary_is_not_verified(site: Site) -> None:
    backup_id = complete_backup(site)
    settings = deployment_folder(site) / "backup/settings"
    original = settings.read_text()
    settings.write_text(original + "HOST=cut-off\n")
    take = ("take", backup_id, str(deployment_folder(site) / str(site.port)))
    assert run_backup_script(site, *take, "timer").returncode == 4, "it discards a shard's second snapshot"
    result = run_backup_script(site, *take, "now")  # stores it, like two timers that end at the same moment
    settings.write_text(original)
    assert not result.returncode, result.stderr
    assert backup_id not in [
        b["id"] for b in site.run("backup", "list", "--json").json["backups"] if b["verified"]
    ]
    site.run("restore", backup_id, "--yes").error(4, "two nodes stored the same hash slots")


def test_no_backup_while_slots_move_or_two_servers_are_primaries(site: Site) -> None:
    roles = site.roles()
    primary, replica = (
        site.admin(next(p for p in site.servers if roles[p] == r)) for r in ("master", "slave")
    )
    if site.mode == "cluster":
        source = next(n for n in primary.cluster("nodes").values() if "myself" in n["flags"])
        target = next(
            n for n in primary.cluster("nodes").values() if "myself" not in n["flags"] and n["slots"]
        )
        slot = source["slots"][0][0]
        primary.execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", target["node_id"])
        try:
            site.run("backup", "now").error(1, "are moving")
        finally:
            primary.execute_command("CLUSTER", "SETSLOT", slot, "STABLE")
        return
    sentinel_pids = [
        redis.Redis(port=p, password=site.password()).info()["process_id"] for p in site.sentinels
    ]
    try:
        for pid in sentinel_pids:  # the Sentinels would demote the second primary
            os.kill(pid, signal.SIGSTOP)
        replica.replicaof("NO", "ONE")
        site.run("backup", "now").error(4, "two servers are primaries")
    finally:
        replica.replicaof("127.0.0.1", primary.get_connection_kwargs()["port"])
        for pid in sentinel_pids:
            os.kill(pid, signal.SIGCONT)
