"""ACL users, tested with redis-py on every Redis and Valkey version installed here."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import redis
import redis.asyncio
import redis.cluster

from redkeep.model.deploymentfile.application import Application
from redkeep.model.deploymentfile.spec import Mode
from redkeep.model.engine.commands import command_categories as known_commands
from redkeep.model.engine.versions import Capability, Engine
from redkeep.model.topology import Address
from redkeep.planning.hostfiles.acl import HELLO, Secrets, aclfile, sentinel_users, server_users
from redkeep.planning.hostfiles.aclchanges import acl_changes
from redkeep.planning.hostfiles.gate import gate_acl_rules
from redkeep.planning.hostfiles.quoting import quote, redis_url
from tests.live.servers import Binary, Server, available, free_port, running, until
from tests.live.site import CLIENTS

pytestmark = pytest.mark.live


SECRETS = Secrets("app-pw", "admin-pw", "replication-pw", "sentinel-pw", "gate-pw", "watch-pw")


@pytest.fixture(params=available(), ids=str, scope="module")
def binary(request: pytest.FixtureRequest) -> Binary:
    assert isinstance(request.param, Binary)
    return request.param


def config(lines: tuple[str, ...], folder: Path, extra: str = "") -> str:
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "users.acl").write_text(aclfile(lines))
    return f"aclfile {folder}/users.acl\nmasteruser replication\nmasterauth replication-pw\n{extra}"


def users(engine: Engine, *, mode: Mode = "sentinel", secrets: Secrets = SECRETS) -> tuple[str, ...]:
    return server_users(engine, secrets, mode=mode, gate_rules=gate_acl_rules(engine, mode))


def sentinel_acl(engine: Engine) -> tuple[str, ...]:
    return sentinel_users(engine, SECRETS, gate_rules=gate_acl_rules(engine, "sentinel", sentinel=True))


@pytest.fixture(scope="module")
def server(binary: Binary, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    folder = tmp_path_factory.mktemp("acl")
    with running(binary, folder, config(users(binary.engine), folder)) as started:
        yield started


def permitted(client: Any, *command: str) -> bool:
    """Returns whether the ACL allows the command. Other errors are ignored.

    Since 7.0, MODULE and DEBUG are disabled by default, and refused before the ACL is checked.
    """
    client.response_callbacks.clear()  # do not parse the reply
    try:
        client.execute_command(*command)
    except redis.exceptions.NoPermissionError:
        return False
    except redis.ResponseError as error:
        return "command not allowed" not in str(error)
    return True


APPLICATION_COMMANDS = """
PING|INFO|INFO replication|ROLE|SELECT 0|ECHO x|COMMAND|COMMAND COUNT|TIME|DBSIZE|LOLWUT
CLIENT SETNAME app|CLIENT GETNAME|CLIENT ID|CLIENT TRACKING off|CLIENT SETINFO lib-name x|CLIENT CACHING yes
CLIENT INFO|CLIENT REPLY on|CLIENT LIST|HELLO 2|AUTH app-pw
CLUSTER SLOTS|CLUSTER NODES|CLUSTER INFO|CLUSTER KEYSLOT a|CLUSTER MYID|CLUSTER SHARDS|CLUSTER COUNTKEYSINSLOT 1
CLUSTER REPLICAS x|CLUSTER SLAVES x|READONLY|READWRITE|ASKING
SET a 1|GET a|MSET b 1 c 2|EXPIRE a 100|SCAN 0|TYPE a|OBJECT ENCODING a|MEMORY USAGE a|DEL b|UNLINK c|EXISTS a|TTL a
LPUSH l 1 2|SORT l|BLPOP l 1|HSET h f 1|HSCAN h 0|SADD s 1|ZADD z 1 m|XADD st * f v|XREAD COUNT 1 STREAMS st 0
XGROUP CREATE st g 0|XINFO STREAM st|PFADD hll 1|GEOADD geo 1 1 m|SETBIT bit 1 1|BITCOUNT bit|RENAME a aa
EVAL redis.call('set','e','1') 0|EVALSHA 0000000000000000000000000000000000000000 0|SCRIPT EXISTS x
PUBLISH channel hello|PUBSUB CHANNELS|WAIT 0 1|MULTI|EXEC|DISCARD|WATCH a|UNWATCH
KEYS *|RESTORE k 0 x|SCRIPT FLUSH|SCRIPT KILL|SWAPDB 0 1|FLUSHDB|FLUSHALL
"""
COMMANDS_SINCE_7 = (
    "FUNCTION LIST|FCALL none 0|FCALL_RO none 0|EVAL_RO return 1 0|SPUBLISH channel x|SORT_RO l|WAITAOF 0 0 0|"
    "FUNCTION DELETE x|FUNCTION STATS|FUNCTION RESTORE x|FUNCTION KILL|FUNCTION FLUSH"
)

FORBIDDEN = """
CONFIG GET *|CONFIG SET maxmemory 0|CONFIG REWRITE|CONFIG RESETSTAT|MODULE LIST|MODULE LOAD /x|DEBUG SLEEP 0|MONITOR
REPLICAOF NO ONE|SLAVEOF NO ONE|FAILOVER|SHUTDOWN NOSAVE|SAVE|BGSAVE|BGREWRITEAOF
MIGRATE 127.0.0.1 1 k 0 1|RESTORE-ASKING k 0 x|SYNC|PSYNC ? -1|REPLCONF capa x|PFDEBUG GETREG k|LASTSAVE
ACL LIST|ACL SETUSER x|ACL SAVE|ACL LOAD|ACL DELUSER x|SLOWLOG GET|LATENCY LATEST
CLIENT KILL ID 1|CLIENT PAUSE 1|CLIENT UNPAUSE|CLIENT UNBLOCK 1|CLIENT NO-EVICT on
CLUSTER MEET 127.0.0.1 1|CLUSTER FORGET x|CLUSTER RESET|CLUSTER FAILOVER|CLUSTER SETSLOT 1 STABLE|CLUSTER ADDSLOTS 1
CLUSTER DELSLOTS 1|CLUSTER FLUSHSLOTS|CLUSTER REPLICATE x|CLUSTER SAVECONFIG|CLUSTER BUMPEPOCH
CLUSTER SET-CONFIG-EPOCH 1|SCRIPT DEBUG no|MEMORY PURGE|MEMORY DOCTOR
"""
FORBIDDEN_MIGRATION = (
    "CLUSTER MIGRATESLOTS SLOTSRANGE 0 1 NODE x|CLUSTER SYNCSLOTS FINISH|CLUSTER CANCELSLOTMIGRATIONS"
)


def split_commands(text: str) -> list[list[str]]:
    return [command.split(" ") for command in text.strip().replace("\n", "|").split("|")]


def test_application_user_may_run_application_commands(server: Server) -> None:
    engine = server.binary.engine
    wanted = split_commands(APPLICATION_COMMANDS) + (
        split_commands(COMMANDS_SINCE_7) if engine.supports(Capability.ACL_SUBCOMMANDS) else []
    )
    refused = []
    for command in wanted:
        with server.client(password="app-pw") as client:
            if not permitted(client, *command):
                refused.append(" ".join(command))
    assert refused == []


def test_application_user_may_not_run_admin_commands(server: Server) -> None:
    engine = server.binary.engine
    unwanted = split_commands(FORBIDDEN)
    if engine.supports(Capability.ATOMIC_MIGRATION_SOURCE):
        unwanted += split_commands(FORBIDDEN_MIGRATION)
    with server.client(password="app-pw") as client:
        allowed = [" ".join(command) for command in unwanted if permitted(client, *command)]
        if not engine.supports(Capability.PAUSE_WRITES):
            allowed.remove("FAILOVER")  # this version has no such command
    assert allowed == []


def test_wrong_and_missing_passwords_are_refused(server: Server) -> None:
    for user, password in ((None, None), (None, "admin-pw"), ("redkeep", "app-pw"), ("stranger", "app-pw")):
        with server.client(user, password) as client, pytest.raises(redis.AuthenticationError):
            client.ping()


def test_internal_users_have_only_the_rights_they_need(server: Server) -> None:
    with server.client("redkeep", "admin-pw") as admin:
        assert admin.config_get("maxmemory")
        assert admin.execute_command("ACL", "WHOAMI") == "redkeep"
    for user, password in (
        ("replication", "replication-pw"),
        ("gate", "gate-pw"),
        ("sentinel", "sentinel-pw"),
    ):
        with server.client(user, password) as client:
            assert client.ping()
            for command in (
                ["GET", "a"],
                ["SET", "a", "1"],
                ["CONFIG", "GET", "*"],
                ["ACL", "LIST"],
                ["FLUSHALL"],
            ):
                assert not permitted(client, *command), (user, command)


def test_no_acl_changes_for_an_unchanged_server(server: Server) -> None:
    with server.client("redkeep", "admin-pw") as admin:
        listed = admin.acl_list()
        wanted = users(server.binary.engine)
        assert not acl_changes(wanted, listed, server.binary.engine)


def test_changed_acl_rules_are_restored_without_closing_connections(server: Server) -> None:
    wanted = users(server.binary.engine)
    with server.client("redkeep", "admin-pw") as admin, server.client(password="app-pw") as app:
        app.ping()
        client_id = app.client_id()
        for change in (
            ["default", "+config"],
            ["default", "resetchannels", "&*", "+publish"],
            ["gate", "~*"],
            ["sentinel", "off"],
        ):
            admin.execute_command("ACL", "SETUSER", *change)
            changes = acl_changes(wanted, admin.acl_list(), server.binary.engine)
            assert [line.split()[0] for line in changes] == [change[0]]
            for line in changes:
                admin.execute_command("ACL", "SETUSER", *line.split())
            assert not acl_changes(wanted, admin.acl_list(), server.binary.engine)
        assert app.client_id() == client_id


def test_passwordless_app_user_and_previous_admin_password_work(binary: Binary, tmp_path: Path) -> None:
    rotating = Secrets(None, "new-pw", "r", "s", "g", "w", previous={"admin": "old-pw"})
    lines = users(binary.engine, secrets=rotating)
    with running(binary, tmp_path, config(lines, tmp_path)) as server:
        with server.client() as app:
            assert app.set("a", "1")
            assert not permitted(app, "CONFIG", "GET", "*")
        for password in ("new-pw", "old-pw"):
            with server.client("redkeep", password) as admin:
                assert not acl_changes(lines, admin.acl_list(), binary.engine)


#: Names similar to the Sentinels' channel, a channel of the server itself, and the empty name.
OTHER_CHANNELS = (
    "news", "", "_", "__", "__s", "__sentinel__", "__sentinel__:hell", "__sentinel__:hello2", "__sentinel__:Hello",
    "__foo", "__keyspace@0__:x",
)  # fmt: skip


@pytest.mark.parametrize("secrets", [SECRETS, replace(SECRETS, app=None)], ids=["password", "none"])
def test_application_cannot_publish_on_the_sentinels_channel(
    binary: Binary, tmp_path: Path, secrets: Secrets
) -> None:
    """Sentinels trust every message on their channel. The old rules are replaced while an application is subscribed."""
    engine = binary.engine
    if not engine.supports(Capability.PUBSUB_ACL):
        pytest.skip("Redis 6.0 has no rules for channels")
    old_lines, lines = users(engine, mode="standalone", secrets=secrets), users(engine, secrets=secrets)
    password = secrets.app
    with (
        running(binary, tmp_path, config(old_lines, tmp_path, "notify-keyspace-events KEA\n")) as server,
        server.client(password=password) as app,
        server.client(password=password, protocol=3) as resp3_app,
        server.client("redkeep", "admin-pw") as admin,
        app.pubsub(ignore_subscribe_messages=True) as listener,
    ):
        listener.subscribe("news")
        listener.psubscribe("__keyevent@*__:expired", "__keyevent@0__:*")
        assert app.publish(HELLO, "x") == 0
        assert app.publish("news", "before") == 1

        for line in acl_changes(lines, admin.acl_list(), binary.engine):
            admin.execute_command("ACL", "SETUSER", *line.split())
        assert not acl_changes(lines, admin.acl_list(), binary.engine)

        publish = "return redis.call('publish', ARGV[1], 'x')"
        refused: list[list[Any]] = [["PUBLISH", HELLO, "x"], ["EVAL", publish, 0, HELLO]]
        if engine.supports(Capability.ACL_SELECTORS):
            body = "function(_, a) return redis.call('publish', a[1], 'x') end"
            app.function_load(f"#!lua name=l\nredis.register_function('p', {body})")
            refused.append(["FCALL", "p", 0, HELLO])
        for client in (app, resp3_app):
            for command in refused:
                with pytest.raises(redis.ResponseError, match="channel"):
                    client.execute_command(*command)
            with pytest.raises(redis.ResponseError, match="channel"):
                client.pipeline(transaction=True).publish(HELLO, "x").execute()

        for channel in OTHER_CHANNELS:
            assert app.publish(channel, "x") == int(channel == "news")
            assert app.eval(publish, 0, channel) == int(channel == "news")
        app.set("a", "1")
        messages = [until(listener.get_message) for _ in range(4)]
        assert [m["data"] for m in messages] == ["before", "x", "x", "a"]
        if engine.supports(Capability.ACL_SELECTORS):
            listener.psubscribe("*")


def test_allow_and_deny_of_the_deployment_file_take_effect(server: Server) -> None:
    """The server accepts rules with commands and categories, and lists them in a form that Redkeep recognizes."""
    engine = server.binary.engine
    if not engine.supports(Capability.ACL_SUBCOMMANDS):
        pytest.skip("Redkeep refuses allow and deny for this version")

    def lines(application: Application) -> tuple[str, ...]:
        gate = gate_acl_rules(engine, "sentinel")
        return server_users(engine, SECRETS, mode="sentinel", gate_rules=gate, application=application)

    with server.client("redkeep", "admin-pw") as admin, server.client(password="app-pw") as app:
        app.ping()

        def apply_rules(application: Application) -> None:
            (line,) = (ln.split()[1:] for ln in lines(application) if ln.split()[1] == "default")
            admin.execute_command("ACL", "SETUSER", *line)
            assert not acl_changes(lines(application), admin.acl_list(), engine), application

        always_allowed = ("ping", "info", "set", "get", "del")
        for name in list(known_commands(engine))[::9]:
            if name not in always_allowed:
                apply_rules(Application(deny=(name,)))
        apply_rules(
            Application(deny=("@scripting", "flushdb", "publish"), allow=("client|kill", "slowlog", "eval"))
        )
        for allowed in (["SLOWLOG", "GET"], ["CLIENT", "KILL", "ID", "999"], ["EVAL", "return 1", "0"]):
            assert permitted(app, *allowed), allowed
        for denied in (["EVALSHA", "x", "0"], ["FLUSHDB"], ["PUBLISH", "news", "x"]):
            assert not permitted(app, *denied), denied
        for word in ("@pubsub", "publish"):  # the Sentinels' channel stays forbidden
            apply_rules(Application(allow=(word,)))
            assert not permitted(app, "PUBLISH", HELLO, "x")
        apply_rules(Application(deny=("@all",), allow=("@hash", *always_allowed)))
        assert permitted(app, "HGETALL", "h")
        assert not permitted(app, "LRANGE", "l", "0", "1")
        apply_rules(Application())


def test_commands_txt_has_all_commands_of_the_server(server: Server) -> None:
    """If this fails with a new version, add the missing commands to model/engine/commands.txt."""

    def command_names(entries: list[Any]) -> Iterator[str]:
        for entry in entries:
            yield entry[0].lower()
            yield from command_names(entry[9] if len(entry) > 9 else [])

    if not server.binary.engine.supports(Capability.ACL_SUBCOMMANDS):
        pytest.skip("this version does not list subcommands")
    with server.client("redkeep", "admin-pw") as admin:
        admin.response_callbacks.clear()
        server_commands = set(command_names(admin.execute_command("COMMAND")))
    assert server_commands == set(known_commands(server.binary.engine))


@pytest.mark.parametrize("channels", ["one", "two"])
def test_replicas_log_in_as_the_replication_user(binary: Binary, tmp_path: Path, channels: str) -> None:
    extra = ""
    if channels == "two":
        if binary.engine.flavor != "valkey":
            pytest.skip("only Valkey has dual-channel replication")
        extra = "dual-channel-replication-enabled yes\nrepl-diskless-sync yes\nrepl-diskless-sync-delay 0\n"
    lines = users(binary.engine)
    folders = [tmp_path / "1", tmp_path / "2"]
    with ExitStack() as stack:
        primary = stack.enter_context(running(binary, folders[0], config(lines, folders[0], extra)))
        extra += f"replicaof 127.0.0.1 {primary.port}\n"
        replica = stack.enter_context(running(binary, folders[1], config(lines, folders[1], extra)))
        admin = stack.enter_context(replica.client("redkeep", "admin-pw"))
        app = stack.enter_context(primary.client(password="app-pw"))
        until(lambda: admin.info("replication")["master_link_status"] == "up", what="the link")
        app.set("a", "1")
        until(lambda: admin.get("a") == "1", what="the write")
        until(lambda: app.wait(1, 100) == 1, what="the acknowledgement")


SPECIAL_PASSWORDS = (
    "with blank",
    'quote " and \\ backslash',
    "# hash",
    "it's",
    "naïve-пароль-密码",
    "a:b@c/d?e%f",
    "$HOME `id` \\x41",
    "  ",
)


def test_passwords_with_special_characters_work_in_files_and_urls(binary: Binary, tmp_path: Path) -> None:
    for index, password in enumerate(SPECIAL_PASSWORDS):
        secrets = Secrets(password, password, password, password, password, password)
        lines = users(binary.engine, secrets=secrets)
        folder = tmp_path / str(index)
        folder.mkdir()
        (folder / "users.acl").write_text(aclfile(lines))
        text = f"aclfile {quote(str(folder / 'users.acl'))}\nmasteruser replication\nmasterauth {quote(password)}\n"
        with running(binary, folder, text) as server:
            with server.client("redkeep", password) as admin:
                assert admin.config_get("masterauth") == {"masterauth": password}
                admin.config_rewrite()
            url = redis_url(Address("127.0.0.1", server.port), password=password)
            with CLIENTS.Redis.from_url(url) as app:
                assert app.ping()


def test_asyncio_client_works_as_the_application_user(server: Server) -> None:
    async def run_commands() -> None:
        client = CLIENTS.asyncio.Redis(port=server.port, password="app-pw", protocol=3)
        async with client, client.pipeline(transaction=True) as pipe:
            assert await pipe.set("p", 1).get("p").execute() == [True, b"1"]
            async with client.pubsub() as pubsub:
                await pubsub.subscribe("c")
                await client.publish("c", "x")
            assert await client.register_script("return 1")() == 1
        await client.aclose()

    asyncio.run(run_commands())


def test_acl_users_allow_cluster_clients_and_slot_migration(binary: Binary, tmp_path: Path) -> None:
    """Uses two primaries and a replica, and the slot migration method of the server's version."""
    lines = users(binary.engine, mode="cluster")
    cluster_config = "cluster-enabled yes\ncluster-node-timeout 2000\n"
    folders = [tmp_path / name for name in "123"]
    with (
        running(binary, folders[0], config(lines, folders[0], cluster_config)) as a,
        running(binary, folders[1], config(lines, folders[1], cluster_config)) as b,
        running(binary, folders[2], config(lines, folders[2], cluster_config)) as c,
    ):
        admins = [server.client("redkeep", "admin-pw") for server in (a, b, c)]
        ids = [admin.execute_command("CLUSTER", "MYID") for admin in admins]
        for other in (b, c):
            admins[0].execute_command("CLUSTER", "MEET", "127.0.0.1", other.port)
        admins[0].execute_command("CLUSTER", "ADDSLOTS", *range(8192))
        admins[1].execute_command("CLUSTER", "ADDSLOTS", *range(8192, 16384))
        until(
            lambda: all(len(admin.cluster("NODES")) == 3 for admin in admins),
            what="all nodes in CLUSTER NODES",
        )
        until(lambda: admins[2].execute_command("CLUSTER", "REPLICATE", ids[0]), what="a replica")
        until(lambda: admins[2].info("replication")["master_link_status"] == "up", what="the link")
        until(
            lambda: all(x.cluster("INFO")["cluster_state"] == "ok" for x in admins[:2]),
            what="cluster_state ok",
        )

        cluster = CLIENTS.cluster.RedisCluster(
            startup_nodes=[CLIENTS.cluster.ClusterNode("127.0.0.1", a.port)], password="app-pw"
        )
        for number in range(200):
            cluster.set(f"key-{number}", number)
        cluster.mset_nonatomic({"x": 1, "y": 2})
        assert cluster.eval("return redis.call('get', KEYS[1])", 1, "key-7") == b"7"

        if binary.engine.supports(Capability.ATOMIC_MIGRATION_SOURCE):
            admins[0].execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 63, "NODE", ids[1])
        else:
            _migrate(admins[0], admins[1], ids, b.port)
        until(lambda: ["0", "63"] in _slots(admins[1]), what="the slots moved")
        for number in range(200):
            assert cluster.get(f"key-{number}") == str(number).encode()
        cluster.close()
        for admin in admins:
            assert not acl_changes(lines, admin.acl_list(), binary.engine)
            admin.close()


