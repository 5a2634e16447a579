"""The rule on users that let anyone in, or that have all rights without being in the deployment file."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.aclrights import is_harmless
from redkeep.doctor.rulehelpers.commands import cli, save_users_commands
from redkeep.doctor.rulehelpers.logins import acl_users
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup
from redkeep.model.grouping import by_key
from redkeep.planning.accounts.foreignusers import dangers
from redkeep.planning.hostfiles.aclchanges import unmanaged_users


@rule("dangerous-user", "warning")
def dangerous_user(checkup: Checkup) -> Iterator[FindingDraft]:
    """Without a deployment file, nothing says which administrators are wanted. The user default has its own rules."""
    found = by_key(
        (line.split()[1], (node, line))
        for node, view in checkup.answering
        for line in unmanaged_users(view.acl)
        if dangers(line)
    )
    for name, lines in found.items():
        nodes = [node for node, _ in lines]
        users = [acl_users(node)[name] for node in nodes]
        is_open = any(user.nopass and not is_harmless(user) for user in users)
        if not (is_open or checkup.spec):
            continue
        evidence = tr(
            "the user {name} {danger}: {nodes} (ACL LIST)",
            name=name,
            danger=max((dangers(line) for _, line in lines), key=len),
            nodes=listed(nodes),
        )
        fix = [
            tr("if it is yours, give it a password and fewer rights, or suppress this finding. To remove it:")
        ]
        for node in nodes:
            if checkup.spec:
                fix.append(Run("cli", node.name, "ACL", "DELUSER", name).conditional)
            else:
                fix += [
                    cli(checkup, node, "ACL", "DELUSER", name),
                    *save_users_commands(checkup, node, deleted=True),
                ]
        fix += [Run("apply").conditional] if checkup.spec else []
        yield FindingDraft(name, evidence, fix, severity="error" if is_open else None, about=nodes)
