"""The rule on servers that would not get all their data back at a restart (``planning/edits/replay.py``)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import cli, save_users_commands
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node, Unreplayable
from redkeep.planning.edits.replay import WITHOUT_LOSS, skipped_writes
from redkeep.planning.hostfiles.acl import APP, CLOSED


@rule("replay-incomplete", "error", needs=("config", "acl"))
def replay_incomplete(checkup: Checkup) -> Iterator[FindingDraft]:
    yield from _denied_commands(checkup)
    if lacking := {name: found.database for name, found in checkup.unreplayable.items() if found.database}:
        highest = max(lacking.values())
        yield FindingDraft(
            listed(lacking),
            tr("it has writes for database {database}, which its configuration lacks", database=highest),
            tr(
                'write `{name}: "{value}"` under the key `settings` in the deployment file, then run {apply}',
                name="databases",
                value=highest + 1,
                apply=Run("apply"),
            ),
        )
    for name, found in checkup.unreplayable.items():
        if found.unread:
            evidence = tr("its append-only file could not be read: {reason}", reason=found.unread)
            yield FindingDraft(name, evidence, tr("run the command again"), severity="info")


def _denied_commands(checkup: Checkup) -> Iterator[FindingDraft]:
    groups: dict[str, list[Node]] = defaultdict(list)
    for node, view in checkup.servers:
        logs = view.config.get("appendonly") == "yes"
        is_closed = any(
            CLOSED in line for line in view.acl
        )  # by a restore or a migration, and only in memory
        skipped = (
            skipped_writes(view.acl, view.engine, cluster=bool(view.cluster))
            if logs and not is_closed
            else {}
        )
        if commands := checkup.unreplayable.get(node.name, Unreplayable()).commands:
            evidence = tr(
                "transactions in its append-only file have {commands}, which the user default may not run",
                commands=listed(commands),
            )
        elif users := sorted(name for name in skipped if skipped[name] - WITHOUT_LOSS):
            evidence = tr(
                "writes of {users} can be logged as {commands}, which the user default may not run (ACL LIST)",
                users=listed(users),
                commands=listed(sorted(frozenset().union(*skipped.values()) - WITHOUT_LOSS)),
            )
        else:
            continue
        groups[evidence].append(node)
    for evidence, nodes in groups.items():
        yield FindingDraft(listed(nodes), evidence, _fix(checkup, nodes))


def _fix(checkup: Checkup, nodes: list[Node]) -> Fix:
    if checkup.spec:
        return tr(
            "remove these commands from application.deny in the deployment file, then run {apply}",
            apply=Run("apply"),
        )
    lines = [line.split() for node in nodes if node.live_view for line in node.live_view.acl]
    if any(
        words[1] == APP and "on" in words for words in lines
    ):  # more rights would be those of its clients too
        return tr("allow these commands for the user default, or upgrade to Redis 8.6 or later")
    fix: list[str] = [tr("the user default stays switched off, and gets the rights for the replay:")]
    for node in nodes:
        fix += [
            cli(checkup, node, "ACL", "SETUSER", APP, "allkeys", "+@all"),
            *save_users_commands(checkup, node),
        ]
    return fix
