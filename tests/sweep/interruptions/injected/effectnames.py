"""Gives each change a name that is the same in every run, and a read none. What is not listed counts as a change."""

import re
from pathlib import Path

_READS = re.compile(
    r"(PING|ECHO|AUTH|HELLO|SELECT|INFO|ROLE|TIME|DBSIZE|LASTSAVE|COMMAND|MEMORY|OBJECT|SLOWLOG|LATENCY|MODULE|PUBSUB"
    r"|MULTI|EXEC|DISCARD|WAIT|ASKING|READONLY|P?SUBSCRIBE|REPLCONF|PSYNC|KEYS|RANDOMKEY|EXISTS|TYPE|DUMP|XINFO|XPENDING"
    r"|.?SCAN|H?M?GET|HGETALL|SMEMBERS|H?P?TTL|H?P?EXPIRETIME|\w+LEN|.CARD|(GET|[LXZ]|XREV)RANGE|\w+_RO"
    r"|CONFIG GET|ACL (LIST|USERS|GETUSER|WHOAMI|CAT|LOG|DRYRUN)|FUNCTION (LIST|DUMP|STATS)|\w+ HELP"
    r"|CLIENT (LIST|ID|INFO|SETNAME|TRACKING\w*|NO-\w+)|CLUSTER (INFO|NODES|SLOTS|SHARDS|MYID|LINKS|COUNT\w+|GET\w+)"
    r"|SENTINEL (MASTERS?|REPLICAS|SLAVES|SENTINELS|CKQUORUM|MYID|GET-\S+|CONFIG GET))( |$)"
)
#: The size of the data decides which of these a batch has.
_KEY_WRITES = re.compile(r"RESTORE|M?SET|DEL|UNLINK|[SZX]ADD|HSET|RPUSH|X(GROUP|SETID|CLAIM)|H?PEXPIRE(AT)?")
_WITH_SUBCOMMAND = ("CONFIG", "ACL", "CLIENT", "CLUSTER", "SENTINEL", "FUNCTION", "SCRIPT")
_READING_SCRIPTS = re.compile(
    r"^(facts/|logs/|\w+/(look|list|read|progress)\b|install/(identify|aptversions)|true$"
    r"|(ls|cat|df|du|stat|test|sha256sum) )|exec cat --"
    r"|^systemctl is-active |^\[ ! -e redkeep-apt \]"
    r"|^\[ [^]]* \]$|^backup (catalog|list|chains|owners|fetch)|nodes/tryusers|gate\.returns|flock \S+ true$"
)


def of_pipeline(commands):
    """One name for each command. A transaction that is discarded only asks which commands are allowed."""
    return [] if any(command[0] == "DISCARD" for command in commands) else list(map(_of_command, commands))


def _of_command(command):
    words = [w.decode("latin-1") if isinstance(w, bytes) else str(w) for w in command[:3]]
    text, name = " ".join(words).upper(), words[0].upper()
    if _READS.match(text) or (name == "EVAL" and "SHA1HEX" in text):  # that script computes digests
        return ""
    if text in ("REPLICAOF", "CONFIG"):  # without arguments, to see whether the command exists
        return ""
    if _KEY_WRITES.fullmatch(name):
        return "keys"
    if text.startswith("CONFIG SET "):
        return f"CONFIG SET {words[2]}"
    if text.endswith("OF NO ONE"):
        return text
    return " ".join(text.split()[: 1 + (name in _WITH_SUBCOMMAND)])


def joined(names):
    """The name of a pipeline."""
    return re.sub(r"(?<=[a-z]), CONFIG SET", "", ", ".join(dict.fromkeys(filter(None, names))))


def removes_nothing(script):
    """Whether a script for this machine only stops a job, or deletes a folder, that does not exist."""
    found = re.match(
        r"# jobs/stop.sh\nFOLDER=(\S+)|rm -rf (/[\w/.-]+)\Z|\[ ! -d (/\S+) \] \|\| [^;\n]*\Z", script
    )
    return bool(found) and not Path(found[found.lastindex]).exists()


def of_script(script, deployment):
    if script.startswith("# brief scripts\n"):  # they only read
        return ""
    if files := re.findall(r"/\.redkeep-[0-9a-f]{8}/([\w.@-]+)", script):
        text = "write " + " ".join(sorted(set(files)))
    elif named := re.search(r"^# ([\w/]+)\.sh$", script, re.MULTILINE):
        text = named[1]
    else:
        text = next(line for line in script.splitlines() if line.strip() and not line.startswith("#!"))
        text = re.sub(r"(?<![\w.])/[\w./@-]*/(?=\w)|['\"]", "", text)  # of a path, only its last part
    if _READING_SCRIPTS.search(text):
        return ""
    text = re.sub(r"\b[0-9a-f]{6,}\b|\d+", "N", text.replace(deployment, "NAME"))
    return " ".join(text.split())[:70].strip()
