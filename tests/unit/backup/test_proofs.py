"""When a snapshot or a chain counts as verified. A script plays the engine, except where its checker is the subject."""

import gzip
import hashlib
import json
import os
import shutil
import subprocess

import pytest
from tests.bash import info
from tests.unit.backup.host import NAME, NOON, id_of, write

from redkeep.hostscripts import invocation

ID = id_of(NOON)
RDB = b"REDIS0010" + bytes(200)
IMPORT = b"\xf3(" + b"a" * 40
#: As a server, it reads the snapshot up to the last bytes and logs. Otherwise it is the checker.
ENGINE = """#!/bin/sh
folder=${0%/*}
if [ "$1" = - ]; then
    cat >"$folder/configuration"
    head -c "$(cat "$folder/reads")" dump.rdb >/dev/null
    exec cat "$folder/log"
fi
cat "$1" >>"$folder/checked"
cat "$folder/report"
exit "$(cat "$folder/status")"
"""
USED = "1:M * RDB memory usage when created 1.00 Mb\n"
LOADED = "1:M * Done loading RDB, keys loaded: 7, keys expired: 2.\n"
MODULE = "1:M * Module 'bf' loaded from /bf.so\n"
NO_MEMORY = {"LOAD_SPARE_MIB": 1 << 30}
WITH_MODULE = {"receipt": {"modules": "bf=1", "version": 2}, "log": MODULE + USED + LOADED}


def engine(host, log=USED + LOADED, reads=9999, report="[info] 8 keys read\n", status=0):
    folder = host.base.parent
    write(folder / "server", ENGINE).chmod(0o755)
    for name, content in {"log": log, "reads": reads, "report": report, "status": status}.items():
        write(folder / name, str(content))


def proof(keys, by, **more):
    return {"keys": keys, "by": by} | more


EARLIER, REVOKED = proof(1, "earlier"), proof(None, "checker")
SNAPSHOTS = {
    "loaded": ({}, 0, proof(9, "load"), ""),
    "only checked": ({"mode": "only-check"}, 0, proof(8, "checker"), ""),
    "no memory": (NO_MEMORY, 0, proof(8, "checker"), ""),
    "another checksum": ({"receipt": {"sha256": "0" * 64}}, 3, REVOKED, "differs from what the server sent"),
    "no checksum": ({"receipt": {"sha256": ""}, "mode": "only-check"}, 3, REVOKED, "differs"),
    "damaged": ({"REFUSED": "cat *.gz", "REFUSAL": "failed to authenticate decrypted block"}, 3, REVOKED, "damaged"),
    "not readable": ({"REFUSED": "cat *.gz"}, 1, EARLIER, "could not be read: no answer"),
    "the proof is not stored": ({"REFUSED": "copyto *"}, 1, EARLIER, "error from the backup store"),
    "the checker's proof is not stored": ({"REFUSED": "copyto *", "mode": "only-check"}, 1, EARLIER, "store"),
    "a newer format": ({"receipt": {"version": 3}}, 1, EARLIER, "newer Redkeep"),
    "only the end mark is unread": ({"reads": len(RDB) - 40}, 0, proof(9, "load"), ""),
    "stopped early": ({"reads": len(RDB) - 41}, 1, EARLIER, "stopped early"),
    "a load error": ({"log": USED + "1:M # RDB has duplicated key 'a'\n" + LOADED}, 1, EARLIER, "duplicated key"),
    "an import of slots": ({"log": USED + "1:M # Internal error in RDB\n", "rdb": RDB + IMPORT}, 0, proof(8, "checker"), ""),
    "no receipt": ({"REFUSED": "cat *.json"}, 1, EARLIER, "error from the backup store"),
    "an expired count that is no number": ({"log": "keys loaded: 7, keys expired: x.\n"}, 0, proof(8, "checker"), ""),
    "a count that is no number": ({"log": "keys loaded: x, keys expired: 0.\n"}, 0, proof(8, "checker"), ""),
    "the checker objects": ({"report": "--- RDB ERROR DETECTED ---\nbad CRC\nmore\n", "status": 1}, 1, EARLIER, ": bad CRC"),
    "loaded, and no checker": ({"report": "", "status": 1}, 0, proof(9, "load"), ""),
    "the checker fails": ({"status": 1, "mode": "only-check"}, 1, EARLIER, "does not accept"),
    "the checker counts nothing": ({"report": "odd\n\n", "mode": "only-check"}, 1, EARLIER, ": odd"),
    "the checker is silent": ({"report": "\n", "status": 1} | NO_MEMORY, 1, EARLIER, "/server"),
    "a built-in module": ({"log": "1:M * Module 'lua' loaded from lua\n" + LOADED}, 0, proof(9, "load"), ""),
    "modules": (WITH_MODULE, 0, proof(9, "load", with_modules=True), ""),
    "modules are always loaded": (WITH_MODULE | {"mode": "only-check"}, 0, proof(9, "load", with_modules=True), ""),
    "a module is missing": (WITH_MODULE | {"log": LOADED}, 1, EARLIER, "needs the module bf"),
    "a module is missing, for a restore": (WITH_MODULE | {"log": LOADED, "mode": "only-check"}, 1, EARLIER, "module bf"),
    "a module is missing, for the timer": (WITH_MODULE | {"log": LOADED, "SCHEDULED": "due"}, 1, EARLIER, "module bf"),
    "a module ends the server": (WITH_MODULE | {"log": MODULE}, 1, EARLIER, "has ended"),
    "modules, no memory": (WITH_MODULE | NO_MEMORY, 1, EARLIER, "no free memory"),
    "modules, no memory, for a restore": (WITH_MODULE | NO_MEMORY | {"mode": "only-check"}, 0, EARLIER, '"nothing"'),
}  # fmt: skip


