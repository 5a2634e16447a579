"""Refuses an edit that would do harm. ``plan`` calls ``require_harmless``, and so does every command that runs a plan."""

from __future__ import annotations

import asyncio
import re
import shlex
from collections.abc import AsyncIterator, Iterable
from contextlib import suppress
from pathlib import Path

from redkeep.errors import EngineError, RedkeepError, RefusedError
from redkeep.hosts.base import Host
from redkeep.hosts.shell import as_user
from redkeep.hostscripts import invocation
from redkeep.messages import joined, tr
from redkeep.model.deploymentfile.load import load_with_lines
from redkeep.model.deploymentfile.yamltext import KeyPath, Problem
from redkeep.model.engine.serverdefaults import usual_name
from redkeep.model.typed.text import NotText, decode
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.planning.edits.limits import Clients, limit_problems
from redkeep.planning.edits.replay import replay_problems
from redkeep.planning.edits.settings import edited_settings
from redkeep.planning.engine.upgrade import awaits_engine
from redkeep.planning.hostfiles import acl
from redkeep.planning.modules.refusals import module_refusals
from redkeep.planning.provision import changed_files
from redkeep.run.session import Session
from redkeep.wire import replies

#: An exit status of getent.
_NO_SUCH_GROUP = 2
_OWN_USERS = (acl.ADMIN, acl.REPLICATION, acl.SENTINEL, acl.GATE, acl.WATCH, acl.ENDPOINT, acl.TESTER)


async def require_harmless(deployment: Session, state: State) -> None:
    """Raises ``EngineError`` for what the engine refuses, and else ``RefusedError``. The error names all wrong lines."""
    desired, observed = state.desired, state.observed
    require_right_modules(deployment, state)  # all other trials need them
    invalid, empty_bytes = [problem async for problem in _refused_accounts(deployment, state)], 0
    for node in desired.servers:
        # A trial server must not take the socket of a real one.
        settings = {
            name: node.settings[name]
            for name in desired.spec.settings
            if name != "unixsocket" and name in node.settings
        }
        program = state.installed.get(node.host)
        if settings and program and _changes(node, state, node.paths.managed):
            verdict = await deployment.trials.judge(node.host, program, settings)
            empty_bytes = max(empty_bytes, verdict.empty_bytes)
            for name, reason in verdict.refused.items():
                line = f"{name} {desired.spec.settings[name]}".rstrip()
                what = tr(
                    "{engine} refuses the setting {line}: {reason}",
                    engine=program.engine,
                    line=line,
                    reason=reason,
                )
                invalid.append(
                    Problem(("settings", name), what, tr("correct or remove it in the deployment file"))
                )
    # A group that has gone with the former manager of the server blocks no other change.
    group = desired.spec.settings.get("unixsocketgroup", "")
    if group and not group.isdecimal() and deployment.edit.touches("settings.unixsocket", "hosts."):
        for host in sorted({node.host for node in desired.servers} & observed.facts.keys()):
            found = await deployment.fleet.hosts[host].run(
                shlex.join(["getent", "group", "--", group]), check=False
            )
            if "unixsocket" in desired.spec.settings and found.status == _NO_SUCH_GROUP:
                what = tr("{host} has no group {group}", host=host, group=group)
                invalid.append(
                    Problem(
                        ("settings", "unixsocketgroup"),
                        what,
                        tr("correct or remove it in the deployment file"),
                    )
                )
    resized = (
        n for n, view in desired.answering_servers(observed) if "databases" in edited_settings(n, view)
    )
    clients = await application_clients(deployment, resized)
    harmful = (*limit_problems(desired, observed, clients, empty_bytes), *replay_problems(desired, observed))
    _refuse(deployment, EngineError if invalid else RefusedError, (*invalid, *harmful))


def require_right_modules(deployment: Session, state: State) -> None:
    """Raises ``RefusedError``. ``state`` must be observed with ``tries_settings``."""
    _refuse(deployment, RefusedError, module_refusals(state))


