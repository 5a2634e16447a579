"""Edits of the deployment file: refused beforehand, taken back, or really done. ``tests/sweep`` generates many more."""

from __future__ import annotations

import os
import re
import shutil
import signal
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis

from redkeep.cli.inputs import load_spec
from redkeep.doctor.check import refuse_all
from redkeep.model.engine.versions import Engine, Version
from redkeep.planning.edits.replay import logged_writes
from redkeep.run.observing import current_state
from redkeep.run.olderfile import older_file_risk
from redkeep.run.opening import open_deployment
from tests.cli import Redkeep
from tests.killed import killed_after
from tests.live.servers import Binary, available, downloaded, running, until
from tests.live.site import Site
from tests.live.traffic import Traffic
from tests.releases.released import Released, start
from tests.terminal import at_terminal

pytestmark = [pytest.mark.live, pytest.mark.timeout(900)]
each_engine = pytest.mark.parametrize("binary", available(), ids=str)
AOF, RDB = "persistence: rdb+aof\n", "persistence: rdb\n"
ACCOUNT = "accounts: {shop: {}}\n"
DENY = 'application: {deny: ["@hash"]}\n'


@contextmanager
def deployed(folder, text="", *, mode="standalone", count=1, engine=None, release=""):
    site = Site(folder, mode, count, engine=engine or available()[-1])
    site.old = release and Released.like(site.run, release)
    site.write(text)
    try:
        (site.old or site.run)("apply", "--yes").ok()
        yield site
    finally:
        site.write(text)
        site.destroy()


def edit(site, text, run=None):
    site.write(text)
    return (run or site.run)("apply", "--yes", "--applications-ready", "--json")


def settings(site):
    return [site.admin(port).config_get("*") | {"replicaof": "", "slaveof": ""} for port in site.servers]


def in_database(site, number, *commands):
    with redis.Redis(port=site.port, password=site.password(), db=number) as client:
        return [client.execute_command(*command.split()) for command in commands]


def write_hashes(site, user=None):
    password = site.password(f"account:{user}" if user else "app")
    with redis.Redis(port=site.port, username=user, password=password) as client:
        transaction = client.pipeline()
        for number in range(20):
            transaction.hset(f"hash:{number}", "field", number)
        transaction.execute()


def crash(site):
    admin = site.admin(site.port)
    before = admin.info("server")
    os.kill(before["process_id"], signal.SIGKILL)
    until(lambda: admin.info("server")["run_id"] != before["run_id"] and admin.ping(), seconds=60)


def append_only_file(server, folder):
    until(lambda: server.client().ping())
    return next(folder.glob("**/*.incr.aof"))


def findings(site, rule):
    return [f for f in site.run("check", "--json").json["findings"] if f["rule"] == rule]


@pytest.fixture(scope="module")
def sentinel(tmp_path_factory):
    with deployed(tmp_path_factory.mktemp("edits"), mode="sentinel", count=3) as site:
        site.client().mset({f"key:{number}": "x" * 1000 for number in range(8000)})
        in_database(site, 5, "SET other 1")
        yield site