@pytest.mark.parametrize("case", SNAPSHOTS)
def test_the_proof_of_a_snapshot(case, host):
    options, status, expected, text = SNAPSHOTS[case]
    engine(host, **{name: options[name] for name in options.keys() & {"log", "reads", "report", "status"}})
    rdb = options.get("rdb", RDB)
    host.add_backup(NOON, **{"sha256": hashlib.sha256(rdb).hexdigest()} | options.get("receipt", {}))
    write(host.store / ID / f"{NAME}.rdb.gz", gzip.compress(rdb))
    stored = write(host.store / ID / f"{NAME}.proof.json", EARLIER)
    variables = {name: value for name, value in options.items() if name.isupper()}
    lines = "loadmodule /bf.so" * ("modules" in options.get("receipt", {}))
    code = f'temporary_modules() {{ echo "{lines}"; }}; summarize() {{ :; }}; prove "$@"'
    result = host.run(code, ID, NAME, options.get("mode", ""), **variables)
    found = json.loads(stored.read_text())
    assert (result[0], {key: found[key] for key in found.keys() & {"keys", "by", "with_modules"}}) == (
        status,
        expected,
    ), result[1]
    assert text in result[1]


def test_each_load_error_of_a_server_is_recognized(host):
    errors = ["Short read", "Wrong RDB checksum", "Internal error in RDB", "Fatal error", "Can't handle RDB"]
    errors += ["Failed loading library", "BUG REPORT START", "module data"]
    write(host.temp / "server/engine", "#!/bin/sh\ncat error\n").chmod(0o755)
    code = """SERVER=./engine KEYS=
        for error; do echo "1:M # $error" >"$TEMP/server/error"; (load_keys ''; echo "${LOAD_ERROR-}"); done"""
    assert [line for line in host.run(code, *errors)[1].splitlines() if line in errors] == errors


def base(second):
    return b"REDIS0010\xfa\x05ctime\xc2" + second.to_bytes(4, "little") + b"\xff" + bytes(8)


COMMANDS = b"*4\r\n$4\r\nHSET\r\n$1\r\nh\r\n$8\r\nfilename\r\n$1\r\nx\r\n"


def ended_chain(host, commands=COMMANDS):
    """Returns the folders of the chain on the host and in the store."""
    ended, stored = host.records / "ended-6379", host.store / "chains" / NAME / ID
    write(ended / "id", f"{ID}\n"), write(ended / "name", f"{NAME}\n")
    write(ended / "chain/appendonlydir/appendonly.aof.1.base.rdb", base(NOON))
    write(ended / "chain/appendonlydir/appendonly.aof.1.incr.aof", commands)
    write(ended / "next/appendonlydir/appendonly.aof.2.base.rdb", base(NOON + 50))
    write(stored / "base.rdb.gz", gzip.compress(base(NOON)))
    write(stored / f"0-{len(commands)}-{NOON + 9}.aof.gz", gzip.compress(commands))
    return ended, stored


