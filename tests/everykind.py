"""One data set with everything that an engine can store, and a reader that shares no code with Redkeep.

    write(servers)
    before = read(servers)
    ...
    assert differences(before, read(other_servers)) == []

``tests/live/everykind/test_dataset.py`` fails if an engine has a write command that is neither here nor in ``NOT_USED``.
"""

from __future__ import annotations

import hashlib
import random
import shlex
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from typing import Any

import redis

#: Write command -> why the data set does not use it.
NOT_USED = {
    "migrate": "needs a second server; `reshard` runs it, and the source logs it as DEL",
    "trimslots": "only for hash slots that a node has lost; Redis runs it itself during `reshard`",
    "pfdebug": "for the engine's own tests",
}
#: The stream whose consumers and delivery counts come from reads that an engine neither logs nor replicates.
UNLOGGED = b"stream:unlogged"
FAR = 4_102_444_800  # the year 2100

#: A command that the engines must have -> the lines to run. A line is skipped if an engine lacks its own command.
#: Keys of one command have the same hash tag, so that the lines also run in a Cluster.
_LINES = {
    "set": f"""
        SET text hello; APPEND text ' world'; SETRANGE text 20 end; SET empty ''; SET '' 'the empty name'
        SET number 41; INCR number; INCRBY number 10; DECR number; DECRBY number 3; INCRBYFLOAT float 0.1
        SETNX once 1; GETSET once 2; MSET {{m}}1 a {{m}}2 b; MSETNX {{m}}3 c; MSETEX 2 {{m}}4 d {{m}}5 e EX 70000
        SET gone1 x; DEL gone1; SET gone2 x; UNLINK gone2; SET gone3 x; GETDEL gone3
        SET gone4 x; DELIFEQ gone4 x; DEL gone4; SET gone5 x; DELEX gone5 IFEQ x; DEL gone5
        INCREX limited BYINT 7 UBOUND 100 EX 80000
        SETEX ttl:1 10000 v; PSETEX ttl:2 20000000 v; SET ttl:3 v; EXPIRE ttl:3 30000; SET ttl:4 v
        PEXPIRE ttl:4 40000000; SET ttl:5 v; EXPIREAT ttl:5 {FAR}; SET ttl:6 v; PEXPIREAT ttl:6 {FAR}123
        SET ttl:7 v; GETEX ttl:7 EX 50000; SET ttl:7 w KEEPTTL; SET ttl:none v EX 1000; PERSIST ttl:none
        EVAL "redis.call('SET', KEYS[1], 1, 'PX', 300) redis.call('PERSIST', KEYS[1])" 1 ttl:was-short
        SET {{r}}a 1 EX 60000; RENAME {{r}}a {{r}}b; RENAMENX {{r}}b {{r}}c; COPY {{r}}c {{r}}d
        SETBIT {{b}}1 100 1; BITFIELD {{b}}2 SET u8 0 255 INCRBY i5 100 1; BITOP XOR {{b}}3 {{b}}1 {{b}}2
        PFADD {{p}}1 a b c; PFADD {{p}}2 c d; PFMERGE {{p}}3 {{p}}1 {{p}}2; PFCOUNT {{p}}3
        RPUSH {{l}}1 a b c d e f g h i j k l m n o p 1 2 3 ''; LPUSH {{l}}1 z; LPUSHX {{l}}1 y; RPUSHX {{l}}1 x
        LINSERT {{l}}1 BEFORE k new; LSET {{l}}1 9 set; LREM {{l}}1 1 m; LPOP {{l}}1; RPOP {{l}}1; LTRIM {{l}}1 1 -1
        BLPOP {{l}}1 1; LMPOP 1 {{l}}1 LEFT; BLMPOP 1 1 {{l}}1 LEFT; RPOPLPUSH {{l}}1 {{l}}2; BRPOP {{l}}1 1
        BRPOPLPUSH {{l}}1 {{l}}2 1; LMOVE {{l}}1 {{l}}2 LEFT RIGHT; BLMOVE {{l}}1 {{l}}2 LEFT LEFT 1
        SORT {{l}}1 ALPHA DESC STORE {{l}}sorted; EXPIRE {{l}}2 90000
        SADD {{s}}numbers 1 2 3 -70000 9000000000; SADD {{s}}words a b c d e 1 ''; SREM {{s}}words a; SPOP {{s}}words
        SMOVE {{s}}numbers {{s}}words 2; SUNIONSTORE {{s}}u {{s}}numbers {{s}}words
        SINTERSTORE {{s}}i {{s}}u {{s}}words; SDIFFSTORE {{s}}d {{s}}u {{s}}words
        HSET hash a 1 b 2 '' '' c x; HMSET hash d 4 e 5; HSETNX hash f 6; HINCRBY hash a 5; HINCRBYFLOAT hash b 0.1
        HDEL hash c; HGETDEL hash FIELDS 1 d
        ZADD {{z}}1 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h 9 i 10 j 11 k 12 l 13 m 14 n; ZINCRBY {{z}}1 0.1 g; ZREM {{z}}1 h
        ZPOPMIN {{z}}1; ZPOPMAX {{z}}1; BZPOPMIN {{z}}1 1; BZPOPMAX {{z}}1 1; ZMPOP 1 {{z}}1 MIN; BZMPOP 1 1 {{z}}1 MAX
        ZREMRANGEBYRANK {{z}}1 0 0; ZREMRANGEBYSCORE {{z}}1 9 9; ZADD {{z}}2 0 a 0 b 0 g; ZREMRANGEBYLEX {{z}}2 [a [a
        ZUNIONSTORE {{z}}u 2 {{z}}1 {{z}}2; ZINTERSTORE {{z}}i 2 {{z}}1 {{z}}2; ZDIFFSTORE {{z}}d 2 {{z}}1 {{z}}2
        ZRANGESTORE {{z}}r {{z}}1 0 1; ZADD scores inf up -inf down 1e-300 tiny 0.30000000000000004 sum 9007199254740993 big
        GEOADD {{g}}1 13.36 38.11 Palermo 15.08 37.50 Catania; GEORADIUS {{g}}1 15 37 200 km STORE {{g}}2
        GEORADIUSBYMEMBER {{g}}1 Palermo 300 km STOREDIST {{g}}3
        GEOSEARCHSTORE {{g}}4 {{g}}1 FROMMEMBER Palermo BYRADIUS 1 km
    """,
    "xadd": """
        XADD stream 1-1 a 1; XADD stream 2-1 a 2 a 3; XADD stream 3-1 b ''; XADD stream 4-1 c 4; XADD stream 5-1 c 5
        XADD stream 6-1 c 6; XADD stream 7-1 c 7; XADD stream * c 8; XGROUP CREATE stream workers 0
        XREADGROUP GROUP workers ann COUNT 4 STREAMS stream >; XREADGROUP GROUP workers bob COUNT 2 STREAMS stream >
        XACK stream workers 2-1; XCLAIM stream workers bob 0 3-1 TIME 1700000000000 RETRYCOUNT 7
        XAUTOCLAIM stream workers cy 0 6-1 COUNT 1; XGROUP CREATECONSUMER stream workers idle
        XGROUP CREATECONSUMER stream workers left; XGROUP DELCONSUMER stream workers left
        XGROUP CREATE stream late $; XGROUP SETID stream late 4-1; XGROUP CREATE stream old 0; XGROUP DESTROY stream old
        XDEL stream 4-1; XTRIM stream MINID 2-0; EXPIRE stream 95000
        XADD stream:trimmed 1-1 a 1; XADD stream:trimmed 2-1 a 2; XGROUP CREATE stream:trimmed g 0
        XREADGROUP GROUP g c STREAMS stream:trimmed >; XADD stream:trimmed MAXLEN 1 3-1 a 3
        XADD stream:emptied 5-5 a 1; XGROUP CREATE stream:emptied g 0; XREADGROUP GROUP g c STREAMS stream:emptied >
        XDEL stream:emptied 5-5; XGROUP CREATE stream:never-used g $ MKSTREAM
        XADD stream:no-groups 1-1 a 1; XADD stream:no-groups 2-1 a 1; XDEL stream:no-groups 2-1; XSETID stream:no-groups 99-9
        XADD stream:unlogged 1-1 a 1; XGROUP CREATE stream:unlogged g 0; XREADGROUP GROUP g c STREAMS stream:unlogged >
        XREADGROUP GROUP g c STREAMS stream:unlogged 0; XREADGROUP GROUP g waiting STREAMS stream:unlogged >
    """,
    "xackdel": """
        XADD stream:8.2 1-1 a 1; XADD stream:8.2 2-1 a 2; XADD stream:8.2 3-1 a 3; XADD stream:8.2 4-1 a 4
        XGROUP CREATE stream:8.2 g 0; XREADGROUP GROUP g c STREAMS stream:8.2 >; XACKDEL stream:8.2 g IDS 1 2-1
        XDELEX stream:8.2 DELREF IDS 1 3-1; XADD stream:8.2 DELREF MAXLEN 2 5-1 a 5
    """,
    "xcfgset": """
        XADD stream:producers 4000000000000-1 a 1; XCFGSET stream:producers IDMP-DURATION 80000 IDMP-MAXSIZE 77
        XADD stream:producers IDMP producer first * a 2; XIDMPRECORD stream:producers other second 4000000000000-1
    """,
    "xnack": """
        XADD stream:released 1-1 a 1; XADD stream:released 2-1 a 2; XGROUP CREATE stream:released g 0
        XREADGROUP GROUP g c STREAMS stream:released >; XNACK stream:released g FAIL IDS 1 2-1
    """,
    "hexpire": f"""
        HSET fields:some a 1 b 2 c 3 d 4 e 5 f 6 plain 7; HEXPIRE fields:some 10000 FIELDS 2 a e
        HPEXPIRE fields:some 20000000 FIELDS 1 b
        HEXPIREAT fields:some {FAR} FIELDS 1 c; HPEXPIREAT fields:some {FAR}123 FIELDS 1 d
        HPERSIST fields:some FIELDS 1 e
        HGETEX fields:some EX 30000 FIELDS 1 f; HSETEX fields:some EX 40000 FIELDS 1 g 8
        HINCRBYFLOAT fields:some a 0.5; EXPIRE fields:some 99000
        HSET fields:were-short kept 1 longer 2
        MULTI; HPEXPIRE fields:were-short 300 FIELDS 2 kept longer; HPERSIST fields:were-short FIELDS 1 kept
        HEXPIRE fields:were-short 50000 FIELDS 1 longer; EXEC
    """,
    "arset": """
        ARSET array 0 short 12 3.5 'a string that is not short' '' x y z; ARMSET array 100000 far 9000000000 farther
        ARDEL array 5; ARDELRANGE array 6 6; ARSEEK array 50; ARINSERT array inserted; ARRING array:ring 3 a b c d
    """,
    "vadd": """
        VADD vectors VALUES 3 1 2 3 one SETATTR '{"year": 1}'
        VADD vectors VALUES 3 3 2 1 two; VADD vectors VALUES 3 0 1 0 gone
        VREM vectors gone; VSETATTR vectors two '{"year": 2}'; VADD vectors:exact VALUES 2 0.1 0.2 one NOQUANT M 8
        VADD vectors:bits VALUES 2 1 -1 one BIN; VADD vectors:reduced REDUCE 2 VALUES 4 1 2 3 4 one; EXPIRE vectors 97000
    """,
    "swapdb": """
        SELECT 3; SET elsewhere 3; SET moved 1 EX 85000; MOVE moved 15; COPY elsewhere elsewhere DB 4; HSET hash in 3
        SELECT 5; SET flushed 1; FLUSHDB; SET swapped 1; SWAPDB 5 6; SELECT 0
    """,
}
_LIBRARY = (
    "#!lua name={0}\nredis.register_function('{0}_get', function(keys) return redis.call('GET', keys[1]) end)"
)