@pytest.mark.parametrize(
    ("text", "status", "key"),
    [
        ("settings: {min-replicas-to-write: 5}", 4, "settings.min-replicas-to-write"),
        ("settings: {min-slaves-to-write: 5}", 4, "settings.min-slaves-to-write"),
        ("settings: {maxclients: 3}", 4, "settings.maxclients"),
        ("maxmemory: 2MiB\neviction: allkeys-lru\naccept_risk: true", 4, "maxmemory"),
        ("maxmemory: 6MiB\neviction: volatile-lru\naccept_risk: true", 4, "maxmemory"),
        ("settings: {maxmemory-clients: 2000}", 4, "settings.maxmemory-clients"),
        ("settings: {databases: 2}", 4, "settings.databases"),
        ("settings: {databases: 2000000000}", 1, "settings.databases"),
        ("settings: {repl-backlog-size: 1gb}\nmaxmemory: 100MiB", 4, "settings.repl-backlog-size"),
        (f"settings: {{repl-backlog-size: {2**63 - 1}}}", 4, "settings.repl-backlog-size"),
        ("settings: {repl-diskless-sync-delay: 5000}", 4, "settings.repl-diskless-sync-delay"),
        ("settings: {repl-backlog-size: 1}", 4, "settings.repl-backlog-size"),
        ("settings: {repl-timeout: 5}", 4, "settings.repl-timeout"),
        ("settings: {replica-priority: 0}", 4, "settings.replica-priority"),
        ("settings: {shutdown-on-sigterm: nosave}\npersistence: rdb", 4, "settings.shutdown-on-sigterm"),
        (
            "settings: {unixsocket: '/tmp/{port}.sock', unixsocketgroup: no-such}",
            1,
            "settings.unixsocketgroup",
        ),
        ("settings: {hz: 10000}", 1, "settings.hz"),
        ("settings: {timeout: soon, no-such: 1}", 1, "settings.no-such"),
        (
            "settings: {hz: 20, client-output-buffer-limit: normal 64 0 0}",
            1,
            "settings.client-output-buffer-limit",
        ),
    ],
)
def test_plan_and_apply_refuse_a_wrong_line(sentinel, text, status, key):
    before = settings(sentinel)
    error = edit(sentinel, text + "\n").error(status, f"redkeep.yaml:7: {key}")
    planned = sentinel.run("plan", "--json").error(status)
    used_memory = re.compile(r"[\d.]+ ?[KM]iB")  # it varies
    assert used_memory.sub("", str(planned)) == used_memory.sub("", str(error))
    assert settings(sentinel) == before
    assert edit(sentinel, "").ok().json["steps"] == []


def test_one_accepted_risk_does_not_accept_another(sentinel):
    result = edit(sentinel, "maxmemory: 6MiB\neviction: allkeys-lru\naccept_risk: [one-host]\n")
    result.error(4, "keys would be evicted", "accept_risk: [one-host, eviction]")
    assert sentinel.run("plan").status == 1
    assert sentinel.client().dbsize() >= 8000


def test_check_does_not_advise_to_save_a_foreign_primary(tmp_path):
    with (
        deployed(tmp_path, "replicas: 1\n", count=2) as site,
        running(available()[-1], tmp_path / "stray") as stray,
    ):
        site.admin(site.servers[1]).replicaof("127.0.0.1", stray.port)
        findings = site.run("check", "--json").json["findings"]
        (finding,) = (each for each in findings if each["rule"] == "replication-not-persisted")
        assert finding["fix"].strip() == "redkeep apply"


def test_a_hasty_failover_is_a_risk(sentinel):
    sentinel.write()
    sentinel.run.write(sentinel.run.file.read_text() + "failover: 200\n")
    assert "second failover" in sentinel.run("plan").text
    sentinel.run("apply", "--yes").error(4, "second failover", "hasty-failover")


def test_settings_that_stop_writes_are_taken_back(sentinel):
    """Most keys have an expiry, so the plan expects this policy to make room. But they are the small ones."""
    for batch in range(30):  # more than the traffic adds before the plan
        sentinel.client().eval(f"for i = 1, 5000 do redis.call('SET', '{batch}:' .. i, 1, 'EX', 600) end", 0)
    before = settings(sentinel)
    text = "maxmemory: 6MiB\neviction: volatile-lru\naccept_risk: [eviction]\nsettings: {hll-sparse-max-bytes: 99, "
    text += "busy-reply-threshold: 99}\n"
    with Traffic({"app": sentinel.client}) as traffic:
        _, where, _ = edit(sentinel, text).error(1, "taken back", "OOM", "evicted meanwhile: 1500")
    assert where == "redkeep.yaml:7: maxmemory"
    assert traffic.lost(sentinel.client()) == []
    assert settings(sentinel) == before
    assert edit(sentinel, "").ok().json["steps"] == []


