"""Rules on a server in a container: the settings and the data that a new container would lack."""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import cli, on_host, save_users_commands
from redkeep.doctor.rulehelpers.containerfixes import (
    LOSES_DATA,
    definition_of,
    lasting_change,
    where_data_is_lost,
)
from redkeep.doctor.rulehelpers.settingdifferences import values_in_file
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.containers.container import Container
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.planning.hostfiles.redisconf import SECRET_SETTINGS, same_value

#: The defaults, in all versions, of the settings that owners and fixes change most (config.c).
_DEFAULTS: dict[str, tuple[str, ...]] = {
    "requirepass": ("",),
    "masterauth": ("",),
    "maxmemory": ("0",),
    "maxmemory-policy": ("noeviction",),
    "appendonly": ("no",),
    "appendfsync": ("everysec",),
    "save": ("3600 1 300 100 60 10000",),
    "stop-writes-on-bgsave-error": ("yes",),
    "timeout": ("0",),
    "tcp-keepalive": ("300",),
    "notify-keyspace-events": ("",),
    "min-replicas-to-write": ("0",),
    "repl-backlog-size": ("1mb", "10mb"),
    "repl-timeout": ("60",),
    "replica-priority": ("100",),
    "activedefrag": ("no",),
    "slowlog-log-slower-than": ("10000",),
    "latency-monitor-threshold": ("0",),
}
#: Their running values differ from the written ones for other reasons.
_NOT_COMPARED = ("dir", "replicaof", "daemonize", "supervised", "maxclients", "user", "loadmodule")
_UNTIL_UP = tr("a changed command or variable counts only in a new container: docker compose up -d")


@rule("container-drift", "warning", needs=("config", "file"))
def container_drift(checkup: Checkup) -> Iterator[FindingDraft]:
    for node in checkup.nodes:
        if (
            not (node.container and node.process and node.process.settings is not None)
            or node.role == "sentinel"
        ):
            continue
        written = values_in_file(node.process.settings)
        if _has_unwritten_password(checkup, node, node.container, written):
            yield FindingDraft(
                node.name,
                tr("its password was set at run time only: a new container has no password"),
                (
                    lasting_change(node, "requirepass NEW"),
                    tr("NEW is the password that its clients use"),
                    _UNTIL_UP,
                ),
                severity="error",
            )
            written["requirepass"] = node.setting("requirepass") or ""
        if users := _unwritten_users(node, node.container):
            evidence = tr("the rights of {users} were set at run time only (ACL LIST)", users=listed(users))
            yield FindingDraft(node.name, evidence, save_users_commands(checkup, node))
        if changed := dict(_changed_settings(node, node.container, written)):
            shown = {
                name: "NEW" if name in SECRET_SETTINGS else value or '""' for name, value in changed.items()
            }
            differences = (
                tr("{name} differs from what a new container gets", name=name)
                if name in SECRET_SETTINGS
                else tr(
                    "{name} is {running} (CONFIG GET), and {written} in a new container",
                    name=name,
                    running=value,
                    written=written.get(name, _DEFAULTS.get(name, ("",))[0]) or '""',
                )
                for name, value in shown.items()
            )
            fix = [lasting_change(node, f"{name} {value}") for name, value in shown.items()]
            fix += [*[tr("NEW is the password that its clients use")] * ("NEW" in shown.values()), _UNTIL_UP]
            yield FindingDraft(
                node.name,
                listed(differences, 4, "; "),
                fix,
                severity="error" if "requirepass" in changed else None,
            )


def _has_unwritten_password(
    checkup: Checkup, node: Node, container: Container, written: dict[str, str]
) -> bool:
    visit = checkup.visit(node)
    if not (visit and visit.ping.startswith("NOAUTH") and container.shows_its_options):
        return False
    users = any(line.startswith("default ") for line in node.file_values("user"))
    return not (written.get("requirepass") or users or written.get("aclfile"))