NODE = 'has_room() { :; }; query_node() { echo "$INFO"; }\n'
DIGESTS = (
    'digest_of() { DIGEST=$(cat "$1/digest" 2>/dev/null || echo same); [ "$DIGEST" != none ] || exit 1; }\n'
)
IMPORTS = r"printf '\xf3(%040d' 0 >>$E/next/appendonlydir/*.rdb"
CHAINS = {
    "equal keys": ("", 0, NOON + 49, True),
    "with seconds that it cannot prove": (f"echo {NOON + 9} >$E/until", 0, NOON + 9, True),
    "other keys": ("echo other >$E/next/digest", 1, None, False),
    "not loaded": ("echo none | tee $E/next/digest >$E/chain/digest", 1, None, False),
    "another base in the store": ("echo x | gzip >$S/base.rdb.gz", 1, None, False),
    "a piece is missing": ("rm $S/*.aof.gz", 1, None, False),
    "another piece": ("f=$(echo $S/*.aof.gz); gzip -dc $f | tr x y | gzip >new; mv new $f", 1, None, False),
    "the proof is not stored": ("REFUSED='copyto *'", 1, None, False),
    "tried just now": (f"touch -d @{NOON - 3539} $E/tried", 0, None, False),
    "tried an hour ago": (f"touch -d @{NOON - 3540} $E/tried", 0, NOON + 49, True),
    "a full disk": ("has_room() { false; }", 1, None, False),
    "no memory": ("LOAD_SPARE_MIB=1000000000", 0, None, True),
    "the next base imports slots": (f"{IMPORTS}; echo bf=1 >backup/chain-6379/modules", 0, None, True),
    "the checker objects to the base": (f"{IMPORTS}; run_checker() {{ [ $1 = aof ]; }}", 1, None, False),
    "the checker objects to the commands": (f"{IMPORTS}; run_checker() {{ [ $1 = rdb ]; }}", 1, None, False),
    "no memory, and the checker objects": ("LOAD_SPARE_MIB=1000000000; echo 1 >../status", 1, None, False),
    "no memory, and modules": ("LOAD_SPARE_MIB=1000000000; echo bf=1 >backup/chain-6379/modules", 1, None, False),
}  # fmt: skip


@pytest.mark.parametrize("case", CHAINS)
def test_the_proof_of_a_chain(case, host):
    change, status, proved, verified = CHAINS[case]
    engine(host)
    ended, stored = ended_chain(host)
    result = host.run(
        f"{NODE}{DIGESTS}{change}\nprove_chain 6379", E=ended, S=stored, INFO=info(used_memory=1)
    )
    record = stored / "proof.json"
    assert (result[0], json.loads(record.read_text())["proved"] if record.exists() else None) == (
        status,
        proved,
    )
    unproved = host.chain / "unproved"
    assert (unproved.exists() and unproved.read_text()) == (verified and f"{NOON + 49}\n")


@pytest.mark.parametrize(
    ("error", "text"),
    [("StatusCode: 503", "error from the backup store"), ("bad block", "as the server wrote it")],
)
def test_a_store_that_fails_does_not_count_as_a_damaged_chain(error, text, host):
    ended, _ = ended_chain(host)
    code = f'store() {{ echo "{error}" >"$TEMP/store.log"; }}; store_error() {{ :; }}; require_stored_chain x "$1"'
    status, output = host.run(code, str(ended / "chain/appendonlydir"))
    assert (status, text in output) == (1, True)


@pytest.mark.parametrize(
    ("reply", "modules", "status"), [("+" + "a" * 40, "", 0), ("-ERR", "", 1), ("+" + "a" * 40, "bf=1", 1)]
)
def test_a_digest_needs_an_answer_and_the_modules(reply, modules, status, host):
    ended, _ = ended_chain(host)
    script = "#!/bin/sh\ncat appendonlydir/*.manifest >$0.seen; until [ -e $0.asked ]; do sleep 0.05; done\n"
    server = write(host.base / "server", script)
    server.chmod(0o755)
    code = "sleep() { until [ -s server.seen ]; do command sleep 0.05; done; command sleep 0.05; }\n"
    code += 'query() { if [ "$2" = PING ]; then echo +PONG; else touch server.asked; echo "$ANSWER"; fi; }\n'
    code += 'name=n id=i; digest_of "$@"'
    assert host.run(code, str(ended / "chain"), "", modules, SERVER=server, ANSWER=reply)[0] == status
    assert (host.base / "server.seen").read_text().splitlines()[:2] == [
        "file appendonly.aof.1.base.rdb seq 1 type b",
        "file appendonly.aof.1.incr.aof seq 1 type i",
    ]


