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

``acl_changes`` compares the lines with ACL LIST. Since 7.2, a server prints the command rules as given, except those
that a later rule overrides. Up to 7.0, it stores a bitmap and derives new rules from that (``ACLDescribe...Rules`` in
acl.c). So we compare the commands that the rules allow. For 6.2 and older, we write the rules as the server prints
them. A selector (7.0 or later) is an additional set of rules; the server prints it last, in parentheses.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field, replace
from functools import partial
from typing import TYPE_CHECKING

from redkeep.messages import tr
from redkeep.model.engine.commands import allowed_commands, commands_in
from redkeep.model.engine.versions import Capability, Engine
from redkeep.model.modules.installed import Module
from redkeep.model.topology import HostFacts, NodeView, Unreachable
from redkeep.model.values import Value
from redkeep.planning.hostfiles.quoting import acl_word
from redkeep.planning.modules.rights import module_rules

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.application import Application
    from redkeep.model.deploymentfile.spec import Mode
    from redkeep.planning.desired import DesiredNode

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
    return "".join((_closed_line(line) if closed else line) + "\n" for line in lines)


def _closed_line(line: str) -> str:
    """Switches an application's user off, as ``hostscripts/nodes/closeusers.sh`` does."""
    return f"{line} off {CLOSED_MARK}" if is_application(line) and "on" in line.split()[2:4] else line


def _opened_line(line: str) -> str:
    """Returns a line of an aclfile or of ACL LIST as it was before a lock-out (``keys/lockout.py``)."""
    own, *selectors = line.removesuffix(f" off {CLOSED_MARK}").split(" (")
    _, name, *words = own.split()
    if CLOSED_MARK in words:
        words = ["on" if word == "off" else word for word in words if word != CLOSED_MARK]
        words += ["nopass"] * all(word[0] != "#" for word in words)
    if rules := stored_rules(words):
        words = [word for word in words if word[0] not in "~%+-"] + rules
    return " (".join([" ".join(["user", name, *words]), *selectors])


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


# Comparison with a running server


def acl_changes(wanted: Iterable[str], listed: Iterable[str], engine: Engine) -> tuple[str, ...]:
    """Returns the ACL SETUSER arguments that give a server the ``wanted`` users. ``listed`` is its ACL LIST.

    Other users are kept: see ``unmanaged_users``. We avoid ACL LOAD, because up to Redis 7.0 it closes the connections
    of all users except ``default``, including those of replicas, Sentinels and Redkeep (measured on 6.0.20, 6.2.14 and
    7.0.15).
    """
    wanted_users = {line.split()[1]: line for line in wanted}
    listed_users = {line.split()[1]: line for line in listed}
    can_expand_rules = engine.supports(Capability.ACL_SUBCOMMANDS)
    changes = []
    for name, line in wanted_users.items():
        current = listed_users.get(name)
        same = current is not None and (
            _canonical(line) == _canonical(current)
            or (can_expand_rules and _canonical(line, engine) == _canonical(current, engine))
            or (is_account(line) and _account_rights(line, engine) == _account_rights(current, engine))
        )
        if not same:
            rules = line.removeprefix(f"user {name} ").removeprefix(
                "reset "
            )  # a hand-made user's line lacks it
            changes.append(f"{name} reset {rules}")
    return tuple(changes)


def user_changes(node: DesiredNode, listed: Sequence[str], engine: Engine) -> tuple[str, ...]:
    """``acl_changes`` for a node. While a migration locks applications out, their users are closed, and stay so."""
    if not node.locked_out:
        return acl_changes(node.acl, listed, engine)
    closed = {line.split()[1] for line in listed if is_closed(line)}
    return acl_changes(
        (_closed_line(line) for line in node.acl if line.split()[1] not in closed), listed, engine
    )


def is_account(line: str) -> bool:
    return f" {ACCOUNT_MARK}" in line