def test_writes_that_stop_after_a_long_eviction_are_taken_back(tmp_path):
    base = "accept_risk: [eviction]\neviction: volatile-lru\nsettings: {maxmemory-samples: 64}\n"
    with deployed(tmp_path, base, engine=available()[0]) as site:
        site.client().mset({f"key:{number}": "x" * 1000 for number in range(8000)})
        for batch in range(30):
            site.client().eval(f"for i = 1, 30000 do redis.call('SET', '{batch}:' .. i, 1, 'EX', 600) end", 0)
        edit(site, base + "maxmemory: 8MiB\n").error(1, "taken back", "OOM")
        assert site.client().set("key", 1)


def test_a_replica_gets_a_setting_first_and_the_plan_shows_only_the_change(sentinel):
    edit(sentinel, "").ok()
    sentinel.write("maxmemory: 1GiB\nsettings: {hz: 20}\n")
    plan = sentinel.run("plan").ok().stdout
    assert "maxmemory: (not set) -> 1GiB" in plan
    assert len(plan.splitlines()) < 24, plan
    order = [int(step["node"].split(":")[1]) for step in sentinel.apply() if step["action"] == "set"]
    assert [sentinel.roles()[port] for port in order] == ["slave", "master", "slave"]
    edit(sentinel, "").ok()


@pytest.mark.parametrize("replicas", [0, 1])
def test_a_server_that_does_not_start_gets_its_settings_back(tmp_path, replicas):
    base = f"replicas: {replicas}\n"
    with deployed(tmp_path, base, count=1 + replicas) as site:
        site.client().set("kept", 1)
        before = settings(site)
        for _ in range(2):  # the log then has the error of the first time
            result = edit(site, base + 'settings: {hz: 20, unixsocket: "/nonexistent/{port}.sock"}\n')
            assert result.error(1, "taken back", "does not start")[1] == "redkeep.yaml:7: settings.unixsocket"
            assert settings(site) == before
        assert edit(site, base).ok().json["steps"] == []
        assert site.client().get("kept") == b"1"


def test_settings_with_which_no_full_sync_ends_are_taken_back(tmp_path):
    base = "replicas: 1\npersistence: aof\n"
    with deployed(tmp_path, base, count=2, engine=available()[0]) as site:
        site.client().mset({f"key:{number}": 1 for number in range(20)})
        lines = "tcp-backlog: 300, rdb-key-save-delay: 3000000, repl-timeout: 2, repl-ping-replica-period: 1"
        edit(site, f"{base}settings: {{{lines}}}\n").error(
            1, "taken back", "not in sync", "settings.repl-timeout"
        )
        until(lambda: site.admin(site.port + 1).info()["master_link_status"] == "up", seconds=120)
        edit(site, base).ok()


def test_removed_lines_are_gone_also_after_a_restart(tmp_path):
    with deployed(tmp_path, engine=available()[0]) as site:
        admin, new = site.admin(site.port), settings(site)
        lines = (
            "databases: 32, rdbchecksum: no, key-load-delay: 1, hash-max-ziplist-entries: 7, maxclients: 500"
        )
        text = f"settings: {{{lines}, client-output-buffer-limit: pubsub 1gb 1gb 9}}\n"
        edit(site, f"{text}persistence: aof\ndata_dir: {tmp_path}/disk\n").ok()
        assert admin.config_get("key-load-delay") == {"key-load-delay": "1"}
        admin.config_rewrite()  # as a failover does
        edit(site, "settings: {client-output-buffer-limit: normal 1gb 1gb 9}\n").ok()
        assert "pubsub 33554432" in settings(site)[0]["client-output-buffer-limit"]
        edit(site, "").ok()
        assert settings(site) == new
        site.run("restart", "--yes").ok()
        assert settings(site) == new
        assert admin.config_get("key-load-delay") == {"key-load-delay": "0"}
        assert site.run("status", "--json").ok().json["state"] == "ok"

        admin.config_set("zset-max-ziplist-entries", 9)
        edit(site, "settings: {hz: 20}\n").ok()
        assert settings(site)[0]["zset-max-ziplist-entries"] == "9"
        assert 'zset-max-ziplist-entries is "9"' in site.run("plan").ok().text


