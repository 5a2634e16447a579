"""Validates the deployment file's settings with the server's own parser, before they are written to a host.

Otherwise an invalid setting would fail only at the next start, perhaps after a crash. The parser stops at the first
invalid line. Redkeep appends an invalid line on purpose, to keep the server from starting.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence

from redkeep.errors import EngineError
from redkeep.hosts.shell import as_user
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.model.files import RemoteFile
from redkeep.planning.desired import DesiredNode
from redkeep.planning.hostfiles.acl import aclfile, is_account
from redkeep.planning.provision import changed_files
from redkeep.run.context import Context

_INVALID_LINE = "redkeep-asks-only yes"
_REJECTION = re.compile(r">>> '(?P<line>.*)'\n(?P<reason>.*)")


async def validated_changes(context: Context, node: DesiredNode) -> Sequence[RemoteFile]:
    """Returns the node's files that have to be written. Validates the settings if ``managed.conf`` is among them."""
    files = changed_files(node.files, context.observed.facts.get(node.host))
    if any(f.path == node.paths.managed for f in files):
        await validate_settings(context, node)
    if any(f.path == node.paths.acl for f in files) and not node.sentinel:
        await validate_accounts(context, node)
    return files


async def validate_accounts(context: Context, node: DesiredNode) -> None:
    """Raises ``EngineError`` if the server would not start with the accounts, as when it was built without a command."""
    if not (lines := [line for line in node.acl if is_account(line)]):
        return
    script = shlex.quote(invocation("nodes/tryusers", SERVER=node.command[0]))
    command = f"cd / && {as_user(context.fleet.layout.user)}bash -c {script}"
    result = await context.host(node.host).run(command, stdin=aclfile(lines).encode(), check=False)
    if refusal := re.search(
        r"ACL errors: users.acl:(\d+):? (.*?)\.? *(?:WARNING|users.acl|$)", result.stdout, re.M
    ):
        raise EngineError(
            tr("{engine} refuses the rules of an account: {reason}", engine=node.engine, reason=refusal[2]),
            where=tr(
                "accounts.{name}, tried on {host}", name=lines[int(refusal[1]) - 1].split()[1], host=node.host
            ),
            next=tr(
                "correct it in the deployment file, and run redkeep apply again; the account was not written"
            ),
        )


async def validate_settings(context: Context, node: DesiredNode) -> None:
    """Raises ``EngineError`` for the first setting in the deployment file that the server rejects."""
    settings = context.spec.settings
    managed = next((f.content.decode() for f in node.files if f.path == node.paths.managed), "")
    lines = [line for line in managed.splitlines() if line.split(" ", 1)[0] in settings]
    if not lines:
        return
    # Run the server as its usual system user, because some settings make it open files.
    command = f"cd / && {as_user(context.fleet.layout.user)}timeout 10 {shlex.quote(node.command[0])} -"
    config = "\n".join([*lines, _INVALID_LINE, ""])
    result = await context.host(node.host).run(command, stdin=config.encode(), check=False)
    if rejected := rejected_setting(result.stdout + result.stderr):
        setting, reason = rejected
        line = f"{setting} {settings.get(setting, '')}".rstrip()
        raise EngineError(
            tr("{engine} refuses the setting {line}: {reason}", engine=node.engine, line=line, reason=reason),
            where=tr("settings: {setting}, tried on {host}", setting=setting, host=node.host),
            next=tr(
                "correct or remove it in the deployment file, and run redkeep apply again; the setting was not written"
            ),
        )


def rejected_setting(output: str) -> tuple[str, str] | None:
    """Returns the rejected setting and the reason from the server's output. Ignores ``_INVALID_LINE``."""
    match = _REJECTION.search(output)
    if match is None or match["line"].startswith(_INVALID_LINE.split()[0]):
        return None
    return match["line"].split(" ", 1)[0], match["reason"].strip()