def is_application(line: str) -> bool:
    """Whether applications can use keys as this user: ``default``, an account, or one that was made by hand."""
    _, name, rules = line.split(maxsplit=2)
    return name == APP or is_account(line) or ("~" in rules and not re.fullmatch(OWN_WITH_KEYS, name))


def is_closed(line: str) -> bool:
    """Whether ``keys/lockout.py`` has taken this user's rights away."""
    return CLOSED in line or CLOSED_MARK in line


def removed_accounts(wanted: Iterable[str], listed: Iterable[str]) -> list[str]:
    """Returns the accounts that a server still has, and that the deployment file no longer has.

    The user of a shard that the server has left counts as one.
    """
    names = {line.split()[1] for line in wanted}
    own = (line.split()[1] for line in listed if is_account(line) or is_shard_user(line.split()[1]))
    return [name for name in own if name not in names]


#: Commands that are in the same categories in Redis 6.2 as in later versions.
_SAME_IN_6 = frozenset(("get", "set", "del", "keys", "sort", "flushall", "flushdb", "swapdb", "shutdown"))


def _account_rights(line: str, engine: Engine) -> list[tuple[frozenset[str], frozenset[str]]]:
    """Like ``_canonical``, but without what older servers print in their own way.

    The account's mark shows every change of the deployment file, so only a change by hand can be missed.
    """
    compared = (
        allowed_commands(["+@all"], engine) if engine.supports(Capability.ACL_SUBCOMMANDS) else _SAME_IN_6
    )
    compared -= {name.partition("|")[0] for name in compared if "|" in name}
    return [
        (compared.intersection(commands), frozenset(w for w in others if commands == () or w[0] not in "+-"))
        for commands, others in _canonical(line, engine)
    ]


def revoked_rights(user: str, wanted: Iterable[str], listed: Iterable[str], engine: Engine) -> frozenset[str]:
    """Returns the passwords (``#...``, ``nopass``), keys, channels and commands that the user would lose.

    ``listed`` is the server's ACL LIST. Up to 6.2 this returns rules instead of command names, including new rules that
    deny something (``-keys``).
    """
    expand_for = engine if engine.supports(Capability.ACL_SUBCOMMANDS) else None

    def rights_in(lines: Iterable[str]) -> set[str]:
        parts = (part for line in lines if line.split()[1] == user for part in _canonical(line, expand_for))
        return {word for ordered, others in parts for word in (*ordered, *others)}

    after, before = rights_in(wanted), rights_in(map(_opened_line, listed))
    unlimited = (pattern[0] for pattern in ("&*", "~*") if pattern in after)
    ignored = ("-", *unlimited)
    lost = {word for word in before - after if not word.startswith(ignored) and word not in ("on", "off")}
    return frozenset(lost | {word for word in after - before if word.startswith("-")})


def needs_no_password(user: str, lines: Iterable[str]) -> bool:
    return any("nopass" in line.split() for line in lines if line.split()[1] == user)


def unmanaged_users(
    listed: Iterable[str], saved: Iterable[str] = (), wanted: Iterable[str] = ()
) -> tuple[str, ...]:
    """Returns the aclfile lines of users that Redkeep did not create (an exporter's, for example), sorted by name.

    ``listed`` is the server's ACL LIST, ``saved`` its aclfile. Of two equivalent lines the saved one is used, because
    older servers print the rules in a different order after each start. A lock-out is no part of the lines.
    """
    saved_lines = {_canonical(line): line for line in map(_opened_line, saved)}
    listed = [
        line
        for line in map(_opened_line, listed)
        if not (is_endpoint_user(line) or is_shard_user(line.split()[1]))
    ]
    managed = {APP, ADMIN, REPLICATION, SENTINEL, GATE, WATCH, GUEST}
    managed |= {line.split()[1] for line in wanted}
    others = (line for line in listed if line.split()[1] not in managed and not is_account(line))
    return tuple(sorted(saved_lines.get(_canonical(line), line) for line in others))