@dataclass(frozen=True)
class Servers:
    """The primaries that have the data: one server, or all primaries of a Cluster."""

    ports: Sequence[int]
    user: str | None = None
    password: str | None = None
    host: str = "127.0.0.1"


class _Session:
    """Sends commands without interpreting the replies, and follows a Cluster's redirections."""

    def __init__(self, servers: Servers) -> None:
        login = {"username": servers.user, "password": servers.password, "socket_timeout": 120, "protocol": 2}
        self.connections = {
            port: redis.Connection(host=servers.host, port=port, **login) for port in servers.ports
        }
        self.used: set[str] = set()

    def on(self, port: int, *words: Any) -> Any:
        self.connections[port].send_command(*words)
        return self.connections[port].read_response()

    def __call__(self, *words: Any) -> Any:
        name = str(words[0]).lower()
        self.used |= {
            name,
            f"{name}|{words[1]}".lower() if name in ("xgroup", "function", "cluster") else name,
        }
        if name in ("multi", "exec") and len(self.connections) > 1:
            return None  # the owner of the keys is not known yet
        if name in ("select", "flushall", "flushdb", "function"):
            return [self.on(port, *words) for port in self.connections][0]  # noqa: RUF015
        try:
            if name == "msetex":  # Valkey 9.1.0 runs it on a node that does not own the keys
                self.on(next(iter(self.connections)), "EXISTS", words[2])
            return self.on(next(iter(self.connections)), *words)
        except redis.exceptions.MovedError as moved:
            return self.on(moved.port, *words)
        except redis.ResponseError as error:
            error.add_note(str(words)[:200])
            raise

    def close(self) -> None:
        for connection in self.connections.values():
            connection.disconnect()


