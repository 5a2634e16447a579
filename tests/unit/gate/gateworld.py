"""Runs the real gate in a real data folder. Only the other servers and the clock come from the test."""

import os
import re
import struct
from typing import NamedTuple

import pytest
from tests.bash import call, info

NOW = 1_800_000_000
ID, OTHER_ID = "a" * 40, "b" * 40
ME, ONE, TWO, OWN = "10.0.0.1,6379", "10.0.0.2,6379", "10.0.0.3,6379", "127.0.0.1,6379"
SENTINELS = ["10.0.0.1,26379", "10.0.0.2,26379", "10.0.0.3,26379"]
REFUSED, SILENT = "Connection refused", ""
CLEAN = "1:M * Ready to accept connections\n1:M # Redis is now ready to exit, bye bye...\n"
RUNNING = "1:M * Ready to accept connections\n"
BASE, INCR = "appendonlydir/appendonly.aof.1.base.rdb", "appendonlydir/appendonly.aof.1.incr.aof"
MANIFEST = "appendonlydir/appendonly.aof.manifest"
SET = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n"

#: Each wait of the script moves the clock to the next of TIMES. After the last one, the script ends.
_WORLD = r"""
unset SECONDS; SECONDS=0 REDKEEP_TEST_UPTIME=0 NODE=$PWD
cd data
sleep_for() {
    if [ -z "$TIMES" ]; then exit 99; fi
    SECONDS=${TIMES%% *} REDKEEP_TEST_UPTIME=${TIMES%% *} TIMES=${TIMES#* }
    if [ -d "$NODE/from-$SECONDS" ]; then cp "$NODE/from-$SECONDS"/* "$NODE/replies"; fi
}
query() {
    local file=$NODE/replies/$1-$2-${3-} text='Connection refused'
    case $2-${3-} in
        INFO-* | CLIENT-LIST | CLUSTER-NODES | SENTINEL-MASTER | PING-) file=$NODE/replies/$1-$2 ;;
        SENTINEL-CKQUORUM | SCRIPT-EXISTS | CONFIG-GET) ;;
        *)
            echo "$SECONDS $*" >>"$NODE/sent"
            if [ -d "$NODE/after-$2" ]; then cp "$NODE/after-$2"/* "$NODE/replies"; fi
            text=+OK
            ;;
    esac
    if [ -e "$file" ]; then IFS= read -r -d '' text <"$file"; fi
    printf '%s' "$text"
}
own_server_listens() { :; }
sync() { :; }
start_voter() { echo "$SECONDS voter" >>"$NODE/sent"; }
trap 'echo "@$SECONDS $STARTS_AS"' EXIT
exec 2>"$NODE/log"
"""
_SETTINGS = {
    "ADDRESS": "10.0.0.1",
    "PORT": 6379,
    "ALIASES": "",
    "PEERS": f"{ONE} {TWO}",
    "PRIMARY_NAME": "main",
    "PERSISTENCE": "aof",
    "APPENDFSYNC": "everysec",
    "WAIT_PEERS": 5,
    "LOSS_LIMIT": 8,
    "SERVER": "true",
    "BOOT": "boot",
    "ANYWAY": "",
    "ADMIN_PASSWORD": "admin",
    "REDKEEP_TEST_NOW": NOW,
    "TIMES": "4 5 29 30 59 60 61 99 99 ",
}
_ADMIN = "user redkeep on #8c6976e5b5410415bde908bd4dee15dfb167a9c873fc4bb8a81f6f2ab448a918 +@all\n"


def snapshot(ago=100, offset=500, history=ID):
    fields = b"\xfa\x05ctime\xc2" + struct.pack("<I", NOW - ago) + b"\xfa\x07repl-id\x28" + history.encode()
    return b"REDIS0009" + fields + b"\xfa\x0brepl-offset\xc1" + struct.pack("<H", offset) + b"\xff12345678"


def aof_disk(log=RUNNING, boot="boot", **state):
    """Name -> (content, age in seconds). The last write is 100 s old, and the last start 1,000 s."""
    return {
        "gate.boot": (f"{boot} aof 0\n", 1000),
        "server.log": (log, 100),
        MANIFEST: (f"file {BASE[14:]} seq 1 type b\nfile {INCR[14:]} seq 1 type i\n", 900),
        BASE: (snapshot(900), 900),
        INCR: (f"#TS:{NOW - 100}\r\n{SET}", 100),
    } | kept_state(**state)


