"""Reads the deployment file and passwords for the commands.

A deployment file with ``adopted: true`` describes servers that Redkeep does not manage. ``apply`` takes them over.
Slow modules are imported inside the functions, so that ``--help`` stays fast.
"""

from __future__ import annotations

import errno
import glob
import json
import os
import re
import shlex
import sys
import zlib
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from redkeep.cli.output import err
from redkeep.errors import SpecError, UsageError
from redkeep.messages import tr
from redkeep.messages.translation import translated
from redkeep.model.advice import Run
from redkeep.smallfiles import read_small

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec
    from redkeep.model.typed.targets import Access

DEFAULT_FILE = Path("redkeep.yaml")
#: If the user gives a URL instead of a deployment file, these environment variables provide the ``alerts:`` section.
ALERTS_VARIABLE, _HEARTBEAT_VARIABLE = "REDKEEP_ALERTS", "REDKEEP_HEARTBEAT"
#: Environment variables with the password, in the order in which they are tried. redis-cli also reads the second one.
PASSWORD_VARIABLES = ("REDKEEP_PASSWORD", "REDISCLI_AUTH")


def load_for_apply(file: Path) -> tuple[Spec, str | None]:
    """Loads the deployment file for ``plan`` and ``apply``, as if it had no line ``adopted: true``.

    If the file has that line, the second result is the password of the servers to take over. Otherwise it is ``None``.
    """
    spec = load_spec(file)
    if not spec.adopted:
        return spec, None
    from redkeep.model.deploymentfile.adoptedkey import without_adopted
    from redkeep.model.deploymentfile.load import load

    try:
        managed = load(without_adopted(_read(file), str(file)), str(file))
    except SpecError as error:
        from redkeep.model.migrate.advice import migrate_instead, source_url

        advice = migrate_instead(source_url(spec), spec.mode)
        error.next += tr(
            ". If the file describes the servers correctly, they cannot be taken over: {advice}",
            advice=advice,
        )
        raise
    return managed, _adopted_password(spec, file)


def default_file() -> Path:
    """Returns redkeep.yaml, or redkeep.yml if only that exists."""
    other = DEFAULT_FILE.with_suffix(".yml")
    return other if os.path.exists(other) and not os.path.lexists(DEFAULT_FILE) else DEFAULT_FILE  # noqa: PTH110  never raises


def load_spec(file: Path) -> Spec:
    text = _read(file)
    from redkeep.model.deploymentfile.load import load

    return load(text, str(file))


def with_adopted_key(file: Path, adopted: bool) -> bytes:
    """Returns the file's content with or without ``adopted: true``, in the file's encoding and with its line ends."""
    from redkeep.model.deploymentfile.adoptedkey import with_adopted, without_adopted
    from redkeep.model.typed.text import encode_like

    text = (with_adopted if adopted else without_adopted)(_read(file), str(file))
    return encode_like(read_small(file), text)


def _read(file: Path) -> str:
    from redkeep.model.typed.text import NotText, decode

    try:
        return decode(read_small(file))
    except FileNotFoundError:
        hint = tr("create the file with {init}, or choose a different one with -f FILE", init=Run("init"))
        try:
            where = str(file.parent.resolve())
        except FileNotFoundError:
            where = tr("the current folder, which was deleted")
        # Notepad appends .txt, and hides it.
        if similar := next(file.parent.glob(f"{glob.escape(file.stem)}.[yY]*[lL]*"), None):
            hint = tr(
                "rename {similar} to {file}, or add: -f {path}",
                similar=similar.name,
                file=file.name,
                path=shlex.quote(str(similar)),
            )
        raise UsageError(tr("no {file} here", file=file.name), where=where, next=hint) from None
    except NotText as error:
        where = f"{file}:{error.line}"
        raise UsageError(
            tr("not a text file in a known encoding"), where=where, next=tr("save it as UTF-8")
        ) from None
    except OSError as error:
        if error.errno == errno.EFBIG:
            from redkeep.model.deploymentfile.yamltext import too_long

            raise too_long(str(file)) from None
        hint = tr("check the path and its permissions, or choose a different file with -f FILE")
        raise UsageError(
            tr("cannot read {file}: {reason}", file=file, reason=error.strerror), where=str(file), next=hint
        ) from None


