"""Faults while hosts upload snapshots and writes. The next run recovers, and damaged data is never restored."""

from __future__ import annotations

import os
import re
import shutil
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

import pytest
import redis

from tests.live.backup.test_backup import (
    Store,
    application,
    configure_backups,
    deployment_folder,
    flip_bit,
    run_backup_script,
    scheduled_backup,
)
from tests.live.backup.test_backup_writes import keys, timestamp, upload_writes
from tests.live.servers import available, free_port, until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(900)]

_DENIED = b"<Error><Code>AccessDenied</Code><Message>Access Denied.</Message></Error>"


class FaultyStore(Store):
    """A store behind a proxy that injects faults.

    ``on_first_megabyte`` is called when a connection has sent 1 MB; then the connection is closed. With
    ``refuses_deletes``, the store acts as if the credentials lacked that permission. With ``damages_snapshots``, it
    flips a bit of the newest snapshot when its receipt (the JSON file that completes the upload) arrives.
    """

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.on_first_megabyte: Callable[[], object] | None = None
        self.refuses_deletes = self.damages_snapshots = False
        self.port = free_port()
        self._listener = socket.create_server(("127.0.0.1", self.port))
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            client, _ = self._listener.accept()
            threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, suppress(OSError), socket.create_connection(("127.0.0.1", self.server_port)) as server:
            threading.Thread(target=_forward_replies, args=(server, client), daemon=True).start()
            try:
                self._forward_requests(client, server)
            finally:
                server.shutdown(socket.SHUT_RDWR)  # the other thread would keep the connection open

    def _forward_requests(self, client: socket.socket, server: socket.socket) -> None:
        sent = 0
        while data := client.recv(1 << 16):
            if self.refuses_deletes and re.match(rb"DELETE |POST \S*\?delete", data):
                client.sendall(
                    b"HTTP/1.1 403 Forbidden\r\nContent-Length: %d\r\n\r\n" % len(_DENIED) + _DENIED
                )
                return
            if self.damages_snapshots and re.match(rb"PUT \S*\d\.json", data):
                flip_bit(max(self.snapshots, key=lambda p: p.stat().st_mtime))
            server.sendall(data)
            sent += len(data)
            if self.on_first_megabyte and sent > 1 << 20:
                self.on_first_megabyte()
                return


def _forward_replies(server: socket.socket, client: socket.socket) -> None:
    with suppress(OSError):
        while data := server.recv(1 << 16):
            client.sendall(data)
        client.shutdown(socket.SHUT_WR)


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FaultyStore]:
    store = FaultyStore(tmp_path_factory.mktemp("store"))
    yield store
    store.stop()


@contextmanager
def expired(site: Site, store: FaultyStore) -> Iterator[None]:
    """Makes the credentials invalid."""
    file = deployment_folder(site) / "backup/credentials"
    text = file.read_text()
    file.write_text(text.replace("long-secret", "expired"))
    yield
    file.write_text(text)


@contextmanager
def cut(site: Site, store: FaultyStore) -> Iterator[None]:
    """Aborts every upload after 1 MB."""
    store.on_first_megabyte = lambda: None
    yield
    store.on_first_megabyte = None


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory, store: FaultyStore) -> Iterator[Site]:
    site = Site(tmp_path_factory.mktemp("alone"), "standalone", 1, engine=available()[0])
    configure_backups(site, store)
    try:
        site.apply()
        upload_writes(site)
        run_backup_script(site, "due")
        yield site
    finally:
        site.destroy()


def write_keys(site: Site, **values: int) -> int:
    """Writes the keys. Returns a timestamp whose restore includes them but no later writes."""
    with application(site) as client:
        for key, value in values.items():
            client.set(key, value)
    unix_time = int(time.time())
    time.sleep(5)  # later writes must be at least two seconds newer, and these must reach the disk
    return unix_time


def restore_at(site: Site, unix_time: int) -> dict[str, int]:
    site.run("restore", "--at", timestamp(unix_time), "--yes").ok()
    return keys(site)


def assert_upload_fails(site: Site, *words: str) -> None:
    result = run_backup_script(site, "writes")
    assert result.returncode, result.stdout
    for word in words:
        assert word in result.stderr


def backup_evidence(site: Site) -> str:
    """Returns the evidence of all findings of ``redkeep check`` about backups."""
    findings = site.run("check", "--json").json["findings"]
    return "".join(f["evidence"] for f in findings if f["rule"].startswith("backup-"))


def aof_segments(store: Store, site: Site) -> list[Path]:
    return sorted(store.bucket.rglob(f"{site.name}/chains/*/*/*.aof.gz.bin"), key=lambda p: p.stat().st_mtime)


def delete_snapshot(site: Site, store: Store) -> None:
    """Deletes the snapshot of the current backup interval, so that a new one is due."""
    for marker in (deployment_folder(site) / "backup").glob("done-*"):
        marker.unlink()
    store.stop()  # the store caches directory listings
    for folder in store.bucket.glob(f"redis/{site.name}/*-000000"):
        shutil.rmtree(folder)
    store.start()


def take_complete_snapshot(site: Site) -> None:
    until(lambda: not run_backup_script(site, "due").returncode, what="a snapshot")
    with application(site) as client:
        assert (scheduled_backup(site)["verified"], scheduled_backup(site)["keys"]) == (True, client.dbsize())