def test_fewer_databases_do_not_replay_a_flushed_one_into_another(tmp_path):
    with deployed(tmp_path, AOF) as site:
        in_database(site, 0, "SET key right")
        in_database(site, 9, "SET key wrong", "FLUSHDB")
        with redis.Redis(port=site.port, password=site.password(), db=9) as idle:
            idle.ping()
            edit(site, AOF + "settings: {databases: 4}\n").error(4, "use database 9")
        site.run("restart", "--yes").error(4, "differs from its file")
        site.write(AOF + "settings: {databases: 4, hz: 20}\n")
        assert killed_after(site.run, ("apply", "--yes"), 1) == 1
        crash(site)
        assert site.client().get("key") == b"right"
        site.apply()
        assert settings(site)[0]["databases"] == "4"
        assert site.client().get("key") == b"right"


@each_engine
def test_denied_writes_survive_a_restart(tmp_path, binary):
    with deployed(tmp_path, AOF + ACCOUNT, engine=binary) as site:
        write_hashes(site, "shop")
        edit(site, AOF + ACCOUNT + DENY).error(
            4, "application.deny", "writes of shop", "for these accounts too"
        )
        edit(site, AOF + "application: {deny: [pexpireat]}\n").error(4, "writes of default")
        site.write(AOF + DENY + 'accounts: {shop: {deny: ["@hash"]}}\n')
        assert killed_after(site.run, ("apply", "--yes", "--applications-ready"), 1) == 1
        for _ in range(2):
            crash(site)
            assert site.client().dbsize() == 20
            site.run("apply", "--yes", "--applications-ready").ok()
        with pytest.raises(redis.exceptions.NoPermissionError):
            site.client().hget("hash:1", "field")
        edit(site, AOF + ACCOUNT + "application: {deny: [flushall, keys]}\n").ok()


@pytest.mark.safety("valkey*")
@each_engine
def test_a_crash_during_a_change_of_persistence_loads_no_old_file(tmp_path, binary):
    with deployed(tmp_path, "persistence: aof\n", engine=binary) as site:
        site.client().set("key", "first")
        edit(site, RDB).ok()
        crash(site)
        assert site.client().getset("key", "second") == b"first"
        site.admin(site.port).save()
        site.write(AOF + "settings: {hz: 20}\n")
        assert killed_after(site.run, ("apply", "--yes"), 1) == 1
        crash(site)
        site.apply()
        crash(site)
        assert site.client().get("key") == b"second"


def test_snapshots_begin_and_end_with_the_edit(tmp_path):
    with deployed(tmp_path, "persistence: none\n") as site:
        site.client().set("key", "old")
        edit(site, "").ok()
        crash(site)
        edit(site, "persistence: none\n").ok()
        assert site.client().getset("key", "new") == b"old"
        crash(site)
        assert site.client().get("key") is None


def test_the_previous_limit_and_folder_work_again(tmp_path):
    base = "replicas: 1\nmaxmemory: 16MiB\n"
    with deployed(tmp_path, base, count=2) as site:
        site.client().set("key", 1)
        edit(site, f"replicas: 1\ndata_dir: {tmp_path}/disk\n").ok()
        for _ in range(30):  # fills the larger backlog
            site.client().set("key", "x" * 1_000_000)
        edit(site, base).ok()
        assert site.run("status", "--json").ok().json["kept"] == []


def test_an_upgrade_leaves_no_replica_that_has_skipped_writes(tmp_path):
    """Redis 8 sends HINCRBYFLOAT to its replicas as HSETEX, which the former primary lacks."""

    class Counting:
        def __init__(self):
            self.client = site.client()
            self.close = self.client.close

        def set(self, key, number):
            self.client.hincrbyfloat("counts", key, number)

    old, new = (Binary(downloaded(f"redis-{v}"), Engine("redis", Version.parse(v))) for v in ("6.2", "8.6"))
    with deployed(tmp_path, "replicas: 1\n", mode="sentinel", count=2, engine=old) as site:
        site.engine = new
        with Traffic({"app": Counting}) as traffic:
            assert "cannot be undone" in edit(site, "replicas: 1\n").ok().stderr
        until(lambda: all(site.admin(port).hlen("counts") >= traffic.count for port in site.servers))


