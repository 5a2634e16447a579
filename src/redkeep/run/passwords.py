"""A deployment's passwords: generated, or read from an environment variable or a command, as the deployment file says."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Mapping
from dataclasses import replace

from redkeep.errors import UsageError
from redkeep.model.deploymentfile.sections import Passwords
from redkeep.planning.hostfiles.acl import ROLES, Secrets
from redkeep.planning.hostfiles.quoting import check_secret
from redkeep.run.rotation import begin_rotation
from redkeep.run.secretsfile import SecretsFile, make_password

_COMMAND_SECONDS = 60
#: The name under which the backup key is stored with the passwords, and the environment variable that can supply it.
BACKUP, BACKUP_KEY_VARIABLE = "backup", "REDKEEP_BACKUP_KEY"


def read_external(sources: Passwords, file: str) -> dict[str, str]:
    """Reads the passwords for which the deployment file gives a source. Returns them by role."""
    passwords = {}
    for role, source in sources:
        where = f"{file}: passwords.{role}"
        if source and source.env:
            passwords[role] = password_from_environment(source.env, where)
        elif source:
            passwords[role] = _from_command(source.command, where)
    return passwords


def with_external_passwords(
    contents: SecretsFile, external: Mapping[str, str], *, fresh: bool, file: str
) -> SecretsFile:
    """Adds the passwords from the deployment file's sources. A changed password starts a rotation.

    ``fresh``: nothing is deployed yet, so no rotation is needed.
    """
    contents = replace(contents, external_roles=frozenset(external))
    if fresh:
        return replace(contents, passwords={**contents.passwords, **external})
    return begin_rotation(contents, external, where=f"{file}: passwords")


def with_backup_key(contents: SecretsFile) -> SecretsFile:
    """Adds the key that encrypts backups. It is never replaced, since older backups need it. A new deployment can be
    given the key of a lost one, to read its backups.
    """
    stored, external = contents.passwords.get(BACKUP), os.environ.get(BACKUP_KEY_VARIABLE)
    if stored and external and external != stored:
        raise UsageError(
            "this deployment already has a different backup key",
            where=BACKUP_KEY_VARIABLE,
            next=f"unset {BACKUP_KEY_VARIABLE}. Or, if these hosts are new and empty: redkeep destroy, then redkeep apply",
        )
    key = check_secret(stored or external or make_password(), where=BACKUP_KEY_VARIABLE)
    return replace(contents, passwords={**contents.passwords, BACKUP: key})


def secrets_of(contents: SecretsFile, *, auth: bool = True) -> Secrets:
    """Returns the passwords for planning. With ``auth=False`` (``auth: none`` in the file), applications need none."""
    app = contents.passwords["app"] if auth else None
    # a user added by a newer Redkeep version gets its password at the next apply
    others = {role: contents.passwords.get(role, "") for role in ROLES[1:]}
    return Secrets(app, **others, previous=contents.previous)


def password_from_environment(name: str, where: str) -> str:
    if name not in os.environ:
        raise UsageError(
            f"the environment variable {name} is not set",
            where=f"{where}.env",
            next=f"set it: read -rs {name} && export {name}",
        )
    return check_secret(os.environ[name], where=f"{where}.env ({name})")


def _from_command(command: str, where: str) -> str:
    """Returns the command's output without the final line break. Never shows the output: it may be the password."""
    where = f"{where}.command"
    by_hand = "run the command by hand to see its output"
    try:
        result = subprocess.run(
            ["sh", "-c", command],
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            timeout=_COMMAND_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        message = f"the command gave no password within {_COMMAND_SECONDS} s"
        raise UsageError(message, where=where, next=by_hand) from None
    if result.returncode:
        raise UsageError(f"the command ended with status {result.returncode}", where=where, next=by_hand)
    try:
        password = result.stdout.decode()
    except UnicodeDecodeError:
        raise UsageError("the command's output is not UTF-8 text", where=where, next=by_hand) from None
    return check_secret(password.removesuffix("\n").removesuffix("\r"), where=where)