def load_target_or_file(target: str, file: Path) -> Spec:
    """Returns a minimal ``Spec`` for the URL or address ``target``. If ``target`` is empty, loads the deployment file."""
    if not target:
        return load_spec(file)
    from redkeep.model.deploymentfile.load import load
    from redkeep.model.typed.targets import parse_target

    parsed = parse_target(target)
    alerts: dict[str, object] = {}
    if os.environ.get(ALERTS_VARIABLE):
        alerts["to"] = [{"env": ALERTS_VARIABLE}]
    if os.environ.get(_HEARTBEAT_VARIABLE):
        alerts["heartbeat"] = {"env": _HEARTBEAT_VARIABLE}
    # A deployment name is a letter, then letters, digits and hyphens, at most 31 characters.
    label = parsed.name or str(parsed.address)
    if parsed.container:  # the digest keeps long names apart
        host, container = parsed.container.host.rpartition("@")[2], parsed.container.name
        label = f"{container[:16]}-{zlib.crc32(f'{host}/{container}'.encode()):08x}"
    slug = re.sub(r"[^a-z0-9]+", "-", label.lower()).strip("-")
    name = slug if slug[:1].isalpha() else f"redis-{slug}"
    document = {"name": name[:31].rstrip("-"), "mode": "standalone", "hosts": ["local"], "adopted": True}
    if alerts:
        document["alerts"] = alerts
    return load(json.dumps(document), target)


def read_password(file: Path | None) -> str:
    """Reads the password from ``file``, or from the environment if there is no file. The file "-" is standard input.

    No option takes the password itself, because other users can see a command line.
    """
    if file is None:
        # A variable from a file with Windows line ends has a carriage return at its end.
        values = (os.environ.get(name, "").removesuffix("\r") for name in PASSWORD_VARIABLES)
        return next(filter(None, values), "")
    if str(file) == "-" and sys.stdin.isatty():
        return ask_secret(tr("Password: "))
    from redkeep.model.typed.text import NotText, decode

    try:
        return decode(_first_line_of_stdin() if str(file) == "-" else read_small(file)).partition("\n")[0]
    except (OSError, NotText) as error:
        hint = tr("save the file as UTF-8") if isinstance(error, NotText) else tr("check the path")
        raise UsageError(
            tr("cannot read the password: {error}", error=error), where=str(file), next=hint
        ) from None


def _first_line_of_stdin() -> bytes:
    line = sys.stdin.buffer.readline()
    # In UTF-16, the byte of a line feed is only half of a character.
    return line + sys.stdin.buffer.read() if line.startswith((b"\xff\xfe", b"\xfe\xff")) else line


def with_adopted_password(access: Access, spec: Spec, file: Path) -> Access:
    """Adds the servers' password to ``access``, if it has none and the deployment file says ``adopted: true``."""
    if not spec.adopted:
        return access
    if spec.application.enabled or access.user:
        return replace(access, password=access.password or _adopted_password(spec, file))
    from redkeep.model.migrate.oldlogin import USER_VARIABLE, old_user
    from redkeep.usecases.url import ACL_USERS, stored_password

    # The user default is off: in a released deployment, or on servers that were set up by hand.
    if not access.password and (password := stored_password(spec, file, "admin")):
        return replace(access, user=ACL_USERS["admin"], password=password)
    password = access.password or _adopted_password(spec, file)
    return replace(
        access, user=old_user(spec, password, os.environ.get(USER_VARIABLE, "")), password=password
    )


def _adopted_password(spec: Spec, file: Path) -> str:
    """Takes the password from the environment, else from the local state, else from a prompt."""
    from redkeep.usecases.url import stored_password

    password = read_password(None) or stored_password(spec, file)
    if password or not sys.stdin.isatty():
        return password
    return ask_secret(tr("Password (press Enter for none): "))


def ask_secret(prompt: str) -> str:
    import getpass

    while True:
        try:
            return getpass.getpass(translated(prompt), sys.stderr)
        except UnicodeDecodeError:  # Backspace has deleted a part of a character
            err(tr("\nThe input has a damaged character. Please type it again."))