def _slots(node: Any) -> list[list[str]]:
    """Returns the slot ranges that the node claims."""
    nodes = node.execute_command("CLUSTER NODES")
    return next(entry["slots"] for entry in nodes.values() if "myself" in entry["flags"])


def _migrate(source: Any, target: Any, ids: list[str], port: int) -> None:
    """Moves slots 0-63 with MIGRATE, as Redkeep does. It logs in as the admin user, which may run RESTORE."""
    for slot in range(64):
        target.execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", ids[0])
        source.execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", ids[1])
        if keys := source.execute_command("CLUSTER", "GETKEYSINSLOT", slot, 100):
            login = ["AUTH2", "redkeep", "admin-pw"]
            source.execute_command("MIGRATE", "127.0.0.1", port, "", 0, 1000, *login, "KEYS", *keys)
        target.execute_command("CLUSTER", "SETSLOT", slot, "NODE", ids[1])
        source.execute_command("CLUSTER", "SETSLOT", slot, "NODE", ids[1])


def sentinel_config(binary: Binary, folder: Path, primary: int, port: int) -> str:
    folder.mkdir(parents=True, exist_ok=True)
    lines = [
        f"sentinel monitor shop 127.0.0.1 {primary} 2",
        "sentinel down-after-milliseconds shop 800",
        "sentinel failover-timeout shop 4000",
        "sentinel auth-user shop sentinel",
        "sentinel auth-pass shop sentinel-pw",
    ]
    if binary.engine.supports(Capability.SENTINEL_ACL):
        (folder / "users.acl").write_text(aclfile(sentinel_acl(binary.engine)))
        lines = [f"aclfile {folder}/users.acl", *lines]
        lines += ["sentinel sentinel-user sentinel", "sentinel sentinel-pass sentinel-pw"]
    else:
        lines = ["requirepass app-pw", *lines]
    return "\n".join(lines) + "\n"