def test_an_edit_meets_its_checks_and_its_steps_when_the_server_was_down(tmp_path):
    def edit_while_down(text):
        site.write(text)
        os.kill(site.admin(site.port).info()["process_id"], signal.SIGTERM)  # its supervisor starts it again
        result = site.run("apply", "--yes", "--json")
        until(lambda: site.admin(site.port).ping(), seconds=60)
        return result

    with deployed(tmp_path, RDB) as site:
        site.client().mset({f"key:{number}": "x" * 1000 for number in range(8000)})
        edit_while_down(RDB + DENY).error(4, "loses rights")
        edit_while_down("maxmemory: 6MiB\neviction: allkeys-lru\n").error(4, "would be evicted")
        edit_while_down(AOF).ok()
        assert (settings(site)[0]["appendonly"], site.client().dbsize()) == ("yes", 8000)


def test_ctrl_c_during_a_restart_leaves_no_stopped_server(tmp_path):
    with deployed(tmp_path) as site:
        process_id = site.admin(site.port).info()["process_id"]
        site.write("settings: {tcp-backlog: 300}\n")
        with start(site.run, "apply", "--yes") as command:
            until(lambda: not Path(f"/proc/{process_id}").exists(), seconds=120)
            command.send_signal(signal.SIGINT)
            command.communicate(timeout=180)
        assert settings(site)[0]["tcp-backlog"] == "300"


def test_a_lower_limit_on_values_keeps_those_that_redis_6_has_logged(tmp_path):
    with deployed(
        tmp_path, AOF, engine=Binary(downloaded("redis-6.2"), Engine("redis", Version(6, 2)))
    ) as site:
        site.client().setbit("bits", 20_000_000, 1)
        edit(site, AOF + "settings: {proto-max-bulk-len: 1mb, databases: 20}\n").ok()
        assert site.client().bitcount("bits") == 1


def test_check_finds_what_a_release_has_left_and_its_fix_brings_the_keys_back(tmp_path):
    with deployed(tmp_path, AOF, release="eb3596b7") as site:
        write_hashes(site)
        in_database(site, 9, "SET key 1", "FLUSHDB")
        edit(site, AOF + DENY + "settings: {databases: 4}\n", site.old).ok()
        assert site.client().dbsize() == 0
        evidence = " ".join(finding["evidence"] for finding in findings(site, "replay-incomplete"))
        assert "hset" in evidence
        assert "database 9" in evidence
        site.apply()
        site.run("restart", "--yes", "--json").error(4, "would lose writes", "hset")
        edit(site, AOF + "settings: {databases: 10}\n").ok()
        assert site.client().dbsize() == 20
        assert not findings(site, "replay-incomplete")


def test_the_previous_file_works_after_a_release_has_locked_everyone_out(tmp_path):
    with deployed(tmp_path, "replicas: 1\n", count=2) as site:
        site.client().set("kept", 1)
        for port in site.servers:
            with site.admin(port) as admin:
                managed = Path(admin.config_get("dir")["dir"]).parent / "conf/managed.conf"
                managed.chmod(0o600)
                managed.write_text('maxclients "1"\n' + managed.read_text())
                admin.config_set("maxclients", 1)
        site.apply()
        assert site.client().get("kept") == b"1"
        assert all(int(each["maxclients"]) > 100 for each in settings(site))