@pytest.mark.parametrize("fault", [cut])
def test_next_run_uploads_what_a_failed_run_could_not(
    site: Site, store: FaultyStore, fault: Callable[[Site, FaultyStore], AbstractContextManager[None]]
) -> None:
    upload_writes(site)
    delete_snapshot(site, store)
    first_time = write_keys(site, a=1)
    with application(site) as client:
        client.set("large", os.urandom(4 << 20))
    with fault(site, store):
        assert_upload_fails(site, "the backup store")
        assert "the backup store" in run_backup_script(site, "due").stderr
        assert "the backup store" in backup_evidence(site)
    assert not [
        b for b in site.run("backup", "list", "--json").json["backups"] if b["id"].endswith("-000000")
    ]
    take_complete_snapshot(site)
    with application(site) as client:
        client.delete("large")
    second_time = write_keys(site, a=2)
    upload_writes(site)
    assert not backup_evidence(site)
    assert (restore_at(site, second_time), restore_at(site, first_time)) == ({"a": 2}, {"a": 1})


@pytest.mark.safety
@pytest.mark.parametrize("command", ["writes", "due"])
def test_host_crash_during_upload_loses_no_backup(site: Site, store: FaultyStore, command: str) -> None:
    upload_writes(site)
    delete_snapshot(site, store)
    with application(site) as client:
        client.set("large", os.urandom(4 << 20))
    if command == "writes":
        stored = site.run("status", "--json").json["backup"]["writes"]
    else:
        (deployment_folder(site) / "backup/proved").write_text("1000000000")  # last success: long ago
    uploading = threading.Event()
    store.on_first_megabyte = uploading.set
    upload = subprocess.Popen([str(deployment_folder(site) / "bin/backup"), command], start_new_session=True)
    assert uploading.wait(60)
    os.killpg(upload.pid, signal.SIGKILL)
    upload.wait()
    store.on_first_megabyte = None
    if command == "writes":
        assert site.run("status", "--json").json["backup"]["writes"] == stored
    else:  # a restore of an earlier test can have left a backup of its own
        verified = [
            b["id"] for b in site.run("backup", "list", "--json").ok().json["backups"] if b["verified"]
        ]
        assert not any(each.endswith("-000000") for each in verified)
        assert ("no backup is verified yet" in backup_evidence(site)) == (not verified)
    take_complete_snapshot(site)
    with application(site) as client:
        client.delete("large")
    written_at = write_keys(site, a=3)
    upload_writes(site)
    assert not backup_evidence(site)
    assert restore_at(site, written_at)["a"] == 3


def test_the_next_run_replaces_a_snapshot_that_the_store_damaged(site: Site, store: FaultyStore) -> None:
    delete_snapshot(site, store)
    store.damages_snapshots = True
    assert "damaged in the store" in run_backup_script(site, "due").stderr
    store.damages_snapshots = False
    assert not scheduled_backup(site)["verified"]
    assert "damaged in the store" in backup_evidence(site)
    take_complete_snapshot(site)
    assert not backup_evidence(site)


def test_nothing_after_a_flipped_bit_is_restored(site: Site, store: Store) -> None:
    upload_writes(site)
    good_time = write_keys(site, b=1)
    upload_writes(site)
    bad_time = write_keys(site, b=2)
    upload_writes(site)
    flip_bit(aof_segments(store, site)[-1])
    site.run("restore", "--at", timestamp(bad_time), "--yes").error(1, "is damaged", "redkeep restore --at")
    assert keys(site)["b"] == 2
    assert restore_at(site, good_time)["b"] == 1


def test_restart_that_truncates_the_aof_starts_a_new_chain(site: Site, store: Store) -> None:
    """A chain is an AOF base and the commands after it. The server lost its last writes, and wrote others instead."""
    upload_writes(site)
    write_keys(site, c=1)
    upload_writes(site)
    server = site.admin(site.port)
    folder = Path(server.config_get("dir")["dir"]) / "appendonlydir"
    pid = server.info()["process_id"]
    file = max(folder.glob("*.incr.aof"), key=lambda p: p.stat().st_mtime)
    os.kill(pid, signal.SIGSTOP)
    os.truncate(file, file.stat().st_size - 5)
    os.kill(pid, signal.SIGKILL)
    until(lambda: server_responds(site), what="the server to be started again")
    upload_writes(site)  # the host has the cut file rewritten, and a later chain would begin at that new base
    written_at = write_keys(site, d=1, e=1, f=1)
    upload_writes(site)
    current_keys = keys(site)
    assert "c" not in current_keys
    assert restore_at(site, written_at) == current_keys


def server_responds(site: Site) -> bool:
    try:
        return bool(site.admin(site.port).ping())
    except redis.RedisError:
        return False


def count_verified_chains(site: Site) -> int:
    return run_backup_script(site, "chains").stdout.count('"proved"')


def has_pending_rewrite(site: Site) -> int:
    info = site.admin(site.port).info("persistence")
    return int(info["aof_rewrite_in_progress"] or info["aof_rewrite_scheduled"])


def test_next_aof_base_verifies_only_an_undamaged_chain(site: Site, store: Store) -> None:
    for damage in (False, True):
        upload_writes(site)
        write_keys(site, g=1)
        upload_writes(site)
        if damage:
            segment = aof_segments(store, site)[-1]
            segment.write_bytes(segment.read_bytes()[:-1] + b"?")
        site.admin(site.port).bgrewriteaof()
        until(lambda: not has_pending_rewrite(site))
        upload_writes(site)  # needed even without new writes
        before = count_verified_chains(site)
        result = run_backup_script(site, "prove_chain", str(site.port))
        assert (result.returncode, count_verified_chains(site) - before) == ((1, 0) if damage else (0, 1)), (
            result.stderr
        )
