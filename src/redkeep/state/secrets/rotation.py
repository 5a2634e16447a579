"""Rotates passwords and the CA without downtime: pure functions from one ``SecretsFile`` to the next.

A role is the purpose of a password, such as ``app`` or ``admin``. The rotation of a password has these phases:

    accept   servers accept the old and the new password; the deployment itself still uses the old one
    use      the deployment uses the new password; servers still accept the old one
    end      servers accept only the new password
    done     the rotation is removed from the hosts' records, and then from this computer's

The application's old password works until the operator runs ``redkeep rotate --finish``, because only the operator knows
when applications no longer use it. A CA rotation waits for that command in an earlier phase, because applications must
trust the new CA before servers use it (``pki.py``). A CA rotation has these phases:

    accept   a second CA is created; servers, Sentinels and Redkeep trust both
    wait     the operator gives applications the file with both CAs, and then runs ``redkeep rotate --finish``
    use      servers present certificates from the new CA; the old CA's key is deleted
    end      the old CA is no longer trusted
    done     as above

In each phase the files on the hosts match the running servers, so a server may restart at any time. Each phase is
first saved on this computer, so the next run can continue an interrupted rotation. The next phase starts only when
every node is observed to be in the current phase.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from redkeep.errors import RefusedError
from redkeep.messages import joined, tr, trn
from redkeep.model.advice import Run
from redkeep.planning.hostfiles.acl import ACCOUNT_ROLE, ROLES, is_application_role
from redkeep.state.secrets.secretsfile import ACCEPT, CA, DONE, END, USE, WAIT, SecretsFile


def begin_rotation(secrets: SecretsFile, new: Mapping[str, str], where: str = "") -> SecretsFile:
    """Starts a rotation to the new passwords (role -> password). Skips a role that already uses its new password.

    Raises ``RefusedError`` if a role's previous password still works: servers would have to accept three.
    """
    wanted = {role: password for role, password in new.items() if secrets.passwords[role] != password}
    for role in blocked_roles(secrets, new):
        command = _finishing_command(secrets, role)
        raise RefusedError(
            tr(
                "the password of {role} was changed before, and the previous one still works",
                role=role_title(role),
            ),
            where=where or tr("password: {role}", role=role),
            next=tr("finish that change first: {command}; nothing was changed", command=command),
        )
    return replace(
        secrets,
        previous={**secrets.previous, **wanted},
        phases={**secrets.phases, **dict.fromkeys(wanted, ACCEPT)},
    )


def blocked_roles(secrets: SecretsFile, new: Mapping[str, str]) -> list[str]:
    """Returns the roles whose new password must wait for the end of a rotation.

    The second password that servers accept need not wait: its rotation has begun, or the operator goes back to it.
    """
    return [
        role
        for role, password in new.items()
        if role in secrets.previous
        and password != secrets.passwords[role]
        and not (password == secrets.previous[role] and secrets.phases.get(role, ACCEPT) == ACCEPT)
    ]


def blocked_warning(secrets: SecretsFile, role: str) -> str:
    return tr(
        "warning  the password of {role} has changed again, and the servers do not have it yet: {rotate}, then {apply}",
        role=role_title(role),
        rotate=_finishing_command(secrets, role).conditional,
        apply=Run("apply").conditional,
    )


def _finishing_command(secrets: SecretsFile, role: str) -> Run:
    return Run("rotate") if role in secrets.phases else Run("rotate", "--finish")


def begin_ca_rotation(secrets: SecretsFile) -> SecretsFile:
    """Starts a CA rotation. Raises ``RefusedError`` if one is in progress."""
    if CA in secrets.phases:
        raise RefusedError(
            tr("the CA was changed before, and the previous one is still trusted"),
            where="pki/ca.crt",
            next=tr(
                "finish that change first: {rotate}; nothing was changed", rotate=Run("rotate", "--finish")
            ),
        )
    return replace(secrets, phases={**secrets.phases, CA: ACCEPT})


def rotating_roles(secrets: SecretsFile) -> tuple[str, ...]:
    """Returns the roles whose rotation is in progress and is not waiting for ``finish_rotation``."""
    return tuple(role for role, phase in secrets.phases.items() if phase != WAIT)


def role_title(role: str) -> str:
    is_account = role.startswith(ACCOUNT_ROLE)
    return tr("account {name}", name=role.removeprefix(ACCOUNT_ROLE)) if is_account else role


def describe_roles(roles: Sequence[str], adjective: str = "") -> str:
    """Returns a text such as ``the old passwords of app, admin and the old CA``. ``adjective``: "old ", "new " or ""."""
    passwords = [role for role in roles if role != CA]
    count, names = len(passwords), joined(", ", map(role_title, passwords))
    first, second = {
        "": (trn("the password of {names}", "the passwords of {names}", count, names=names), tr("the CA")),
        "old ": (
            trn("the old password of {names}", "the old passwords of {names}", count, names=names),
            tr("the old CA"),
        ),
        "new ": (
            trn("the new password of {names}", "the new passwords of {names}", count, names=names),
            tr("the new CA"),
        ),
    }[adjective]
    if passwords and CA in roles:
        return tr("{first} and {second}", first=first, second=second)
    return first if passwords else second if CA in roles else ""


def next_phase(secrets: SecretsFile) -> SecretsFile | None:
    """Returns the secrets of the next phase, or ``None`` if no rotation can continue.

    Call this only when all nodes are in the current phase.
    """
    if not rotating_roles(secrets):
        return None
    phases = dict(secrets.phases)
    ca_phase = {ACCEPT: WAIT, WAIT: WAIT, USE: END, END: DONE}.get(phases.pop(CA, ""))
    advanced = _advance_passwords(replace(secrets, phases=phases))
    return replace(advanced, phases={**advanced.phases, CA: ca_phase}) if ca_phase else advanced


def _advance_passwords(secrets: SecretsFile) -> SecretsFile:
    if accepted := [role for role, phase in secrets.phases.items() if phase == ACCEPT]:
        passwords, previous = dict(secrets.passwords), dict(secrets.previous)
        for role in accepted:
            passwords[role], previous[role] = previous[role], passwords[role]
        # The application's password now has no phase: its old password stays valid until ``finish_rotation``.
        phases = {**secrets.phases, **dict.fromkeys(accepted, USE)}
        phases = {r: phase for r, phase in phases.items() if not (r in accepted and is_application_role(r))}
        return replace(secrets, passwords=passwords, previous=previous, phases=phases)
    if used := {role for role, phase in secrets.phases.items() if phase == USE}:
        return _retire(secrets, used)
    return replace(secrets, phases={role: DONE for role, phase in secrets.phases.items() if phase == END})


def finish_rotation(secrets: SecretsFile, roles: Sequence[str] | None = None) -> SecretsFile:
    """Continues the rotations that wait for ``redkeep rotate --finish``. Leaves other rotations unchanged."""
    roles = waiting_roles(secrets) if roles is None else roles
    ended = _retire(secrets, {r for r in roles if r in secrets.previous and r not in secrets.phases})
    if CA in roles and secrets.phases.get(CA) == WAIT:
        return replace(ended, phases={**ended.phases, CA: USE})
    return ended


def _retire(secrets: SecretsFile, roles: set[str]) -> SecretsFile:
    return replace(
        secrets,
        previous={r: p for r, p in secrets.previous.items() if r not in roles},
        phases={**secrets.phases, **dict.fromkeys(roles, END)},
    )


def for_hosts(secrets: SecretsFile) -> SecretsFile:
    """Returns the secrets as the hosts store them: without the phase "done"."""
    return replace(secrets, phases={r: p for r, p in secrets.phases.items() if p != DONE})


def waiting_roles(secrets: SecretsFile) -> tuple[str, ...]:
    """Returns the roles (including the CA) whose old secret still works until ``finish_rotation``."""
    roles = tuple(
        r
        for r in dict.fromkeys((*ROLES, *secrets.previous))
        if r in secrets.previous and r not in secrets.phases
    )
    return (*roles, CA) if secrets.phases.get(CA) == WAIT else roles


def rotation_lines(secrets: SecretsFile) -> list[str]:
    """Returns messages about unfinished rotations."""
    notes = []
    roles = rotating_roles(secrets)
    if for_apps := [r for r in roles if (r == CA or is_application_role(r)) and secrets.phases[r] == ACCEPT]:
        names = describe_roles(for_apps, "new ")
        notes.append(
            tr(
                "{names}: the current credentials work until {rotate}",
                names=names,
                rotate=Run("rotate", "--finish"),
            )
        )
    if others := sorted(set(roles) - set(for_apps)):
        names = describe_roles(others)
        notes.append(
            tr(
                "a change is under way ({names}): old and new both work until {apply} has finished it",
                names=names,
                apply=Run("apply"),
            )
        )
    if waiting := waiting_roles(secrets):
        names = describe_roles(waiting, "old ")
        if len(waiting) > 1:
            notes.append(tr("{names} still work: {rotate}", names=names, rotate=Run("rotate", "--finish")))
        else:
            notes.append(tr("{names} still works: {rotate}", names=names, rotate=Run("rotate", "--finish")))
    return notes
