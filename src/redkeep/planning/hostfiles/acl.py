"""The ACL users of servers and Sentinels, as lines of an aclfile.

    user          on a server                                   on a Sentinel
    default       the application: all data, but no messages    discovery of the primary
                  to Sentinels
    redkeep       administration: everything                    administration: everything
    replication   what a replica sends to its primary           -
    replication/N the same, only in shard N of a Cluster        -
    sentinel      what a Sentinel sends to a server             what Sentinels send to each other
    gate          the start gate's commands                     the start gate's commands
    watch         what redkeep watch and an exporter send       -
    endpoint      the role, for the proxies                     the primary's address, for the proxies

The start gate is the script that delays an unsafe start (gate.py). The commands of the application are listed in
model/deploymentfile/application.py. accountacl.py adds a user for each account of the deployment file.

Applications log in as ``default``, because many clients send a password but no user name. The lines contain passwords
only as SHA-256. Every line begins with ``reset``, so it works both in an aclfile and with ACL SETUSER.

aclchanges.py compares the lines with those of a running server.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field, replace
from functools import partial
from typing import TYPE_CHECKING

from redkeep.messages import tr
from redkeep.model.engine.commands import allowed_commands
from redkeep.model.engine.versions import Capability, Engine
from redkeep.model.modules.installed import Module
from redkeep.model.values import Value
from redkeep.planning.hostfiles.quoting import acl_word
from redkeep.planning.modules.rights import module_rules

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.application import Application
    from redkeep.model.deploymentfile.spec import Mode

APP, ADMIN, REPLICATION, SENTINEL, GATE = "default", "redkeep", "replication", "sentinel", "gate"
WATCH = "watch"
#: Exists only if the deployment file has the key ``endpoint`` (haproxy.py).
ENDPOINT = "endpoint"
#: Exists only during a restore, and never in an aclfile (backup/restore/places/guest.py).
GUEST = "redkeep-restore"
#: The account with which Redkeep tests what applications see while ``APP`` is switched off.
TESTER = "redkeep-test"
#: The start of a key pattern of applications while a restore or a migration replaces all keys (keys/lockout.py).
CLOSED = "~redkeep:closed-by-restore:"
#: Matches the names of Redkeep's own users that have keys. A lock-out leaves them alone.
OWN_WITH_KEYS = f"{ADMIN}|{GUEST}|{WATCH}|{REPLICATION}(/[0-9]+)?"

# A user cannot have a comment, so marks are hashes that no password has.
#: The start of the hash that tells an account from a user that was added by hand. The rest is a digest of its rules.
ACCOUNT_MARK = "#" + b"redkeep account ".hex()
#: The hash of a user that is switched off only until a restore or a migration has ended.
CLOSED_MARK = "#" + b"redkeep: closed during a restore".hex()
#: The start of the name of an account's password, as in ``Secrets.previous`` and the local state.
ACCOUNT_ROLE = "account:"

#: The names of the passwords, as in ``Secrets``, the deployment file and the local state.
ROLES = ("app", "admin", "replication", "sentinel", "gate", "watch")


class Secrets(Value):
    """The passwords. ``app`` is ``None`` if the deployment file sets ``auth: none``.

    ``previous`` maps the name of a field to its old password, which still works during a rotation.
    """

    app: str | None = field(repr=False)
    admin: str = field(repr=False)
    replication: str = field(repr=False)
    sentinel: str = field(repr=False)
    gate: str = field(repr=False)
    watch: str = field(repr=False)
    previous: Mapping[str, str] = field(default_factory=dict, repr=False)
    #: account -> its password
    accounts: Mapping[str, str] = field(default_factory=dict, repr=False)


def shard_user(shard: int) -> str:
    """See ``planning/accounts/shardlogins.py``. No account has a slash in its name."""
    return f"{REPLICATION}/{shard + 1}"


def is_shard_user(name: str) -> bool:
    return name.startswith(f"{REPLICATION}/") and name.partition("/")[2].isdecimal()


def shard_user_line(engine: Engine, secrets: Secrets, shard: int) -> str:
    line = _user_line(engine, secrets, REPLICATION, _REPLICATION_RULES)
    return line.replace(REPLICATION, shard_user(shard), 1)


def account_role(name: str) -> str:
    return ACCOUNT_ROLE + name


def is_application_role(role: str) -> bool:
    """Whether applications use this password, so that only the operator knows when the old one may end."""
    return role == "app" or role.startswith(ACCOUNT_ROLE)


#: Sentinels trust every message on this channel of a monitored server (``sentinelProcessHelloMessage`` in sentinel.c).
#: A forged message can announce another primary, to which the replicas then connect and send their password. It can
#: also announce an epoch that blocks failovers.
HELLO = "__sentinel__:hello"

#: An ACL rule cannot exclude a channel. So these patterns match every channel except HELLO: names that differ from
#: HELLO in a character, names that begin with HELLO but are longer, and the prefixes of HELLO.
_ALL_BUT_HELLO = " ".join(
    (
        *(f"&{HELLO[:i]}[^{c}]*" for i, c in enumerate(HELLO)),
        f"&{HELLO}?*",
        *(f"&{HELLO[:i]}" for i in range(len(HELLO))),
    )
)

#: Patterns of keyspace events that libraries subscribe to. If channels are restricted, PSUBSCRIBE only accepts
#: patterns that appear literally in the user's rules.
_KEYSPACE_EVENTS = " ".join(
    f"&__{kind}@{database}__:{what}"
    for kind in ("keyevent", "keyspace")
    for database in "*0"
    for what in ("*", "expired", "del")
)

#: The commands that a replica sends (Redis documentation, "ACL rules for Sentinel and replicas"). Valkey's dual-channel
#: replication also needs SYNC (measured on 8.1).
_REPLICATION_RULES = "+psync +sync +replconf +ping"

#: The commands that a Sentinel sends to a server (the same documentation page, and sentinel.c): monitoring, hello
#: messages, REPLICAOF in a transaction with CONFIG REWRITE and CLIENT KILL, and SCRIPT KILL for a primary that hangs in
#: a script.
_SENTINEL_ON_SERVER_RULES = (
    "+ping +info +role +publish +subscribe +multi +exec +slaveof +replicaof +config|rewrite "
    "+client|setname +client|kill +script|kill"
)

#: The commands of the user ``watch``: a test write that changes nothing, and the commands of redis_exporter. This user
#: cannot read the application's keys and values, or the entries of the slow log.
_WATCH_RULES = (
    "+ping +info +setrange +cluster|nodes +cluster|info +client|setname +latency|latest +slowlog|len"
)
#: With these, hosts tell each other what they have sent (``alerts/marks.py``), and what they want sent
#: (``relay.py``). The user can neither run a script nor publish.
_MARK_RULES = " +script|load +script|exists +subscribe +pubsub|channels +pubsub|numsub"
RELAY_CHANNEL = "redkeep:alerts"
#: The prefix of the keys that the user ``watch`` may use for its test writes.
PROBE = "redkeep:probe"

#: The commands that client libraries send to a Sentinel. PUBLISH is left out, because a forged hello message could
#: replace the primary.
_DISCOVERY_RULES = (
    "+ping +hello +auth +info +role +command +subscribe +unsubscribe +psubscribe +punsubscribe "
    "+client|setname +client|getname +client|id +client|reply "
    "+sentinel|get-master-addr-by-name +sentinel|masters +sentinel|master +sentinel|replicas +sentinel|slaves "
    "+sentinel|sentinels +sentinel|ckquorum +sentinel|myid"
)

#: The commands that Sentinels send to each other (sentinel.c): vote requests and hello messages.
_SENTINEL_PEER_RULES = "+ping +hello +auth +publish +client|setname +sentinel|is-master-down-by-addr"


def server_users(
    engine: Engine,
    secrets: Secrets,
    *,
    mode: Mode,
    gate_rules: str,
    application: Application | None = None,
    hosts_alert: bool = False,
    modules: Sequence[Module] = (),
) -> tuple[str, ...]:
    """Returns the lines of a server's aclfile. ``gate_rules`` are the rules of the user ``gate``."""
    # Imported here because it imports pydantic, which redkeep watch avoids.
    from redkeep.model.deploymentfile.application import Application

    application = application or Application()
    rules = (*application.rules(engine), *module_rules(modules, application.deny))
    app_rules, channels = with_all_channels(rules, engine, mode)
    sentinel_rules = _SENTINEL_ON_SERVER_RULES
    if engine.supports(Capability.SENTINEL_COORDINATED):
        # With SENTINEL FAILOVER name COORDINATED, the primary does the switchover (seen in the ACL LOG of Valkey 9.1).
        sentinel_rules += " +client|pause +failover"
    user = partial(_user_line, engine, secrets)
    if mode == "cluster" and engine.supports(Capability.ATOMIC_MIGRATION_SOURCE):
        # Valkey's CLUSTER MIGRATESLOTS logs in as this user, and needs the right to write every key (measured).
        replication = user(REPLICATION, "+@all", keys="~*", channels="&*")
    elif mode == "cluster" and engine.supports(Capability.ATOMIC_MIGRATION_TARGET):
        replication = user(REPLICATION, f"{_REPLICATION_RULES} +cluster|syncslots")
    else:
        replication = user(REPLICATION, _REPLICATION_RULES)
    return (
        # It keeps its rules while it is off, because servers replay transactions of the append-only file with them.
        user(APP, app_rules, keys="~*", channels=channels, on=application.enabled),
        user(ADMIN, "+@all", keys="~*", channels="&*"),
        replication,
        user(SENTINEL, sentinel_rules, channels="&*"),
        user(GATE, gate_rules),
        user(
            WATCH, _WATCH_RULES + _MARK_RULES, keys=f"~{PROBE}*", channels=f"resetchannels &{RELAY_CHANNEL}*"
        )
        if hosts_alert
        else user(WATCH, _WATCH_RULES, keys=f"~{PROBE}*"),
    )