@contextmanager
def session(servers: Servers) -> Iterator[_Session]:
    with closing(_Session(servers)) as opened:
        yield opened


def command_table(servers: Servers) -> dict[str, bool]:
    """Returns each command and subcommand of the engine, and whether it writes."""
    with session(servers) as call:
        rows = [row for top in call("COMMAND") for row in (top, *(top[9] if len(top) > 9 else ()))]
    return {row[0].decode().lower(): b"write" in row[2] for row in rows}


def commands(known: Collection[str]) -> Iterator[list[str]]:
    """Yields the commands that write the small values, for an engine that has the ``known`` commands."""
    for needed, text in _LINES.items():
        if needed in known:
            for line in filter(str.strip, text.replace(";", "\n").splitlines()):
                if (words := shlex.split(line))[0].lower() in known:
                    yield words


def write(servers: Servers, *, also_on: Servers | None = None, databases: bool = True) -> set[str]:
    """Replaces all data with the data set, and returns the commands that it has used.

    With ``also_on``, it uses only what that engine has too. Without ``databases``, it uses only database 0.
    """
    known = set(command_table(servers)) & set(command_table(also_on or servers))
    with session(servers) as call:
        cluster = b"cluster_enabled:1" in call("INFO", "cluster")
        call("SET", "flushed", 1)
        call("FLUSHALL")
        if cluster and "cluster|flushslot" in known:
            call("SET", "flushed with its slot", 1)
            slot = call("CLUSTER", "KEYSLOT", "flushed with its slot")
            for port in servers.ports:
                call.on(port, "CLUSTER", "FLUSHSLOT", slot)
            call.used.add("cluster|flushslot")
        for words in commands(known if databases else known - {"swapdb"}):
            if not (cluster and words[0] == "SWAPDB"):
                call(*words)
        _write_binary(call)
        _write_large(call, known)
        if "function" in known:
            _write_functions(call)
        return call.used


