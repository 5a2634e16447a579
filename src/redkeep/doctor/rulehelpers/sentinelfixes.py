"""Sentinel commands that several fixes share. An *entry* is what one Sentinel stores about a monitored primary."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from functools import partial

from redkeep.doctor.rulehelpers.commands import (
    PASSWORD,
    cli,
    login_user_name,
    save_role_commands,
)
from redkeep.doctor.rulehelpers.sentinelgroups import SentinelAndEntry, SentinelGroup
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.topology import SentinelEntry


def quorum_fix(checkup: Checkup, group: SentinelGroup, nodes: list[Node]) -> tuple[str, ...]:
    """Returns commands that set the quorum to the majority.

    If a Sentinel is down, the number of Sentinels is uncertain, so the fix is to start that Sentinel first.
    """
    if group.down and checkup.spec is not None:
        return sentinels_by_apply()
    if group.down:
        return (
            tr(
                "first start {down}, or remove Sentinels that no longer exist (sentinel-ghost), then "
                "check again: the majority depends on all known Sentinels, including those that are down",
                down=listed(group.down),
            ),
        )
    return sentinel_set(checkup, nodes, group.name, "quorum", str(group.majority))


def sentinel_set(checkup: Checkup, nodes: list[Node], name: str, *options: str) -> tuple[str, ...]:
    """Returns SENTINEL SET commands. Each Sentinel saves the change in its own file."""
    if checkup.spec:
        return (
            tr(
                "this restores the Sentinels' settings. The key `failover` of the deployment file has their timing:"
            ),
            Run("apply"),
        )
    return tuple(cli(checkup, node, "SENTINEL", "SET", name, *options) for node in nodes)


#: The settings of a monitored primary that SENTINEL MASTER shows and SENTINEL SET takes.
ENTRY_SETTINGS = ("down-after-milliseconds", "failover-timeout", "parallel-syncs")

#: Time that a Sentinel needs to rediscover all replicas (INFO every 10 s) and Sentinels (hello every 2 s).
_DISCOVERY_S = 30


def reset_fix(checkup: Checkup, name: str, sentinels: Iterable[Node]) -> list[Command]:
    """Returns commands that reset the Sentinels one at a time, so that the others keep monitoring."""
    commands = dict.fromkeys(cli(checkup, node, "SENTINEL", "RESET", name) for node in sentinels)
    with_pauses = [line for command in commands for line in (command, Command(f"sleep {_DISCOVERY_S}"))]
    return with_pauses[:-1]  # no pause after the last reset


def remove_command(checkup: Checkup, sentinel: Node, name: str, primary: Node) -> Command:
    """Returns SENTINEL REMOVE. It runs only if ``monitor_fix`` will have the password for the new entry."""
    remove = cli(checkup, sentinel, "SENTINEL", "REMOVE", name)
    return Command(f": {PASSWORD} && " + remove) if _needs_password(checkup, primary) else remove


def _needs_password(checkup: Checkup, server: Node) -> bool:
    visit = checkup.visit(server)
    return checkup.spec is None and visit is not None and not visit.allows_anonymous


def monitor_fix(checkup: Checkup, sentinel: Node, entry: SentinelEntry, primary: Node) -> tuple[str, ...]:
    """Returns commands that create a Sentinel's entry again after SENTINEL REMOVE, with its settings."""
    command = partial(cli, checkup, sentinel, "SENTINEL")
    settings = [
        word for key in ENTRY_SETTINGS if key in entry.settings for word in (key, entry.settings[key])
    ]
    password = f" {_sentinel_login(checkup, primary)}" if _needs_password(checkup, primary) else ""
    return (
        command("MONITOR", entry.name, checkup.ip_of(primary), str(primary.address.port), str(entry.quorum)),
        Command(command("SET", entry.name, *settings) + password),
        *(
            tr(
                "this Sentinel might log in as {user}: if so, set its auth-user and auth-pass again",
                user=user,
            )
            for user in sorted(
                primary.details.sentinel_users - {"default", login_user_name(checkup, primary)}
            )
        ),
    )


def repoint_fix(
    checkup: Checkup, primary: Node, replicas: Iterable[Node], sentinels: Iterable[SentinelAndEntry] = ()
) -> list[str]:
    """Returns commands that point these replicas and Sentinels to the primary."""
    lines: list[str] = []
    for node in replicas:
        lines.append(cli(checkup, node, "REPLICAOF", checkup.ip_of(primary), str(primary.address.port)))
        lines += save_role_commands(checkup, node)
    for node, entry in sentinels:
        if checkup.spec:
            return [*lines, Run("apply")]
        lines.append(remove_command(checkup, node, entry.name, primary))
        lines += monitor_fix(checkup, node, entry, primary)
    return lines


def _sentinel_login(checkup: Checkup, server: Node) -> str:
    """Returns the arguments of SENTINEL SET for the login that this check used on the server."""
    user = login_user_name(checkup, server)
    password = f"auth-pass {PASSWORD}"
    return f"auth-user {shlex.quote(user)} {password}" if user else password


def sentinel_password_fix(
    checkup: Checkup, sentinels: Iterable[Node], name: str, server: Node
) -> tuple[str, ...]:
    if checkup.spec:
        return tr("this gives the Sentinels their login again:"), Run("apply")
    commands = dict.fromkeys(cli(checkup, sentinel, "SENTINEL", "SET", name) for sentinel in sentinels)
    return (
        tr(
            "give the Sentinels the login that this check used (the password is read from REDISCLI_AUTH; "
            "if they have a user of their own, set its auth-user and auth-pass instead):"
        ),
        *(Command(f"{command} {_sentinel_login(checkup, server)}") for command in commands),
    )


def failover_fix(checkup: Checkup, sentinel: Node, entry: SentinelEntry) -> tuple[str, ...]:
    """Returns a shell loop that repeats SENTINEL FAILOVER until it is accepted, or the primary has changed.

    A Sentinel answers NOGOODSLAVE until it gets the next INFO from the replicas, which takes up to ten seconds.
    Redkeep's own Sentinels try again by themselves, and ``status`` names ``promote`` if they have no majority.
    """
    if checkup.spec:
        return (Run("status"),)
    command = partial(cli, checkup, sentinel, "SENTINEL")
    old_primary = shlex.quote(f"{entry.address.host} {entry.address.port}")
    return (
        Command("for i in $(seq 20); do"),
        Command(f"{command('GET-MASTER-ADDR-BY-NAME', entry.name)} |"),
        Command(f"xargs | grep -qxF {old_primary} || break"),
        Command(f"{command('FAILOVER', entry.name)} |"),
        Command("grep OK && break; sleep 1; done"),
    )


def sentinels_by_apply() -> tuple[str, ...]:
    """The fix for missing Sentinels in deployments that Redkeep manages."""
    return (
        tr("this starts Sentinels that are down, and removes those that no longer exist:"),
        Run("apply"),
    )