def _refuse(deployment: Session, error: type[RedkeepError], found: Iterable[Problem]) -> None:
    """Raises the error with the first problem of each key, if there is any."""
    problems: dict[KeyPath, Problem] = {}
    for problem in found:
        problems.setdefault(problem.path, problem)
    if problems:
        raise error(
            joined("; ", dict.fromkeys(problem.what for problem in problems.values())),
            where=lines_of(deployment.file, problems),
            next=joined("; ", dict.fromkeys(problem.next for problem in problems.values())),
        )


def lines_of(file: Path, paths: Iterable[KeyPath]) -> str:
    """Returns a text such as ``redkeep.yaml:12: settings.hz``. A key that the file lacks has no line."""
    lines: dict[KeyPath, int] = {}
    with suppress(OSError, NotText, RedkeepError):  # the file has changed since it was loaded
        lines = load_with_lines(decode(file.read_bytes()), str(file))[1].lines if file.is_file() else {}
    typed = {usual_name(str(path[1])): path for path in lines if len(path) == 2 and path[0] == "settings"}
    paths = [path if path in lines else typed.get(usual_name(str(path[-1])), path) for path in paths]
    return ", ".join(
        f"{file}{f':{lines[path]}' if path in lines else ''}: {'.'.join(map(str, path))}" for path in paths
    )


async def application_clients(deployment: Session, nodes: Iterable[DesiredNode]) -> Clients:
    """Returns the connections of applications. Raises ``WireError``."""

    async def of(node: DesiredNode) -> tuple[str, list[dict[str, str]]]:
        lines = replies.text(await deployment.fleet.call(node, "CLIENT", "LIST")).splitlines()
        clients = map(replies.client_fields, lines)
        return node.name, [
            c for c in clients if c.get("user") not in _OWN_USERS and not {"M", "S"} & set(c["flags"])
        ]

    return dict(await asyncio.gather(*map(of, nodes)))


def _changes(node: DesiredNode, state: State, path: str) -> bool:
    """Whether the server is to get this file anew, or to run with other settings or another engine."""
    view, files = (
        state.observed.views.get(node.name),
        changed_files(node.files, state.observed.facts.get(node.host)),
    )
    return (
        view is None
        or any(file.path == path for file in files)
        or awaits_engine(state.desired, state.observed, node)
        or (path == node.paths.managed and bool(edited_settings(node, view)))
    )


async def _refused_accounts(deployment: Session, state: State) -> AsyncIterator[Problem]:
    """Tries changed accounts once with each program."""
    nodes = {
        state.installed[node.host]: node
        for node in (state.desired.servers if deployment.spec.accounts else ())
        # Only a host with an identity has the servers' user.
        if node.host in state.installed
        and state.observed.facts[node.host].identity
        and _changes(node, state, node.paths.acl)
    }
    for node in nodes.values():
        if problem := await refused_account(deployment.fleet.hosts[node.host], deployment.layout.user, node):
            yield problem


async def refused_account(host: Host, user: str, node: DesiredNode) -> Problem | None:
    """Returns an account with which the server would not start, as when it was built without a command."""
    lines = [line for line in node.acl if acl.is_account(line)]
    modules = next((file.content.decode() for file in node.files if file.path == node.paths.modules), "")
    script = shlex.quote(invocation("nodes/tryusers", SERVER=node.command[0], MODULES=modules))
    result = await host.run(
        f"cd / && {as_user(user)}bash -c {script}", stdin=acl.aclfile(lines).encode(), check=False
    )
    refusal = re.search(
        r"ACL errors: users.acl:(\d+):? (.*?)\.? *(?:WARNING|users.acl|$)", result.stdout, re.M
    )
    if refusal is None:
        return None
    return Problem(
        ("accounts", lines[int(refusal[1]) - 1].split()[1]),
        tr("{engine} refuses the rules of an account: {reason}", engine=node.engine, reason=refusal[2]),
        tr("correct or remove it in the deployment file"),
    )