def rdb_disk(log=RUNNING, boot="boot", **state):
    files = {"gate.boot": (f"{boot} rdb 0\n", 1000), "server.log": (log, 100), "dump.rdb": (snapshot(), 100)}
    return files | kept_state(**state)


def kept_state(**state):
    lines = "".join(f"{name} {value}\n" for name, value in ({"ROLE": "master", "ID": ID} | state).items())
    return {"kept/current/state": (lines, 100)}


def following(address):
    return {"node.conf": (f"replicaof {address.replace(',', ' ')}\n", 1000)}


def server(role="slave", of=ME, *, keys=True, **fields):
    usual = {"run_id": "r", "loading": 0, "role": role, "master_replid": ID, "connected_slaves": 0}
    if role == "slave":
        usual |= dict(zip(("master_host", "master_port"), of.split(","), strict=True))
        usual |= {"master_link_status": "down", "master_link_down_since_seconds": -1, "slave_priority": 100}
        usual |= {"slave_repl_offset": 500}
    return info(**(usual | fields | ({"db0": "keys=5"} if keys else {})))


def description(marks, until="-"):
    """The line of CLIENT LIST with which a gate describes an append-only file whose last write is 100 s old."""
    return f"id=9 name=redkeep-copy,{until},{ID},-,-,-,1,-,{NOW - 100},{marks} age=1 user=gate redir=-1\n"


def sentinel(names=ME, flags="master", **fields):
    entry = dict(zip(("ip", "port"), names.split(","), strict=True))
    entry |= {"runid": "r", "flags": flags, "config-epoch": 1, "role-reported": "master"}
    entry |= {"last-ok-ping-reply": 1000, "down-after-milliseconds": 5000}
    entry |= {name.replace("_", "-"): value for name, value in fields.items()}
    return "".join(f"{name}\n{value}\n" for name, value in entry.items())


def sentinels(*replies):
    """Replies for the first Sentinels; the others are silent."""
    padded = [*replies, SILENT, SILENT, SILENT]
    return {f"{address}-SENTINEL": reply for address, reply in zip(SENTINELS, padded, strict=False)}


def peers(one=REFUSED, two=REFUSED):
    return {f"{ONE}-INFO": one, f"{TWO}-INFO": two}


class Run(NamedTuple):
    status: int
    output: str
    #: the second at which the script ended
    second: int
    starts_as: str
    #: the commands that change something, each after its second and address
    sent: list[str]
    log: str
    data: os.PathLike

    @property
    def outcome(self):
        """Such as "primary at 5", "held at 0", "replica of 10.0.0.2 at 0", or "waits"."""
        if self.status != 0:
            return "waits"
        words = (self.data / "node.conf").read_text().partition("replicaof ")[2].split()
        role = "held" if words[:2] == ["127.0.0.1", "2"] else self.starts_as
        assert not (role == "primary" and words)
        return f"{role}{f' of {words[0]}' if role == 'replica' and words else ''} at {self.second}"


def run(folder, code, files=None, replies=None, *, later=None, mode="standalone", **variables):
    """``later`` is "from-SECOND" or "after-COMMAND" -> the replies that change then."""
    everything = {"node.conf": ("#\n", 1000), "start.conf": ("", 1000), "../conf/users.acl": (_ADMIN, 1000)}
    everything |= {"../conf/managed.conf": ("", 1000), "../sent": ("", 0)} | (files or {})
    for name, texts in ({"replies": replies or {}} | (later or {})).items():
        (folder / name).mkdir()
        everything |= {f"../{name}/{asked}": (text, 0) for asked, text in texts.items()}
    (folder / "data").mkdir(exist_ok=True)
    for name, entry in everything.items():
        if entry is not None:
            path = folder / "data" / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(entry[0] if isinstance(entry[0], bytes) else entry[0].encode())
            os.utime(path, (NOW - entry[1], NOW - entry[1]))
    settings = _SETTINGS | {"MODE": mode, "SENTINELS": " ".join(SENTINELS) if mode == "sentinel" else ""}
    status, output = call("gate", _WORLD + code, folder=folder, **(settings | variables))
    log = (folder / "log").read_text()
    assert "unbound variable" not in log
    assert "command not found" not in log
    output, _, end = output.rpartition("@")
    second, starts_as = end.split()
    sent = re.sub(r"(may be elected) at \d*", r"\1", (folder / "sent").read_text()).splitlines()
    return Run(status, output.strip(), int(second), starts_as, sent, log, folder / "data")


def table(names, rows):
    """Parametrizes a test by rows that are named by their first column."""
    return pytest.mark.parametrize(names, [pytest.param(*row[1:], id=row[0]) for row in rows])