#: Words that state a default, or that only some versions print (``alldbs``: Valkey 9.1.0, not 9.1.2).
_IGNORED_WORDS = frozenset(("reset", "resetchannels", "resetkeys", "sanitize-payload", "alldbs", "-@all"))
_SYNONYMS = {"allkeys": "~*", "allchannels": "&*", "allcommands": "+@all", "nocommands": "-@all"}


#: A Sentinel has few commands, so up to 7.0 its ACL LIST shows them as these categories (seen on 6.2.14 and 7.0.15).
_SENTINEL_CATEGORIES = {
    "@pubsub": ("publish", "subscribe", "unsubscribe", "psubscribe", "punsubscribe"),
    "@fast": ("publish", "role", "ping", "auth", "hello"),
    "@read": ("role",),
    "@connection": ("auth", "hello", "ping", "command", "client"),
}


def _canonical(line: str, engine: Engine | None = None) -> tuple[tuple[tuple[str, ...], frozenset[str]], ...]:
    """Returns the rights in an ACL line in a form that can be compared.

    The result has one entry for the user, and one for each selector. If ``engine`` is given, rules are expanded to the
    commands that they allow in this engine.
    """
    parts = (part.rstrip(")").split() for part in " ".join(line.split()[2:]).split(" ("))
    return tuple(_rights(words, engine) for words in parts)


def _rights(words: list[str], engine: Engine | None) -> tuple[tuple[str, ...], frozenset[str]]:
    """Returns the rules whose order matters (categories) as a tuple, and all other rules as a set.

    The set is needed because older servers print single commands in an order that changes at every start. If
    ``engine`` is given, the tuple has the allowed commands instead of the categories.
    """
    # Servers print the commands of a module as that module spells them.
    normalized = [word.lower() if word[0] in "+-" else _SYNONYMS.get(word, word) for word in words]
    rules = [word for word in normalized if word not in _IGNORED_WORDS]
    if any(rule.startswith("+sentinel|") for rule in rules):
        return (), _sentinel_commands(rules)
    if engine:
        others = (r for r in rules if r[0] not in "+-" or not commands_in(r[1:], engine))
        return tuple(sorted(allowed_commands(normalized, engine))), frozenset(others)
    categories = tuple(word for word in rules if word[1:2] == "@")
    return categories, frozenset(rules) - frozenset(categories)


def _sentinel_commands(rules: list[str]) -> frozenset[str]:
    """Applies the rules of a Sentinel user in order, and returns the commands that they allow."""
    permitted: set[str] = set()
    for rule in rules:
        names = _SENTINEL_CATEGORIES.get(rule[1:], (rule[1:],))
        if rule.startswith("-"):
            permitted = {word for word in permitted if word[1:].split("|")[0] not in names}
        else:
            permitted |= {rule[0] + name for name in names}
    return frozenset(permitted)


def users_to_keep(
    nodes: Sequence[DesiredNode],
    hosts: Mapping[str, HostFacts | Unreachable],
    views: Mapping[str, NodeView | Unreachable],
) -> dict[str, tuple[str, ...]]:
    """Returns node -> its unmanaged users, read from the running server or else from its aclfile.

    A new node gets the users of an existing node of the same kind.
    """
    node_users: dict[str, tuple[str, ...]] = {}
    new_nodes = []
    for node in nodes:
        facts, view = hosts[node.host], views.get(node.name)
        saved = facts.saved_users(node.paths.acl) if isinstance(facts, HostFacts) else []
        listed = view.acl if isinstance(view, NodeView) else saved
        if users := unmanaged_users(listed, saved, node.acl):
            node_users[node.name] = users
        elif not listed:
            new_nodes.append(node)
    for node in new_nodes:
        same_kind = (
            node_users[n.name] for n in nodes if n.name in node_users and n.sentinel == node.sentinel
        )
        if users := next(same_kind, ()):
            node_users[node.name] = users
    return node_users