def _write_binary(call: _Session) -> None:
    every_byte = bytes(range(256))
    for name in (every_byte, b"\xff\xfe\r\n\0", "键 [*?]".encode(), b"{}}{", b"long" * 500):
        call("SET", name, every_byte)
    call("HSET", b"\0hash", every_byte, b"\r\n*1\r\n$8\r\nFLUSHALL\r\n")
    call("XADD", b"\xffstream", "1-1", every_byte, every_byte)
    call("XGROUP", "CREATE", b"\xffstream", b"\xff\0group", 0)
    call("XREADGROUP", "GROUP", b"\xff\0group", b"\xfe consumer", "STREAMS", b"\xffstream", ">")
    call("RESTORE", "restored", 75_000_000, call("DUMP", "hash"))
    call("RESTORE-ASKING", "restored:asking", 0, call("DUMP", "scores"))


def _write_large(call: _Session, known: Collection[str]) -> None:
    """Writes a value of each type in its general encoding, and so large that Redkeep copies it in pieces."""
    chance = random.Random(1)
    words = [chance.randbytes(250) for _ in range(1500)]
    pairs = [part for number, word in enumerate(words) for part in (number, word)]
    call("SET", "large:string", chance.randbytes(300_000))
    call("SETRANGE", "large:string", 12 << 20, "the end")
    call("PFADD", "large:counter", *range(5000))
    call("RPUSH", "large:list", *words, bytes(100_000))
    call("SADD", "large:set", *words)
    call("ZADD", "large:zset", *(part / 7 if isinstance(part, int) else part for part in pairs))
    call("HSET", "large:hash", *pairs)
    call("PEXPIREAT", "large:hash", FAR * 1000)
    if "hexpire" in known:
        call("HSET", "large:fields", *pairs)
        call("HPEXPIREAT", "large:fields", FAR * 1000 + 1, "FIELDS", 500, *range(0, 1500, 3))
    fill = "for i = 1, 1200 do redis.call('XADD', KEYS[1], i .. '-1', 'f', ARGV[i]) end"
    for key in ["large:stream", *(["large:released"] if "xnack" in known else [])]:
        call("EVAL", fill, 1, key, *words[:1200])
        call("XGROUP", "CREATE", key, "g", 0)
        call("XREADGROUP", "GROUP", "g", "c", "COUNT", 1100, "STREAMS", key, ">")
        call("XGROUP", "CREATECONSUMER", key, "g", "idle")
        call("XTRIM", key, "MAXLEN", 1190)
        call("XDEL", key, "700-1", "1200-1")
    if "xnack" in known:
        call("XNACK", "large:released", "g", "FATAL", "IDS", 1, "500-1")
    if "arset" in known:
        call("ARSET", "large:array", 4000, *words)
    if "vadd" in known:
        for number in range(100):
            vector = [chance.random() for _ in range(16)]
            call("VADD", "large:vectors", "VALUES", 16, *vector, number, "SETATTR", f'"{"x" * 4000}"')