def test_a_file_that_is_older_than_a_colleagues_is_refused(tmp_path):
    (tmp_path / "colleague").mkdir()
    with deployed(tmp_path) as site:
        colleague = Redkeep(tmp_path / "colleague", environment=site.run.environment, timeout=300)
        colleague.write(site.run.file.read_text() + "maxmemory: 1GiB\n")
        colleague("apply", "--yes").ok()
        assert "this file is older" in site.run("status").ok().text
        assert ["redkeep apply" in f["fix"] for f in findings(site, "config-drift")] == [False]
        assert site.run("plan").status == 1
        edit(site, "settings: {hz: 20}\naccept_risk: true\n").error(4, "maxmemory: 1GiB -> (not set)")
        edit(site, "settings: {maxclients: 3}\n").error(4, "maxmemory: 1GiB -> (not set)")
        site.write("settings: {hz: 20}\n")
        with at_terminal(site.run, "apply") as screen:
            screen.answer("continue anyway", "no")
            assert screen.finish() == 4
        assert screen.text.partition("continue anyway")[2].endswith(" no stopped: not confirmed")
        edit(site, "settings: {hz: 20}\nmaxmemory: 1GiB\n").ok()
        edit(site, "").ok()  # this computer has seen the change, so it can take it back
        shutil.rmtree(colleague.folder / ".redkeep")
        colleague("apply", "--yes", "--json").error(4, "older", "accept_risk: [older-file]")
        colleague.file.touch()  # as after git clone
        assert "it is older than the one" in " ".join(colleague("status").ok().text.split())


@each_engine
def test_the_engine_logs_only_the_commands_that_redkeep_expects(tmp_path, binary):
    commands = (
        "SETEX s 99 1; GETSET s 2; INCRBYFLOAT s 1; GETEX s EX 99; GETEX s PERSIST; EXPIRE s 99; GETDEL s; "
        "RPUSH l 1 2 3 4 5 6 7; BLPOP l 1; BRPOP l 1; LMPOP 1 l LEFT; BLMOVE l l LEFT RIGHT 1; BRPOPLPUSH l l 1; "
        "ZADD z 1 a 2 b 3 c; BZPOPMIN z 1; ZMPOP 1 z MAX; GEOADD g 1 1 a; SADD t 1 2 3; SPOP t; HINCRBYFLOAT h f 1; "
        "XADD x * f 1; XGROUP|CREATE x g 0; XREADGROUP GROUP g c STREAMS x >; XAUTOCLAIM x g d 0 0; PFADD p 1"
    )
    if binary.engine.flavor == "valkey":
        commands += (
            "; HEXPIRE h 99 FIELDS 1 f; HINCRBYFLOAT h f 1; HGETEX h PERSIST FIELDS 1 f; HGETDEL h FIELDS 1 f"
        )
    with (
        running(binary, tmp_path, "appendonly yes\nappendfsync always\n") as server,
        append_only_file(server, tmp_path).open() as file,
    ):
        for command in commands.split("; "):
            server.client().execute_command(*command.replace("|", " ").split())
            logged = set(re.findall(r"\*\d+\n\$\d+\n(\w+)", file.read().lower())) - {
                "select",
                "multi",
                "exec",
            }
            expected = logged_writes([f"user u on +{command.split()[0].lower()}"], binary.engine)["u"]
            assert logged, command
            assert logged <= {name.partition("|")[0] for name in expected}, command


@pytest.mark.parametrize("name", ["valkey-9.1", "redis-8.8", "redis-8.6"])
def test_check_agrees_with_the_replay_of_a_server_that_redkeep_did_not_create(tmp_path, name):
    config = "appendonly yes\nuser default off -@all\nuser app on >a-long-secret ~* &* +@all\n"
    binary, run = Binary(downloaded(name), available()[0].engine), Redkeep(tmp_path)
    with running(binary, tmp_path / "server", config) as server:
        server.client(user="app", password="a-long-secret").pipeline().set("a", 1).set("b", 2).execute()
        found = run("check", f"redis://app:a-long-secret@127.0.0.1:{server.port}", "--json").json["findings"]
    with running(binary, tmp_path / "server", config) as server:
        app = server.client(user="app", password="a-long-secret")
        until(app.ping)
        keys = app.dbsize()
    assert keys == (0 if "replay-incomplete" in {finding["rule"] for finding in found} else 2)


async def test_an_apply_beside_a_command_does_not_make_their_file_older(tmp_path):
    with deployed(tmp_path) as site:
        site.write("settings: {hz: 20}\n")
        file = site.run.file
        async with open_deployment(load_spec(file), file, save_state=False, approve=refuse_all) as looking:
            site.apply()
            assert older_file_risk(looking, await current_state(looking)) is None
