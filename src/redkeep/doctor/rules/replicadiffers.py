"""The rule that compares each replica with its primary: would applications find the same after a failover?"""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.logins import acl_users
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.observe.usage.clients import is_application

#: Applications notice any other value of these settings.
_SAME_SETTINGS = ("notify-keyspace-events", "maxmemory-policy")


@rule("replica-differs", "warning", needs=("config",))
def replica_differs(checkup: Checkup) -> Iterator[FindingDraft]:
    """The settings and users of Redkeep's own servers are compared with the deployment file instead."""
    for node, view in checkup.replicas:
        if not view.link_up or not (primary := checkup.primary_of(node)) or not primary.live_view:
            continue
        yield from _data(checkup, node, primary)
        if checkup.spec or not (view.config and primary.live_view.config):
            continue
        if names := list(_settings(node, primary)):
            values = (
                tr(
                    '{name} is "{own}" here, and "{other}" on {primary}',
                    name=name,
                    own=node.setting(name),
                    other=primary.setting(name),
                    primary=primary,
                )
                for name in names
            )
            yield FindingDraft(
                node.name,
                listed(values, 4, "; ") + " (CONFIG GET)",
                tr("decide which value is right, and write it into the configuration of both servers"),
                severity="info" if view.info.get("slave_priority") == "0" else None,
                past=True,
            )
        users = {c.get("user", "default") for c in primary.details.clients if is_application(c)}
        lacking = [
            tr("user {user}", user=user) for user in sorted(users - set(acl_users(node))) if acl_users(node)
        ]
        if "modules" not in node.details.refused and not checkup.modules:  # else planning/health/modules.py
            # Valkey lists its built-in Lua engine as a module.
            modules = set(primary.details.modules) - {*node.details.modules, "lua"}
            lacking += [tr("module {name}", name=name) for name in sorted(modules)]
        if lacking:
            yield FindingDraft(
                node.name,
                tr(
                    "it lacks what {primary} has: {names} (ACL LIST, MODULE LIST)",
                    primary=primary,
                    names=listed(lacking),
                ),
                tr("add them on the replica too: replication copies neither users nor modules"),
                past=True,
            )


def _settings(node: Node, primary: Node) -> Iterator[str]:
    """A lower limit counts only if the primary's present use would reach it."""
    yield from (name for name in _SAME_SETTINGS if node.setting(name) != primary.setting(name))
    use = {
        "maxmemory": number(primary.info.get("used_memory")),
        "maxclients": number(primary.info.get("connected_clients")),
        "databases": max(primary.databases, default=0) + 1,
    }
    for name, amount in use.items():
        if 0 < number(node.setting(name)) < amount and node.setting(name) != primary.setting(name):
            yield name


def _data(checkup: Checkup, node: Node, primary: Node) -> Iterator[FindingDraft]:
    """The numbers of keys can be compared only at the same offset."""
    same_moment = node.info.get("slave_repl_offset") == primary.info.get("master_repl_offset")
    if node.usage and (count := int(node.usage.rise("unexpected_error_replies"))):
        evidence = tr(
            "{count} writes of its primary failed here just now (unexpected_error_replies of INFO)",
            count=count,
        )
    elif (
        same_moment
        and node.keys != primary.keys
        and not node.cluster
        and not number(node.info.get("evicted_keys"))
    ):
        evidence = tr(
            "it is in sync, but has {own:,} keys, and {primary} has {other:,} (INFO)",
            own=node.keys,
            primary=primary,
            other=primary.keys,
        )
        evidence += "; replica-read-only no" if node.info.get("slave_read_only") == "0" else ""
    else:
        return
    yield FindingDraft(
        node.name,
        evidence,
        (tr("this lets it copy all keys again, and keeps its old files:"), Run("apply"))
        if checkup.spec and node.keys != primary.keys
        else tr(
            "look for failed commands in its log, and for clients that write to it. Remove the cause, save the keys "
            "that only the replica has, and start it without its data files"
        ),
    )
