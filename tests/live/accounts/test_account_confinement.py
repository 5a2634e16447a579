"""A confined account against every command in the server's own table, with the aclfile that Redkeep would write."""

from __future__ import annotations

import itertools
import json
import random
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass

import pytest

from redkeep.errors import SpecError
from redkeep.model.deploymentfile.load import load
from redkeep.model.engine.commands import command_categories
from redkeep.model.engine.versions import Capability, Engine
from redkeep.planning.hostfiles import acl, aclchanges
from redkeep.planning.hostfiles.accountacl import account_users
from tests.histories.resp import Connection, Login, Refused
from tests.live.everykind.engines import BUILDS
from tests.live.servers import running

pytestmark = pytest.mark.live

SECRET = "s3cr3t"
ACCOUNTS = {
    "patterns": '{keys: ["own:*"], channels: ["*"]}',
    "reader": '{keys: ["own:*"], read_only: true}',
    "listed": '{keys: ["own:*"], deny: ["@all"], allow: ["@read", "@list", "@stream", eval, "client|kill"]}',
    "database": "{database: 1}",
}
#: type -> the command that makes a key of it, in which every part is the value
FILL = {
    "string": "SET K V",
    "list": "RPUSH K V",
    "set": "SADD K V",
    "zset": "GEOADD K 1 1 V",
    "hash": "HSET K f V",
    "stream": "XADD K 1-1 f V",
    "vector": "VADD K VALUES 2 1 1 V",
    "array": "ARSET K 0 V",
}
#: Each command is tried with each of these. X is a key of another application, and O one of the account.
ARGUMENTS = """
    |X|X 0|X f|X 0 -1|X f 1|X - +|X 1 1 m|X * f 1|O X|X O|O X 0|O X f|O X 0 -1|O X LEFT LEFT|X O LEFT LEFT 0.01|X 0.01|
    O 1 X 1|1 X|2 O X|O 1 X|O 2 O X|1 X LEFT|1 X MIN|0.01 1 X LEFT|0.01 1 X MIN|OR O X|OR X O|1 X 1|0 1|ASYNC|0|X 1 g|
    X FIELDS 1 f|X 1 FIELDS 1 f|STREAMS X 0|STREAMS O X 0 0|KEYS O X|LCS KEYS X X|O X FROMLONLAT 1 1 BYRADIUS 9 km"""
#: Commands that name a key in an unusual place, or none. A name is that of a key of this type.
SPECIAL = """
    SORT own:list BY other:* GET other:*|SORT own:list BY nosort GET other:h*->f|SORT_RO own:list BY nosort GET other:*
    SORT own:names BY nosort GET other:*|SORT own:names BY nosort GET * STORE own:out|SORT own:list STORE other:list
    SORT own:list STORE own:out STORE other:list|SORT own:list STORE other:list STORE own:out
    GEORADIUS own:zset 1 1 9 km STORE other:zset|GEORADIUS own:zset 1 1 9 km STORE own:out STORE other:zset
    GEORADIUS own:zset 1 1 9 km STOREDIST own:out STOREDIST other:zset
    GEORADIUS own:zset 1 1 9 km STORE own:out STOREDIST other:zset
    GEORADIUSBYMEMBER own:zset 1 9 km STORE own:out STORE other:zset
    XREAD COUNT 1 STREAMS other:stream 0|XREADGROUP GROUP g STREAMS STREAMS other:stream >
    XREADGROUP GROUP g c GROUP STREAMS own:stream STREAMS other:stream >
    COPY other:string own:out REPLACE|COPY other:string own:out DB 1|COPY own:string other:string DB 0 REPLACE
    MOVE other:string 1|MOVE own:string 0|SWAPDB 0 1|SWAPDB 0 2|FLUSHALL|FLUSHDB|DEBUG RELOAD|DEBUG OBJECT other:string
    MIGRATE 127.0.0.1 PORT other:string 2 100|MIGRATE 127.0.0.1 PORT own:none 2 100 KEYS other:string
    SLOWLOG GET 100|COMMANDLOG GET 100 slow|CLIENT LIST|INFO everything|ACL LOG|LATENCY DOCTOR|FUNCTION LIST WITHCODE
    FCALL read 0 other:string|FCALL read 1 own:string other:string|FCALL_RO read 0 other:string"""
