"""Rotates passwords and the CA without downtime: pure functions from one ``SecretsFile`` to the next.

A role is the purpose of a password, such as ``app`` or ``admin``. The rotation of a password has these phases:

    accept   servers accept the old and the new password; the deployment itself still uses the old one
    use      the deployment uses the new password; servers still accept the old one
    end      servers accept only the new password
    done     the rotation is removed from the hosts' records, and then from this computer's

The application's old password works until ``finish`` is called, because only the operator knows when applications no
longer use it. A CA rotation waits for ``finish`` in an earlier phase, because applications must trust the new CA before
servers use it (``pki.py``). Its phases are:

    accept   a second CA is created; servers, Sentinels and Redkeep trust both
    wait     until ``finish_rotation`` is called; the operator gives applications the file with both CAs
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
from redkeep.planning.hostfiles.acl import ROLES
from redkeep.run.secretsfile import ACCEPT, CA, DONE, END, USE, WAIT, SecretsFile


def begin_rotation(contents: SecretsFile, new: Mapping[str, str], where: str = "") -> SecretsFile:
    """Starts a rotation to the new passwords (role -> password). Skips those already in use.

    Raises ``RefusedError`` if a role's previous password still works: servers would have to accept three.
    """
    wanted = {role: password for role, password in new.items() if contents.passwords[role] != password}
    for role in wanted:
        if contents.phases.get(role) == ACCEPT and contents.previous[role] == new[role]:
            continue  # this rotation has already started
        if role in contents.previous:
            command = "redkeep rotate" if role in contents.phases else "redkeep rotate --finish"
            raise RefusedError(
                f"the password of {role} was changed before, and the previous one still works",
                where=where or f"password: {role}",
                next=f"finish that change first: {command}; nothing was changed",
            )
    return replace(
        contents,
        previous={**contents.previous, **wanted},
        phases={**contents.phases, **dict.fromkeys(wanted, ACCEPT)},
    )


def begin_ca_rotation(contents: SecretsFile) -> SecretsFile:
    """Starts a CA rotation. Raises ``RefusedError`` if one is in progress."""
    if CA in contents.phases:
        raise RefusedError(
            "the CA was changed before, and the previous one is still trusted",
            where="pki/ca.crt",
            next="finish that change first: redkeep rotate --finish; nothing was changed",
        )
    return replace(contents, phases={**contents.phases, CA: ACCEPT})


def rotating_roles(contents: SecretsFile) -> tuple[str, ...]:
    """Returns the roles whose rotation is in progress and is not waiting for ``finish_rotation``."""
    return tuple(role for role, phase in contents.phases.items() if phase != WAIT)


def describe_roles(roles: Sequence[str], age: str = "") -> str:
    """Returns a text such as ``the old passwords of app, admin and the old CA``."""
    passwords = [role for role in roles if role != CA]
    plural = "s" if len(passwords) > 1 else ""
    parts = [f"the {age}password{plural} of {', '.join(passwords)}"] if passwords else []
    return " and ".join([*parts, *([f"the {age}CA"] if CA in roles else [])])


def next_phase(contents: SecretsFile) -> SecretsFile | None:
    """Returns the next state, or ``None`` if no rotation is in progress. All nodes must be in the current state."""
    if not rotating_roles(contents):
        return None
    phases = dict(contents.phases)
    ca_phase = {ACCEPT: WAIT, WAIT: WAIT, USE: END, END: DONE}.get(phases.pop(CA, ""))
    advanced = _advance_passwords(replace(contents, phases=phases))
    return replace(advanced, phases={**advanced.phases, CA: ca_phase}) if ca_phase else advanced


def _advance_passwords(contents: SecretsFile) -> SecretsFile:
    if accepted := [role for role, phase in contents.phases.items() if phase == ACCEPT]:
        passwords, previous = dict(contents.passwords), dict(contents.previous)
        for role in accepted:
            passwords[role], previous[role] = previous[role], passwords[role]
        phases = {role: USE for role in contents.phases if role != "app"}
        return replace(contents, passwords=passwords, previous=previous, phases=phases)
    if used := {role for role, phase in contents.phases.items() if phase == USE}:
        return _retire(contents, used)
    return replace(contents, phases={role: DONE for role, phase in contents.phases.items() if phase == END})


def finish_rotation(contents: SecretsFile, roles: Sequence[str] = (*ROLES, CA)) -> SecretsFile:
    """Retires the old passwords and CA that were kept for applications. Other rotations continue."""
    ended = _retire(contents, {r for r in roles if r in contents.previous and r not in contents.phases})
    if CA in roles and contents.phases.get(CA) == WAIT:
        return replace(ended, phases={**ended.phases, CA: USE})
    return ended


def _retire(contents: SecretsFile, roles: set[str]) -> SecretsFile:
    return replace(
        contents,
        previous={r: p for r, p in contents.previous.items() if r not in roles},
        phases={**contents.phases, **dict.fromkeys(roles, END)},
    )


def for_hosts(contents: SecretsFile) -> SecretsFile:
    """Returns the contents as hosts store them: without finished rotations."""
    return replace(contents, phases={r: p for r, p in contents.phases.items() if p != DONE})


def waiting_roles(contents: SecretsFile) -> tuple[str, ...]:
    """Returns the roles (including the CA) whose old secret still works until ``finish_rotation``."""
    roles = tuple(r for r in ROLES if r in contents.previous and r not in contents.phases)
    return (*roles, CA) if contents.phases.get(CA) == WAIT else roles


def rotation_lines(contents: SecretsFile) -> list[str]:
    """Returns messages about unfinished rotations."""
    notes = []
    roles = rotating_roles(contents)
    if for_apps := [r for r in roles if r in ("app", CA) and contents.phases[r] == ACCEPT]:
        names = describe_roles(for_apps, "new ")
        notes.append(f"{names}: the current credentials work until redkeep rotate --finish")
    if others := sorted(set(roles) - set(for_apps)):
        names = describe_roles(others)
        notes.append(
            f"a change is under way ({names}): old and new both work until redkeep apply has finished it"
        )
    if waiting := waiting_roles(contents):
        verb = "work" if len(waiting) > 1 else "works"
        notes.append(f"{describe_roles(waiting, 'old ')} still {verb}: redkeep rotate --finish")
    return notes
