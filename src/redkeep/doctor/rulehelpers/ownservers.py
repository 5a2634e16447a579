"""Advice for servers that Redkeep manages: their fixes are Redkeep commands, or edits of the deployment file.

A change with redis-cli would need a password that the user does not have, and ``apply`` would undo it.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from redkeep.messages import tr
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.managedsettings import key_for_setting
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.failover.remedy import Remedy
from redkeep.planning.hostfiles.layout import deployment_of
from redkeep.planning.hostfiles.redisconf import same_value


def setting_fix(node: Node, name: str, value: str) -> str | None:
    """Returns the line that changes a setting, or ``None`` if the deployment file has no say in that setting."""
    wanted, running = (node.desired_settings or {}).get(name), node.setting(name)
    if wanted is not None and running is not None and not same_value(name, wanted, running):
        return Run("apply")
    key = key_for_setting(name)
    if key is None:
        return tr(
            'write `{name}: "{value}"` under the key `settings` in the deployment file, then run {apply}',
            name=name,
            value=value,
            apply=Run("apply"),
        )
    if wanted is None:
        return None
    if not key:
        return Run("apply")
    key = "failover" if name == "cluster-node-timeout" else key
    return tr(
        "change the key `{key}` in the deployment file ({name} should be {value}), then run {apply}",
        key=key,
        name=name,
        value=value,
        apply=Run("apply"),
    )


def remedy_fix(remedy: Remedy) -> tuple[str, Command]:
    return remedy.advice.lead + ":", Command(remedy.command)


def fit_to_deployment(checkup: Checkup, fix: Sequence[str]) -> tuple[str, ...]:
    """Adapts the fix of any rule to servers that Redkeep manages. Other fixes stay as they are."""
    if checkup.spec is not None:
        return tuple(line for i, line in enumerate(fix) if line not in fix[i - 1 : i])
    if (name := managed_name(checkup)) and any(re.search(r"redis-cli|sed -i|--fix", line) for line in fix):
        released = (
            ""
            if any(node.process for node in checkup.nodes)
            else tr(" (after {release}: add --ssh USER@HOST)", release=Run("release").conditional)
        )
        return (
            tr(
                "Redkeep manages these servers as {name}, and would undo changes by hand{released}. For the fix, run this "
                "in the folder of the deployment file:",
                name=name,
                released=released,
            ),
            Command("redkeep check"),
        )
    return tuple(fix)


def managed_name(checkup: Checkup) -> str:
    """For a check by address: the name of the deployment if Redkeep manages all its nodes, and otherwise "".

    ``redkeep release`` keeps the paths, but removes the gate.
    """
    return checkup.cached(_managed_name)


def _managed_name(checkup: Checkup) -> str:
    names = {deployment_of(view.info.get("config_file", "")) for _, view in checkup.answering}
    released = any(node.process and not node.process.gate for node, _ in checkup.servers)
    return names.pop() if len(names) == 1 and not released else ""


def restore_by_apply() -> tuple[str, ...]:
    """The fix for whatever Redkeep has set, and ``apply`` compares with the running servers."""
    return (tr("this restores what the deployment file asks for:"), Run("apply"))