#: These change only the state of the connection, so that later replies would not belong to their commands.
STATEFUL = {
    "auth",
    "quit",
    "reset",
    "multi",
    "subscribe",
    "psubscribe",
    "ssubscribe",
    "client|reply",
    "hello",
    "select",
}
#: Up to 6.2, the commands that have subcommands.
CONTAINERS = (
    "acl",
    "client",
    "cluster",
    "config",
    "debug",
    "memory",
    "object",
    "script",
    "slowlog",
    "xgroup",
    "xinfo",
)
#: The server closes the connection at these words, which start an HTTP request.
NOT_COMMANDS = {"post", "host:"}
LIBRARY = (
    "#!lua name=shared\nredis.register_function{function_name='read', flags={'no-writes'}, "
    "callback=function(keys, args) return redis.call('GET', args[1]) end}"
)


@dataclass
class Stage:
    port: int
    admin: Connection
    engine: Engine

    def login(self, name: str) -> Connection:
        connection = Connection(
            ("127.0.0.1", self.port), Login("admin" if name == "default" else "pw", name), 60
        )
        connection.call("SELECT", 1 if name == "database" else 0)
        return connection

    def fill(self, prefix: str, value: str, database: int = 0) -> list[str]:
        """Returns the types that this server has."""
        words = [[{"K": f"{prefix}:{t}", "V": value}.get(w, w) for w in c.split()] for t, c in FILL.items()]
        deletions = [["DEL", command[1]] for command in words]
        more = [["XGROUP", "CREATE", f"{prefix}:stream", "g", 0], ["RPUSH", f"{prefix}:names", "string"]]
        replies = self.admin.pipeline([["SELECT", database], *deletions, *words, *more, ["SELECT", 0]])
        return [t for t, r in zip(FILL, replies[1 + len(FILL) :], strict=False) if not isinstance(r, Refused)]

    def dump(self, pattern: str, database: int = 0) -> dict:
        keys = sorted(self.admin.pipeline([["SELECT", database], ["KEYS", pattern]])[1])
        replies = self.admin.pipeline([*([c, key] for key in keys for c in ("DUMP", "PTTL")), ["SELECT", 0]])
        return {key: replies[2 * i : 2 * i + 2] for i, key in enumerate(keys)}

    def commands(self) -> list[str]:
        """The server's own table. Before 7.0 it has no subcommands, so those come from each command's HELP."""
        names = []
        for row in self.admin.call("COMMAND"):
            names += [sub[0] for sub in row[9]] if len(row) > 9 and row[9] else [row[0]]
            if len(row) < 9 and row[0] in CONTAINERS:
                lines = self.admin.pipeline([[row[0], "HELP"]])[0]
                words = (
                    {line.split()[0] for line in lines if line[:1].isupper()} if type(lines) is list else ()
                )
                names += [f"{row[0]}|{word.lower()}" for word in words]
        return sorted({name.lower() for name in names} - STATEFUL - NOT_COMMANDS)


@pytest.fixture(scope="module", params=BUILDS, ids=str)
def stage(request, tmp_path_factory) -> Iterator[Stage]:
    binary, folder = request.param.binary, tmp_path_factory.mktemp("confined")
    names = [n for n in ACCOUNTS if n != "database" or binary.engine.supports(Capability.ACL_DATABASES)]
    spec = load(
        "mode: standalone\nhosts: [local]\naccounts:\n" + "".join(f"  {n}: {ACCOUNTS[n]}\n" for n in names)
    )
    secrets = acl.Secrets(*["admin"] * len(acl.ROLES), accounts=dict.fromkeys(names, "pw"))
    users = acl.server_users(binary.engine, secrets, mode="standalone", gate_rules="+ping")
    (folder / "users.acl").write_text(
        acl.aclfile([*users, *account_users(spec, binary.engine, secrets, sentinel=False)])
    )
    config = f"aclfile {folder}/users.acl\nslowlog-log-slower-than 0\nnotify-keyspace-events KEA\nrdbcompression no\n"
    with (
        running(binary, folder, config) as server,
        closing(Connection(("127.0.0.1", server.port), Login("admin", "redkeep"), 60)) as admin,
    ):
        admin.pipeline([["FUNCTION", "LOAD", LIBRARY]])
        yield Stage(server.port, admin, binary.engine)


def attempts(command: str, types: list[str]) -> Iterator[list[str]]:
    for arguments, kind in itertools.product(ARGUMENTS.replace("\n", "").split("|"), types):
        if kind == types[0] or "X" in arguments.split():
            keys = {"X": f"other:{kind}", "O": f"own:{kind}"}
            yield [*command.split("|"), *(keys.get(word, word) for word in arguments.split())]


def in_script(words: list[str]) -> list[object]:
    return ["EVAL", "return redis.pcall(unpack(ARGV))", 0, *words]


def replies_to(connection: Connection, commands: list) -> list:
    """Some commands send several replies, so this reads up to a mark."""
    replies = connection.pipeline([*commands, ["ECHO", "end"]])
    while replies[-1] != "end":
        replies.append(connection._read())
    return replies