def _write_functions(call: _Session) -> None:
    call("FUNCTION", "LOAD", "REPLACE", _LIBRARY.format("restored"))
    payload = call("FUNCTION", "DUMP")
    call("FUNCTION", "FLUSH")
    call("FUNCTION", "RESTORE", payload)
    for name in ("loaded", "deleted"):
        call("FUNCTION", "LOAD", "REPLACE", _LIBRARY.format(name))
    call("FUNCTION", "DELETE", "deleted")


def erase(servers: Servers) -> None:
    with session(servers) as call:
        call("FLUSHALL")
        if "function" in command_table(servers):
            call("FUNCTION", "FLUSH")


@dataclass(frozen=True)
class _Time:
    """Milliseconds since 1970. A time that is not ``exact`` is known, or is copied, only as a duration."""

    ms: int
    exact: bool = True


@dataclass
class Contents:
    #: (database, key) -> its type, expiry and value
    keys: dict[tuple[int, bytes], dict[str, Any]] = field(default_factory=dict)
    #: for each primary: library -> its code
    functions: list[dict[bytes, bytes]] = field(default_factory=list)
    #: (type, encoding) of all keys. They are not compared: a server chooses them again when it loads a value.
    encodings: set[tuple[str, str]] = field(default_factory=set)


def read(servers: Servers, skip: Callable[[bytes], object] = lambda key: False) -> Contents:
    """A key that can be deleted meanwhile must be skipped."""
    known, contents = command_table(servers), Contents()
    with session(servers) as call:
        for port in servers.ports:
            libraries = call.on(port, "FUNCTION", "LIST", "WITHCODE") if "function" in known else []
            contents.functions.append({row[1]: _named(row)["library_code"] for row in libraries})
            for line in call.on(port, "INFO", "keyspace").decode().split()[2:]:
                database = int(line[2 : line.index(":")])
                call.on(port, "SELECT", database)
                for key in call.on(port, "KEYS", "*"):
                    if not skip(key) and not key.startswith(b"redkeep:"):  # short-lived test keys
                        assert (database, key) not in contents.keys, f"two primaries have {key!r}"
                        entry = contents.keys[database, key] = _read_key(call, port, key, known)
                        contents.encodings.add(
                            (entry["type"], call.on(port, "OBJECT", "ENCODING", key).decode())
                        )
    return contents


def _named(reply: Sequence[Any]) -> dict[str, Any]:
    return {name.decode(): value for name, value in zip(reply[::2], reply[1::2], strict=True)}