def test_sentinels_with_acl_users_fail_over(binary: Binary, tmp_path: Path) -> None:
    """Three Sentinels find each other and the replica, fail over after a crash, and tell the application."""
    lines = users(binary.engine)
    timeouts = {"socket_timeout": 5}
    folders = [tmp_path / f"sentinel-{n}" for n in range(3)]
    ports = [free_port() for _ in folders]
    with (
        running(binary, tmp_path / "1", config(lines, tmp_path / "1")) as primary,
        running(
            binary, tmp_path / "2", config(lines, tmp_path / "2", f"replicaof 127.0.0.1 {primary.port}\n")
        ) as replica,
    ):
        configs = [sentinel_config(binary, f, primary.port, p) for f, p in zip(folders, ports, strict=True)]
        with (
            running(binary, folders[0], configs[0], sentinel=True, port=ports[0]) as s0,
            running(binary, folders[1], configs[1], sentinel=True, port=ports[1]) as s1,
            running(binary, folders[2], configs[2], sentinel=True, port=ports[2]) as s2,
        ):
            apps = [s.client(password="app-pw") for s in (s0, s1, s2)]
            sentinel_client = CLIENTS.Sentinel(
                [("127.0.0.1", p) for p in ports],
                sentinel_kwargs={"password": "app-pw", **timeouts},
                password="app-pw",
            )
            until(
                lambda: all(_master(app)["num-other-sentinels"] == "2" for app in apps),
                what="Sentinels know each other",
            )
            until(lambda: all(_master(app)["num-slaves"] == "1" for app in apps), what="the replica is known")
            assert sentinel_client.discover_master("shop") == ("127.0.0.1", primary.port)
            assert sentinel_client.master_for("shop").set("a", "1")
            with apps[0].pubsub() as pubsub:
                pubsub.psubscribe("*")
            primary.process.kill()
            until(
                lambda: sentinel_client.discover_master("shop") == ("127.0.0.1", replica.port),
                seconds=30,
                what="the failover",
            )
            until(lambda: sentinel_client.master_for("shop").set("a", "2"), what="a write on the new primary")
            if binary.engine.supports(Capability.SENTINEL_ACL):
                _check_sentinel_users(s0)
            with replica.client("redkeep", "admin-pw") as admin:
                assert [e for e in admin.acl_log() if e["username"] == "sentinel"] == []
                assert admin.execute_command("ROLE")[0] == "master"
                until(lambda: _master(apps[1])["flags"] == "master", what="the end of the failover")
            for app in apps:
                app.close()