def with_all_channels(rules: Sequence[str], engine: Engine, mode: Mode) -> tuple[str, str]:
    """Returns an application's rules for commands and for channels. With Sentinels, it must not publish on HELLO."""
    commands, channels = " ".join(rules), "&*"
    if mode == "sentinel" and engine.supports(Capability.ACL_SELECTORS):
        if "publish" in allowed_commands(rules, engine):
            commands += f" -publish (resetchannels {_ALL_BUT_HELLO} -@all +publish)"
    elif mode == "sentinel":
        channels = f"resetchannels {_ALL_BUT_HELLO} {_KEYSPACE_EVENTS}"
    return commands, channels


def discovery_rules(engine: Engine) -> str:
    """Returns the rules with which an application asks a Sentinel for the servers."""
    rules = _DISCOVERY_RULES
    if engine.supports(Capability.CLIENT_SETINFO):
        rules += " +client|setinfo"
    if engine.supports(Capability.PRIMARY_NAMES):
        rules += " +sentinel|get-primary-addr-by-name +sentinel|primaries +sentinel|primary"
    return rules


def publishing_note(engine: Engine) -> str:
    """Returns a warning for Sentinel deployments whose engine has no ACL selectors. Empty for other engines."""
    if engine.supports(Capability.ACL_SELECTORS):
        return ""
    if engine.supports(Capability.PUBSUB_ACL):
        return tr(
            "{engine}: the application's user cannot PSUBSCRIBE, except to keyspace events, and apply disconnects "
            "clients that use it. This version has no other way to block forged Sentinel messages. SUBSCRIBE and PUBLISH "
            "work. Redis 7.0 and later have no such limit",
            engine=engine.name,
        )
    return tr(
        "{engine}: anyone who can connect to a Sentinel, or to a server with the application's password, can "
        "replace the primary with their own server. Use Redis 7.0 or later",
        engine=engine.name,
    )


