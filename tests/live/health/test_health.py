"""``status``, ``check`` and ``apply`` give one judgement of health, and the command that it names ends the problem."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.live.servers import Binary, available, delete_data, until
from tests.live.site import Site, StoredRequests
from tests.pairing import paired

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


def deployed(folder: Any, engine: Any, mode: str, count: int, text: str) -> Iterator[Site]:
    site = Site(folder, mode, count, engine=engine)
    site.write(text)
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    yield from deployed(tmp_path_factory.mktemp("health"), available()[0], "sentinel", 2, "replicas: 1\n")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    yield from deployed(tmp_path_factory.mktemp("health"), available()[-1], "cluster", 6, "replicas: 1\n")


def send(site: Site, ports: Any, command: str) -> None:
    for port in ports:
        with site.admin(port) as node:
            node.execute_command(*shlex.split(command.replace("NAME", site.name)))


def ports_of(site: Site, role: str) -> list[int]:
    return [port for port, its_role in site.roles().items() if its_role == role]


def ill(site: Site, topic: str, words: str, verdict: str = "error") -> dict[str, Any]:
    """Waits until ``status`` reports the problem, asserts that ``check`` agrees, and returns the problem."""

    def reported() -> Any:
        status = site.run("status", "--json").json
        return any(words in text for text in status["problems"]) and status

    status = until(reported, seconds=60, what=words)
    assert (status["state"], status["health"][topic]) == ("down" if topic == "writes" else "degraded", "no")
    check = site.run("check", "--json")
    assert (check.status, check.json["verdict"]) == (3 if verdict == "error" else 0, verdict), (
        check.transcript
    )
    assert (check.json["health"]["state"], check.json["health"][topic]) == (status["state"], "no")
    return next(problem for problem in status["health"]["problems"] if words in problem["text"])


def assert_healthy(site: Site) -> None:
    status = site.run("status", "--json").ok().json
    assert (status["state"], status["problems"]) == ("ok", [])
    assert (status["health"]["writes"], status["health"]["failover"]) == ("yes", "yes")


def test_looking_at_a_healthy_deployment_writes_no_key(site: Site) -> None:
    with site.admin(ports_of(site, "master")[0]) as primary:
        before = primary.info("persistence")["rdb_changes_since_last_save"]
        assert_healthy(site)
        assert site.run("check", "--json").ok().json["health"]["state"] == "ok"
        assert primary.info("persistence")["rdb_changes_since_last_save"] == before
        assert primary.dbsize() == 0


def test_a_primary_that_lacks_replicas_for_min_replicas_is_down(site: Site) -> None:
    send(site, site.servers, "CONFIG SET min-replicas-to-write 2")
    ill(site, "writes", "NOREPLICAS")
    assert site.run("apply", "--yes", "--json").ok().json["health"]["state"] == "ok"


def test_paused_writes_are_down_until_the_named_command_runs(cluster: Site) -> None:
    send(cluster, ports_of(cluster, "master")[:1], "CLIENT PAUSE 200000 WRITE")
    problem = ill(cluster, "writes", "does not complete a write")
    cluster.run(*shlex.split(problem["command"])[1:]).ok()
    assert_healthy(cluster)


def test_replicas_that_may_not_be_promoted_prevent_a_failover(site: Site) -> None:
    send(site, ports_of(site, "slave"), "CONFIG SET replica-priority 0")
    assert ill(site, "failover", "replica-priority 0")["command"] == "redkeep apply"
    site.apply()
    assert_healthy(site)


def test_cluster_replicas_that_may_not_be_promoted_prevent_a_failover(cluster: Site) -> None:
    assert_healthy(cluster)
    send(cluster, ports_of(cluster, "slave")[:1], "CONFIG SET cluster-replica-no-failover yes")
    problem = ill(cluster, "failover", "cluster-replica-no-failover yes")
    cluster.run(*shlex.split(problem["command"])[1:]).ok()
    assert_healthy(cluster)


def test_a_half_done_restore_is_not_ok(site: Site) -> None:
    stored = StoredRequests(site.admin(site.port))
    stored.put(restore={"id": "20260101-000000", "kept": ""})
    try:
        assert ill(site, "deployment", "restore")["command"] == "redkeep restore 20260101-000000"
    finally:
        stored.put()


def test_apply_restores_the_sentinels_emptied_password(site: Site) -> None:
    send(site, site.sentinels, "SENTINEL SET NAME auth-pass ''")
    assert ill(site, "failover", "cannot log in to")["command"] == "redkeep apply"
    assert {step["action"] for step in site.apply()} == {"restore-sentinel"}
    assert_healthy(site)


@pytest.mark.parametrize(
    "command",
    [
        "SENTINEL SET NAME auth-user default",
        "SENTINEL SET NAME quorum 3",
        "SENTINEL SET NAME down-after-milliseconds 600000",
        "SENTINEL SET NAME failover-timeout 600000",
        "SENTINEL SET NAME parallel-syncs 5",
        "SENTINEL CONFIG SET sentinel-user default",
        "SENTINEL CONFIG SET sentinel-pass wrong",
        "SENTINEL CONFIG SET announce-ip ''",
        "SENTINEL CONFIG SET announce-port 1",
        "SENTINEL REMOVE NAME",
        "ACL SETUSER sentinel off",
        "ACL DELUSER gate",
    ],
)
def test_plan_sees_a_sentinel_that_was_changed_by_hand(site: Site, command: str) -> None:
    send(site, site.sentinels[:1], command)
    assert_restored(site, site.sentinels[0])


@pytest.mark.parametrize(
    "command",
    [
        "CONFIG SET masterauth wrong",
        "CONFIG SET masteruser default",
        "CONFIG SET requirepass other",
        "ACL SETUSER sentinel -slaveof -replicaof",
        "ACL SETUSER replication off",
        "ACL DELUSER sentinel",
    ],
)
def test_plan_sees_a_replica_that_was_changed_by_hand(site: Site, command: str) -> None:
    (replica,) = ports_of(site, "slave")
    send(site, [replica], command)
    assert_restored(site, replica)


def test_apply_makes_sentinels_log_in_again_after_a_user_was_repaired_by_hand(site: Site) -> None:
    replica = ports_of(site, "slave")
    send(site, replica, "ACL SETUSER sentinel off")
    send(site, replica, "CLIENT KILL USER sentinel")
    ill(site, "failover", "cannot log in to")
    send(site, replica, "ACL SETUSER sentinel on")
    assert {step["action"] for step in site.apply()} == {"restore-sentinel"}
    assert_healthy(site)


def assert_restored(site: Site, port: int) -> None:
    assert site.run("status", "--json").json["state"] == "degraded"
    assert f"local:{port}" in {step["node"] for step in site.run("plan", "--json").json["steps"]}
    site.apply()
    assert_healthy(site)
    assert site.run("plan", "--json").ok().json["steps"] == []


def test_a_damaged_newest_backup_is_not_ok_until_another_one_is_taken(tmp_path: Path) -> None:
    text = f"replicas: 0\naccept_risk: true\nbackup: {{to: {tmp_path}/store, every: 1h}}\n"
    with contextmanager(deployed)(tmp_path, available()[0], "standalone", 1, text) as site:
        site.run("backup", "now").ok()
        (data_folder(site, site.port).parents[1] / "backup/due-ran").touch()  # as if cron ran the script
        (snapshot,) = (tmp_path / "store").rglob("*.rdb.gz.bin")
        snapshot.write_bytes(snapshot.read_bytes()[:-1])
        assert site.run("backup", "verify").status == 1
        assert ill(site, "backups", "the last backup failed", "warning")["command"] == "redkeep backup now"
        site.run("backup", "now").ok()
        assert site.run("status", "--json").ok().json["state"] == "ok"


def data_folder(site: Site, port: int) -> Path:
    with site.admin(port) as server:
        return Path(server.config_get("dir")["dir"])


def test_apply_restores_the_modes_of_files_and_folders(site: Site) -> None:
    data = data_folder(site, site.port)
    modes = {data: 0o700, data.parents[1] / "bin/gate": 0o755, data.parents[1] / "secrets.json": 0o600}
    for path in modes:
        path.chmod(0o744)
    assert site.apply()
    assert {path: path.stat().st_mode & 0o777 for path in modes} == modes


@pytest.mark.safety("standalone-1-*-False-*")
@pytest.mark.parametrize(
    ("mode", "count", "text", "keep_folder", "engine"),
    paired(
        [
            ("standalone", 1, "replicas: 0\npersistence: rdb+aof\n", False),
            ("standalone", 1, "replicas: 0\npersistence: rdb+aof\n", True),
            ("standalone", 2, "replicas: 1\npersistence: rdb\n", False),
            ("sentinel", 2, "replicas: 1\n", False),
        ],
        available(),
    ),
    ids=str,
)
def test_apply_keeps_the_keys_of_a_primary_whose_data_folder_was_deleted(
    tmp_path: Path, engine: Binary, mode: str, count: int, text: str, keep_folder: bool
) -> None:
    keys = [f"key:{number}" for number in range(200)]
    with contextmanager(deployed)(tmp_path, engine, mode, count, f"{text}accept_risk: true\n") as site:
        client = site.client()
        for key in keys:
            client.set(key, key)
        folder = data_folder(site, site.port)
        delete_data(folder, keep_folder=keep_folder)
        if keep_folder:
            (folder / "server.log").touch()  # the server's next message would create it
        assert f"the files in {folder} were deleted" in str(site.run("status", "--json").json["problems"])
        site.apply()
        assert site.run("status", "--json").ok().json["state"] == "ok"
        site.run("restart", f"local:{site.port}", "--yes", "--applications-ready").ok()
        client = site.client()
        assert [client.get(key) for key in keys] == [key.encode() for key in keys]


def test_a_cluster_changes_only_after_a_server_has_left_its_deleted_folder(tmp_path: Path) -> None:
    """That server would exit, with the only copy of its keys, when it cannot save the change."""
    text = "shards: 3\nreplicas: {}\naccept_risk: true\n"
    with contextmanager(deployed)(tmp_path, available()[-1], "cluster", 6, text.format(0)) as site:
        site.admin(site.port).set("{b}only", "here")
        delete_data(data_folder(site, site.port))
        others = ("--from", f"local:{site.port + 1}", "--to", f"local:{site.port + 2}")
        site.run("reshard", *others, "--slots", "10", "--yes").error(4, "redkeep apply")
        site.write(text.format(1))
        site.apply()
        assert site.client().get("{b}only") == b"here"