def _master(client: Any) -> dict[str, str]:
    flat = client.execute_command("SENTINEL", "MASTER", "shop")
    if isinstance(flat, dict):
        return {str(k): str(v) for k, v in flat.items()}
    return dict(zip(flat[::2], flat[1::2], strict=True))


def _check_sentinel_users(sentinel: Server) -> None:
    lines = sentinel_acl(sentinel.binary.engine)
    with sentinel.client("redkeep", "admin-pw") as admin:
        assert not acl_changes(lines, admin.acl_list(), sentinel.binary.engine)
        assert [e for e in admin.acl_log() if e["username"] == "sentinel"] == []
    with sentinel.client(password="app-pw") as app:
        for command in ("INFO", "ROLE", "PING", "CLIENT SETNAME x", "SENTINEL MASTERS", "SENTINEL SENTINELS shop",
                        "SENTINEL REPLICAS shop", "SENTINEL CKQUORUM shop", "HELLO 3", "COMMAND"):  # fmt: skip
            assert permitted(app, *command.split()), command
        for command in ("SENTINEL REMOVE shop", "SENTINEL FAILOVER shop", "SENTINEL SET shop quorum 1", "SHUTDOWN",
                        "SENTINEL RESET shop", "PUBLISH __sentinel__:hello x", "ACL LIST", "CLIENT KILL ID 1",
                        "SENTINEL MONITOR x 127.0.0.1 1 1", "SENTINEL CONFIG GET *"):  # fmt: skip
            assert not permitted(app, *command.split()), command
