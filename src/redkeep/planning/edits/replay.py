"""The writes that a server would skip when it replays its append-only file.

Most engines replay a transaction with the rights of the user ``default``, whichever user has sent it, and skip the
commands that this user may not run. A script, and a write that finds an expired key, are logged as transactions too.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.deploymentfile.yamltext import Problem
from redkeep.model.engine.commands import allowed_commands, commands_in
from redkeep.model.engine.versions import Capability, Engine
from redkeep.model.topology import Observed
from redkeep.planning.desired import Desired
from redkeep.planning.hostfiles.acl import ADMIN, APP, GUEST, REPLICATION, TESTER, WATCH

#: Commands -> what the engines log in their place, besides DEL and UNLINK. All other writes are logged as they are.
_REWRITTEN = {
    "expire pexpire expireat": "pexpireat",
    "getex": "pexpireat persist",
    "setex psetex getset incrbyfloat": "set",
    "increx": "increx set",
    "getdel": "",
    "blpop": "lpop",
    "brpop": "rpop",
    "lmpop blmpop": "lpop rpop",
    "blmove": "lmove",
    "brpoplpush": "rpoplpush",
    "bzpopmin": "zpopmin",
    "bzpopmax": "zpopmax",
    "zmpop bzmpop": "zpopmin zpopmax",
    "geoadd": "zadd",
    "spop": "srem",
    "hincrbyfloat": "hset hsetex hpexpireat",
    "hexpire hpexpire hexpireat hpexpireat": "hpexpireat hdel",
    "hgetex": "hpexpireat hpersist hdel",
    "hgetdel": "hgetdel hdel",
    "hsetex": "hsetex hdel",
    "xreadgroup xautoclaim xclaim": "xclaim xgroup|setid xgroup|createconsumer",
}
_LOGGED_AS = {name: logged.split() for names, logged in _REWRITTEN.items() for name in names.split()}
#: No application has these, and Redkeep does not send them in transactions.
_ADMINISTRATION = frozenset(("migrate", "restore-asking", "pfdebug", "trimslots", "cluster|flushslot"))
#: Denying these is usual, and a replay without them loses no key. So Redkeep only warns.
WITHOUT_LOSS = frozenset(
    ("flushall", "flushdb", "function|load", "function|delete", "function|flush", "function|restore")
)
_OWN_USERS = (ADMIN, REPLICATION, WATCH, GUEST, TESTER)


@lru_cache(maxsize=256)
def _writes_of(line: str, engine: Engine) -> frozenset[str]:
    """Returns the writes that the user of an ACL line may send. SELECT counts, because it decides where they go."""
    parts = (part.rstrip(")").split() for part in line.split(" ("))
    return frozenset().union(*(allowed_commands(words, engine) for words in parts)) & _all_writes(engine)


def _all_writes(engine: Engine) -> frozenset[str]:
    return (commands_in("@write", engine) | {"select"}) - _ADMINISTRATION


def denied_writes(acl: Iterable[str], engine: Engine) -> frozenset[str]:
    """Returns the commands that a server with these users skips in the transactions of its append-only file."""
    default = next((line for line in acl if line.split()[1] == APP), None)
    # The rules of older versions cannot be expanded, and the deployment file cannot deny them anything.
    if (
        not default
        or engine.supports(Capability.REPLAY_WITHOUT_ACL)
        or not engine.supports(Capability.ACL_SUBCOMMANDS)
    ):
        return frozenset()
    return _all_writes(engine) - _writes_of(default, engine)


def logged_writes(acl: Iterable[str], engine: Engine) -> dict[str, frozenset[str]]:
    """Returns each user of applications -> the commands that its writes can put into the append-only file."""
    logged = {}
    for line in acl:
        name, writes = line.split()[1], _writes_of(line, engine)
        if name not in _OWN_USERS and "off" not in line.split()[2:] and writes - {"select"}:
            logged[name] = frozenset(("del", "unlink")).union(*(_LOGGED_AS.get(w, [w]) for w in writes))
    return logged


def skipped_writes(acl: Sequence[str], engine: Engine, *, cluster: bool) -> dict[str, frozenset[str]]:
    """Returns user -> the commands that it can have logged, and that a replay would skip."""
    denied = denied_writes(acl, engine) - ({"select"} if cluster else set())
    users = logged_writes(acl, engine) if denied else {}
    return {name: commands & denied for name, commands in users.items() if commands & denied}


def with_rules(acl: Iterable[str], more: Sequence[str]) -> list[str]:
    """Returns the lines with more rules for the user default, before its selectors."""
    parts = (line.partition(" (") for line in acl)
    return [" ".join([rules, *(more if rules.split()[1] == APP else ())]) + a + b for rules, a, b in parts]


def needed_for_replay(
    words: Sequence[str], acl: Sequence[str], engine: Engine, *, cluster: bool
) -> list[str]:
    """Returns those of these commands that cannot be added to ``application.deny``."""
    skipped = skipped_writes(with_rules(acl, [f"-{word}" for word in words]), engine, cluster=cluster)
    lost = frozenset().union(*skipped.values()) - WITHOUT_LOSS
    return [word for word in words if commands_in(word) & lost]


def replay_problems(desired: Desired, observed: Observed) -> Iterator[Problem]:
    spec = desired.spec
    for node in desired.servers if spec.aof and spec.application.deny else ():
        skipped = skipped_writes(node.acl, node.engine, cluster=spec.mode == "cluster")
        view = observed.views.get(node.name)
        if view and any(view.used_databases) and "select" in denied_writes(node.acl, node.engine):
            # After a key has expired in another database, the next transaction begins with SELECT.
            skipped[APP] = skipped.get(APP, frozenset()) | {"select"}
        if users := sorted(name for name in skipped if skipped[name] - WITHOUT_LOSS):
            commands = frozenset().union(*skipped.values()) - WITHOUT_LOSS
            entries = ", ".join(word for word in spec.application.deny if commands_in(word) & commands)
            advice = (
                tr("remove {entries} from application.deny; an account can be denied that safely")
                if APP in users
                else tr("remove {entries} from application.deny, or deny it for these accounts too")
            )
            what = tr(
                "a restart would lose writes of {users}: {engine} replays the append-only file with the rights of "
                "the user default, which would lack {commands}",
                users=listed(users),
                engine=node.engine.name,
                commands=listed(sorted(commands)),
            )
            yield Problem(("application", "deny"), what, advice.format(entries=entries))
            return


def replay_note(desired: Desired) -> str:
    """Warns about the commands of ``WITHOUT_LOSS``."""
    spec, node = desired.spec, desired.servers[0]
    skipped = skipped_writes(node.acl, node.engine, cluster=spec.mode == "cluster") if spec.aof else {}
    if not skipped:
        return ""
    return tr(
        "a restart undoes {commands} if {users} sent it in a transaction or a script, because the user default may "
        "not run it. Deny it for these accounts too",
        commands=listed(sorted(frozenset().union(*skipped.values()))),
        users=listed(sorted(skipped)),
    )
