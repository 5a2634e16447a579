"""The accounts of the deployment file, as lines of an aclfile. ``acl.py`` has Redkeep's own users, and compares lines."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.model.deploymentfile.accounts import EVERYTHING, Account
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Capability, Engine
from redkeep.model.modules.installed import Module
from redkeep.planning.hostfiles.acl import (
    ACCOUNT_MARK,
    TESTER,
    Secrets,
    account_role,
    digest,
    discovery_rules,
    with_all_channels,
)
from redkeep.planning.hostfiles.quoting import acl_word
from redkeep.planning.modules.rights import module_rules, reads_claiming_writes

_TESTER = Account(keys=("redkeep:*",))


def tester_password(admin_password: str) -> str:
    """Changes with the administrator's password, and does not reveal it."""
    return digest(f"{TESTER}:{admin_password}")[:32]


def account_users(
    spec: Spec, engine: Engine, secrets: Secrets, *, sentinel: bool, modules: Sequence[Module] = ()
) -> tuple[str, ...]:
    """Returns a line for each account. On a Sentinel, an account can only ask where the servers are."""
    if spec.accounts and not engine.supports(Capability.PUBSUB_ACL):
        what = tr("{engine} cannot limit the channels of an account", engine=engine.name)
        raise UsageError(
            what, where="accounts", next=tr("remove the key `accounts`, or use Redis 6.2 or later")
        )
    lines = []
    for name, account, passwords in _accounts(spec, secrets):
        rules = (
            f"&* {discovery_rules(engine)}"
            if sentinel
            else _server_rules(name, account, spec, engine, modules)
        )
        hashes = dict.fromkeys((*(digest(p) for p in passwords if p), *account.password_sha256))
        words = ["user", name, "reset", "on" if account.enabled else "off", *(f"#{h}" for h in hashes)]
        words += [ACCOUNT_MARK + digest(rules)[:32], *rules.split(" ")]
        lines.append(" ".join(map(acl_word, words)))
    return tuple(lines)


def _accounts(spec: Spec, secrets: Secrets) -> Iterator[tuple[str, Account, list[str | None]]]:
    for name, account in sorted(spec.accounts.items()):
        yield name, account, [secrets.accounts[name], secrets.previous.get(account_role(name))]
    if not spec.application.enabled:
        passwords = filter(None, (secrets.admin, secrets.previous.get("admin")))
        yield TESTER, _TESTER, [*map(tester_password, passwords)]


def _server_rules(name: str, account: Account, spec: Spec, engine: Engine, modules: Sequence[Module]) -> str:
    # Some commands that write are in no category (VADD), so a read-only account may also only read its keys.
    access = "%R~" if account.read_only and engine.supports(Capability.ACL_SELECTORS) else "~"
    words = [access + pattern for pattern in account.keys]
    if account.database is not None:
        if not engine.supports(Capability.ACL_DATABASES):
            raise UsageError(
                tr("{engine} cannot confine an account to a database", engine=engine.name),
                where=f"accounts.{name}.database",
                next=tr("confine it with `keys` instead, or use Valkey 9.1 or later"),
            )
        words.append(f"db={account.database}")
    denied = (*account.deny, *account.never_allowed)
    rules = (*account.rules(engine), *module_rules(modules, denied, confined=account.is_confined))
    selectors = []
    if account.read_only and (reads := reads_claiming_writes(modules, denied, confined=account.is_confined)):
        keys = (word.removeprefix("%R") for word in words)
        selectors.append(f"({' '.join([*keys, 'resetchannels', '-@all', *reads])})")
    if account.channel_patterns == EVERYTHING:
        commands, channels = with_all_channels(rules, engine, spec.mode)
        return " ".join([*words, channels, commands, *selectors])
    words += ["resetchannels", *(f"&{pattern}" for pattern in account.channel_patterns)]
    return " ".join([*words, *rules, *selectors])