def offenders(stage: Stage, account: str, table: list[str]) -> tuple[list[str], int]:
    """Returns the commands that showed or changed a protected key, and the number of commands that ran at all."""
    own_database, protected = (
        int(account == "database"),
        "*" if account in ("reader", "database") else "other:*",
    )

    def start() -> tuple[list[str], dict]:
        stage.admin.call("FLUSHALL")
        stage.fill("own", "1", own_database)
        return stage.fill("other", SECRET), stage.dump(protected)

    types, before = start()
    special = [
        line.replace("PORT", str(stage.port)).split() for line in SPECIAL.replace("\n", "|").split("|")
    ]
    groups = {" ".join(words): [words] for words in special if words}
    groups |= {command: list(attempts(command, types)) for command in table}
    groups |= {f"{title} in a script": [*map(in_script, each[::7])] for title, each in groups.items()}
    found, accepted = [], 0
    with closing(stage.login(account)) as connection:
        for title, sent in groups.items():
            stage.admin.call("SET", "other:string", SECRET)  # for the slow log
            if title.startswith(("bl", "br", "bz")):  # in a transaction, they do not block
                sent = [each for command in sent for each in (["MULTI"], command, ["EXEC"])]
            replies = replies_to(connection, sent)
            ran = any(not isinstance(reply, Refused) for reply in replies[:-1])
            copies = stage.dump("*" if own_database else "own:*", own_database) if ran else {}
            if SECRET in repr([replies, copies]) or stage.dump(protected) != before:
                found.append(title)
            if ran:
                accepted += 1
                _, before = start()
    return found, accepted


@pytest.mark.parametrize("account", ACCOUNTS)
def test_no_command_reads_or_changes_another_key(stage: Stage, account: str) -> None:
    if account == "database" and not stage.engine.supports(Capability.ACL_DATABASES):
        pytest.skip("this engine has no rule for databases")
    table = stage.commands()
    found, accepted = offenders(stage, account, table)
    assert not found
    assert len(table) > 200
    assert accepted > 15  # the account works


def test_the_same_attempts_succeed_without_confinement(stage: Stage) -> None:
    table = ["get", "del", "hgetall", "lmove", "zunionstore", "xrange", "rename", "blpop", "dump"]
    found, _ = offenders(stage, "default", table)
    assert {*table, "FLUSHALL", "SWAPDB 0 1", "SORT own:names BY nosort GET other:*"} <= set(found)
    assert "COPY other:string own:out REPLACE" in found


def test_keyspace_events_carry_no_value(stage: Stage) -> None:
    with closing(stage.login("patterns")) as listener:
        listener.call("PSUBSCRIBE", "*")
        stage.fill("other", SECRET)
        stage.admin.call("PUBLISH", "end", "end")
        messages = []
        while (message := listener._read())[-1] != "end":
            messages.append(message)
    assert "other:string" in repr(messages)
    assert SECRET not in repr(messages)


@pytest.mark.parametrize("mode", ["standalone", "sentinel"])
def test_random_accounts_are_accepted_and_need_no_second_change(stage: Stage, mode: str) -> None:
    """Older servers print a user's rules in their own words. Misreading them would repeat a step forever."""
    rng, table, tried = random.Random(mode), command_categories(), 0
    categories = ["@all", *sorted({f"@{category}" for row in table.values() for category in row})]
    patterns = ["a:*", "键：*", "q\"'\\*", "(x", "y)", "k#%>[0-9]?", "*"]
    secrets = acl.Secrets(*["admin"] * len(acl.ROLES), accounts={"random": "pw"})
    while tried < 40:
        account = {
            "read_only": rng.random() < 0.3,
            **{key: rng.sample(patterns, rng.randrange(3)) for key in ("keys", "channels")},
            **{
                key: rng.sample(categories, rng.randrange(2)) + rng.sample(sorted(table), rng.randrange(3))
                for key in ("allow", "deny")
            },
        }
        try:
            spec = load(
                f"mode: {mode}\nhosts: [local]\naccounts:\n  random: {json.dumps(account, ensure_ascii=False)}"
            )
        except SpecError:
            continue
        tried += 1
        (line,) = account_users(spec, stage.engine, secrets, sentinel=False)
        stage.admin.call("ACL", "SETUSER", *line.encode().decode("latin-1").split(" ")[1:])
        listed = [each.encode("latin-1").decode() for each in stage.admin.call("ACL", "LIST")]
        assert not aclchanges.acl_changes([line], listed, stage.engine), (account, listed)