def _read_key(call: _Session, port: int, key: bytes, known: Collection[str]) -> dict[str, Any]:
    def ask(command: str, *arguments: Any) -> Any:
        return call.on(port, *command.split(), key, *arguments)

    kind, expires = ask("TYPE").decode(), None
    if (left := ask("PTTL")) >= 0:
        exact = "pexpiretime" in known
        expires = _Time(ask("PEXPIRETIME") if exact else int(time.time() * 1000) + left, exact)
    value: Any
    if kind == "string":
        text = ask("GET")
        value = text if len(text) < 1000 else hashlib.sha256(text).hexdigest()
    elif kind == "list":
        value = ask("LRANGE", 0, -1)
    elif kind == "set":
        value = sorted(ask("SMEMBERS"))
    elif kind == "zset":
        flat = ask("ZRANGE", 0, -1, "WITHSCORES")
        value = list(zip(flat[::2], map(float, flat[1::2]), strict=True))
    elif kind == "hash":
        flat = ask("HGETALL")
        names = flat[::2]
        times = ask("HPEXPIRETIME", "FIELDS", len(names), *names) if "hexpire" in known else [-1] * len(names)
        value = sorted(zip(names, flat[1::2], times, strict=True))
    elif kind == "stream":
        value = _stream(_named(ask("XINFO STREAM", "FULL", "COUNT", 0)))
    elif kind == "array":
        value = {"elements": ask("ARSCAN", 0, (1 << 64) - 2), "next": ask("ARNEXT")}
    elif kind == "vectorset":
        info = _named(ask("VINFO"))
        value = {name: info[name] for name in ("quant-type", "hnsw-m", "vector-dim", "projection-input-dim")}
        value["elements"] = [
            (n, ask("VEMB", n, "RAW"), ask("VGETATTR", n)) for n in ask("VRANGE", "-", "+", -1)
        ]
    else:
        raise AssertionError(f"the reader does not know the type {kind}")
    return {"type": kind, "expires": expires, "value": value}


#: What only some versions report about a stream or a group.
_OPTIONAL = (
    "max-deleted-entry-id",
    "entries-added",
    "entries-read",
    "idmp-duration",
    "idmp-maxsize",
    "iids-tracked",
)


def _stream(info: dict[str, Any]) -> dict[str, Any]:
    """Leaves out when a consumer was last seen: a server sets that time anew when it loads a command."""
    groups = {}
    for group in map(_named, info["groups"]):
        groups[group["name"]] = {
            name: group[name] for name in ("last-delivered-id", *_OPTIONAL) if name in group
        } | {
            "consumers": [consumer[1] for consumer in group["consumers"]],
            "pending": [
                [id_, owner, _Time(at, exact=False), count] for id_, owner, at, count in group["pending"]
            ],
        }
    names = ("entries", "length", "last-generated-id", *_OPTIONAL)
    return {name: info[name] for name in names if name in info} | {"groups": groups}


#: How much a time may differ that is not exact. It is far less than the distance between any two times of the data set.
_SLACK_MS = 60_000
#: Redis 6.2 logs the time that a moved key has left. So its expiry moves by all the time until that file is loaded.
_EXPIRY_SLACK_MS = 900_000


def differences(
    expected: Contents,
    actual: Contents,
    *,
    logged: bool = False,
    relative_expiry: bool = False,
    ignore: Collection[str] = (),
) -> list[str]:
    """Returns a line for each difference.

    ``logged``: the data came through an append-only file or a replication link, which lack the reads of ``UNLOGGED``.
    ``relative_expiry``: the path sends the time that a key has left. ``ignore`` names parts of values to skip.
    """
    found: list[str] = []

    def compare(path: tuple[Any, ...], a: Any, b: Any) -> None:
        if path[-1] in ignore or (logged and path[-1] == "groups" and path[1][1] == UNLOGGED):
            return
        if isinstance(a, _Time) and isinstance(b, _Time):
            slack = _EXPIRY_SLACK_MS if relative_expiry else 0 if a.exact and b.exact else _SLACK_MS
            if abs(a.ms - b.ms) > slack:
                found.append(f"{path}: {a.ms} became {b.ms}")
        elif isinstance(a, dict) and isinstance(b, dict):
            for name in a.keys() | b.keys():
                if name not in _OPTIONAL or (name in a and name in b):
                    compare((*path, name), a.get(name, "nothing"), b.get(name, "nothing"))
        elif a != b and isinstance(a, list) and isinstance(b, list) and len(a) == len(b):
            for index, pair in enumerate(zip(a, b, strict=True)):
                compare((*path, index), *pair)
        elif a != b:
            found.append(f"{str(path)[:200]}: {str(a)[:150]} became {str(b)[:150]}")

    compare(("keys",), expected.keys, actual.keys)
    for libraries in actual.functions:
        compare(("functions",), expected.functions[0], libraries)
    return found[:20]