@pytest.mark.parametrize(("is_short", "expected"), [("false", (0, f"+{2:040}")), ("true", (1, "memory"))])
def test_a_digest_counts_only_after_the_whole_load(is_short, expected, host):
    ended, _ = ended_chain(host)
    code = f"""kill() {{ :; }}; sleep() {{ ((++looks)); }}; is_short_of_memory() {{ {is_short}; }}
        query() {{ if [ $2 = DEBUG ]; then printf '+%040d' $looks; elif [ $looks = 2 ]; then echo +PONG; fi; }}
        lack_of_memory() {{ echo memory; }}; looks=0; digest_of "$1" "" ""; echo $DIGEST"""
    assert host.run(code, str(ended / "chain"), SERVER="true") == expected


def test_the_checker_gets_the_commands_of_a_chain_through_a_manifest(host):
    engine(host)
    ended_chain(host)
    assert host.run(f"{NODE}prove_chain 6379", INFO=info(used_memory=1), **NO_MEMORY) == (0, "")
    checked = (host.base.parent / "checked").read_bytes()
    assert checked == base(NOON) + b"file appendonly.aof.1.incr.aof seq 1 type i\n"


REDIS = shutil.which("redis-server")
needs_redis = pytest.mark.skipif(not REDIS, reason="needs the distribution's Redis")


@needs_redis
@pytest.mark.parametrize(
    ("commands", "status"), [(COMMANDS, 0), (COMMANDS + b"*x", 1)], ids=["intact", "torn"]
)
def test_a_field_named_filename_is_no_damage_in_a_chain(commands, status, host):
    """Before 7.2.5, the checker takes a file with a line that begins with "file" for a manifest."""
    (host.base.parent / "server").symlink_to(REDIS)
    ended_chain(host, commands)
    result = host.run(f"{NODE}prove_chain 6379", INFO=info(used_memory=1), **NO_MEMORY)
    assert result[0] == status
    assert not result[1].endswith(":")


@needs_redis
@pytest.mark.parametrize(("end", "verdict"), [(b"", "intact"), (b"*1\r\n$4\r\nPI", "gaps")])
def test_a_field_named_filename_is_no_damage_for_salvage(end, verdict, tmp_path):
    write(tmp_path / "appendonly.aof", COMMANDS + end)
    code = invocation("salvage", "look", str(tmp_path), REDIS, "yes", "")
    assert subprocess.check_output(["bash", "-c", code], text=True).split()[0] == verdict


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_root_gives_the_servers_user_no_file_of_a_chain(host):
    ended, _ = ended_chain(host)
    host.run('make_server_folder "$1" bi', str(ended / "chain"), SERVICE_USER="nobody")
    files = [*(ended / "chain").rglob("*"), ended / "chain"]
    assert {file.stat().st_uid for file in files} == {0}
    assert (ended / "server/appendonlydir").stat().st_uid != 0


@pytest.mark.parametrize(
    ("bytes_", "change", "staged"),
    [
        (None, "", {"dump.rdb": RDB}),
        (None, "SUM=0", None),
        (None, 'write_as_service() { cat >"$1"; false; }', None),
        (len(COMMANDS), 'write_as_service() { cat >"$1"; [[ $1 != *.aof ]]; }', None),
        (len(COMMANDS), 'write_as_service() { cat >"$1"; [[ $1 != *.manifest ]]; }', None),
        (None, "tail() { echo no mark; }", {"dump.rdb": RDB + b"a" * 40}),
        (None, "REFUSED='cat *'", None),
        (len(COMMANDS), "", {"appendonly.aof.1.base.rdb": RDB, "appendonly.aof.1.incr.aof": COMMANDS}),
        (len(COMMANDS) + 1, "", None),
    ],
)
def test_only_whole_data_is_staged_for_a_refill(bytes_, change, staged, host):
    _, stored = ended_chain(host)
    sent = RDB + b"a" * 40
    write(stored / "base.rdb.gz", gzip.compress(sent))
    write(host.data / ".redkeep-staged/old")
    code = f'{change}\nrefill "$BASE/6379/data" chains/{NAME}/{ID} base $SUM {bytes_ or ""}'
    assert host.run(code, SUM=hashlib.sha256(sent).hexdigest())[0] == (0 if staged else 1)
    found = {f.name: f.read_bytes() for f in (host.data / ".redkeep-staged").rglob("*") if f.is_file()}
    if bytes_ and staged:
        lines = b"file appendonly.aof.1.base.rdb seq 1 type b\nfile appendonly.aof.1.incr.aof seq 1 type i\n"
        assert found.pop("appendonly.aof.manifest") == lines
    assert found == (staged or {})