def sentinel_users(
    engine: Engine, secrets: Secrets, *, gate_rules: str, passwordless: bool = False, default_on: bool = True
) -> tuple[str, ...]:
    """Returns the lines of a Sentinel's aclfile. Empty for Redis 6.0, whose Sentinel only has ``requirepass``."""
    if not engine.supports(Capability.SENTINEL_ACL):
        return ()
    peer = _SENTINEL_PEER_RULES
    if engine.supports(Capability.PRIMARY_NAMES):
        peer += " +sentinel|is-primary-down-by-addr"
    user = partial(_user_line, engine, replace(secrets, app=None) if passwordless else secrets)
    return (
        user(APP, discovery_rules(engine), channels="&*", on=default_on or passwordless),
        user(ADMIN, "+@all", keys="~*", channels="&*"),
        user(SENTINEL, peer, channels="&*"),
        user(GATE, gate_rules),
    )


def endpoint_rule(*, sentinel: bool) -> str:
    return "+sentinel|get-master-addr-by-name +sentinel|master" if sentinel else "+role"


def is_endpoint_user(line: str) -> bool:
    """Whether a line of ACL LIST is the proxies' user, and not one of that name that the operator has made."""
    granted = {word for word in line.split() if word.startswith(("+", "~", "%"))}
    granted.discard("+sentinel|master")  # Redkeep 0.3 did not grant it
    return line.split()[1] == ENDPOINT and granted in ({"+sentinel|get-master-addr-by-name"}, {"+role"})