def _unwritten_users(node: Node, container: Container) -> list[str]:
    if not (node.live_view and container.shows_its_options) or node.setting("aclfile"):
        return []
    written = {line.partition(" ")[0] for line in node.file_values("user")}
    lines = (line.split() for line in node.live_view.acl)
    return [
        name
        for _, name, *rules in lines
        if name not in written and (name != "default" or "on" not in rules or rules[-1] != "+@all")
    ]


def _changed_settings(node: Node, container: Container, written: dict[str, str]) -> Iterator[tuple[str, str]]:
    """Yields the name and the running value. A script can add options that Redkeep does not see."""
    counted = {"cmdstat_config|set", "cmdstat_config|resetstat"} & node.details.commandstats.keys()
    if not (container.shows_its_options or counted):
        return
    for name in sorted({*written, *(_DEFAULTS if container.shows_its_options else ())} - {*_NOT_COMPARED}):
        running = node.setting(name)
        expected = (written[name],) if name in written else _DEFAULTS[name]
        if running is None or re.search(r"\$[({\w]|`", expected[0]):  # a shell computes it
            continue
        if name == "save" and name not in written and not counted:  # before 7.0, a file removes the default
            continue
        if name in SECRET_SETTINGS:
            is_same = running in expected
        else:
            is_same = any(same_value(name, value, running) for value in expected)
        if not is_same:
            yield name, running


@rule(LOSES_DATA, "warning", needs=("config",))
def container_loses_data(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, _ in checkup.primaries:
        if not (container := node.container) or node.setting("save") is None:
            continue
        if not node.persists:
            yield FindingDraft(
                node.name,
                tr('it saves nothing: save "", appendonly no (CONFIG GET)'),
                tr(
                    'nothing to do for a cache. Otherwise remove `save ""` from {where}',
                    where=definition_of(container),
                ),
                why=tr("Every restart of its container empties it."),
                severity="info",
            )
        elif evidence := where_data_is_lost(node):
            unused = [m.target for m in container.mounts if m.kind == "volume" and not m.is_anonymous]
            if unused:
                evidence += tr("; its volume is mounted at {paths} instead", paths=listed(unused))
            evidence += tr(
                " (CONFIG GET dir, {tool} inspect); keys: {keys:,}", tool=container.tool, keys=node.keys
            )
            yield FindingDraft(node.name, evidence, _keep_data_fix(checkup, node, container))


def _keep_data_fix(checkup: Checkup, node: Node, container: Container) -> Fix:
    """Copies while the container runs, because a stop ends a tmpfs, and removes a container with ``--rm``."""
    folder = node.setting("dir") or ""
    name = f"{container.service or container.name}-data"
    copy = posixpath.join(posixpath.dirname(container.compose_file) or "/srv", name)
    inspect = shlex.join([container.tool, "inspect", "-f", "{{.State.Pid}}", container.name])
    command = (
        f'pid=$({inspect}) && mkdir {shlex.quote(copy)} && cp -a "/proc/${{pid:?}}/cwd/." {shlex.quote(copy)}'
    )
    where, volume = definition_of(container), f"{copy}:{folder}"
    if folder == "/":
        return (
            tr(
                "it saves into the root folder of its container. Stop the applications that write, and copy its keys:"
            ),
            cli(checkup, node, "SAVE"),
            on_host(
                checkup,
                node,
                f"mkdir {shlex.quote(copy)} && "
                + shlex.join([container.tool, "cp", f"{container.name}:/{node.setting('dbfilename')}", copy]),
            ),
            tr(
                "then mount `{volume}` in {where}, and start it with `--dir /data --appendonly no`",
                volume=f"{copy}:/data",
                where=where,
            ),
        )
    return (
        tr("stop the applications that write to it, but not the server. Then copy its files to the host:"),
        cli(checkup, node, "SAVE"),
        on_host(checkup, node, command),
        tr(
            "then add `{volume}` to `volumes:` of {where}, in place of any other mount at that path, and run docker "
            "compose up -d",
            volume=volume,
            where=where,
        )
        if container.service
        else tr("then create the container again, with `-v {volume}` in {where}", volume=volume, where=where),
    )