def aclfile(lines: Iterable[str], *, closed: bool = False) -> str:
    """Returns the text of an aclfile. The format does not allow comments."""
    return "".join((closed_line(line) if closed else line) + "\n" for line in lines)


def closed_line(line: str) -> str:
    """Switches an application's user off, as ``hostscripts/nodes/closeusers.sh`` does."""
    return f"{line} off {CLOSED_MARK}" if is_application(line) and "on" in line.split()[2:4] else line


def stored_rules(words: Iterable[str]) -> list[str]:
    """Returns the rules that a lock-out has stored among a user's rules; none if it has not closed the user."""
    stored = next((word for word in words if word.startswith(CLOSED)), "")
    return bytes.fromhex(stored.removeprefix(CLOSED)).decode().split()


def _user_line(
    engine: Engine,
    secrets: Secrets,
    name: str,
    rules: str,
    *,
    keys: str = "",
    channels: str = "resetchannels",
    on: bool = True,
) -> str:
    role = {APP: "app", ADMIN: "admin"}.get(name, name)
    current: str | None = getattr(secrets, role)
    passwords = dict.fromkeys((current, secrets.previous.get(role)))
    words = ["user", name, "reset", "on" if on else "off"]
    words += ["nopass"] if current is None else [f"#{digest(password)}" for password in passwords if password]
    words += keys.split()
    if engine.supports(Capability.PUBSUB_ACL):
        words += channels.split()
    return " ".join([*words, *map(acl_word, rules.split())])


def digest(password: str) -> str:
    """Returns the password's hash as ACL LIST shows it, without the ``#``."""
    return hashlib.sha256(password.encode()).hexdigest()


def is_account(line: str) -> bool:
    return f" {ACCOUNT_MARK}" in line


def is_application(line: str) -> bool:
    """Whether applications can use keys as this user: ``default``, an account, or one that was made by hand."""
    _, name, rules = line.split(maxsplit=2)
    return name == APP or is_account(line) or ("~" in rules and not re.fullmatch(OWN_WITH_KEYS, name))


def is_closed(line: str) -> bool:
    """Whether ``keys/lockout.py`` has taken this user's rights away."""
    return CLOSED in line or CLOSED_MARK in line


def needs_no_password(user: str, lines: Iterable[str]) -> bool:
    return any("nopass" in line.split() for line in lines if line.split()[1] == user)
