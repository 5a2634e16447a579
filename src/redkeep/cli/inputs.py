"""Reads the deployment file and passwords for the commands.

A deployment file with ``adopted: true`` describes servers that Redkeep does not manage. ``apply`` takes them over.
Slow modules are imported inside the functions, so that ``--help`` stays fast.
"""

from __future__ import annotations

import json
import os
import re
import sys
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from redkeep.errors import UsageError

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec
    from redkeep.model.targets import Access

DEFAULT_FILE = Path("redkeep.yaml")
#: The line that ``apply`` removes from the deployment file after it has taken over the servers.
ADOPTED_LINE = re.compile(r"^adopted: *true\b.*\n?", re.MULTILINE)
#: If the user gives a URL instead of a deployment file, these environment variables provide the ``alerts:`` section.
ALERTS_VARIABLE, _HEARTBEAT_VARIABLE = "REDKEEP_ALERTS", "REDKEEP_HEARTBEAT"
#: Environment variables with the password, in the order in which they are tried. redis-cli also reads the second one.
_PASSWORD_VARIABLES = ("REDKEEP_PASSWORD", "REDISCLI_AUTH")


def load_for_apply(file: Path) -> tuple[Spec, str | None]:
    """Loads the deployment file for ``plan`` and ``apply``, as if it had no line ``adopted: true``.

    If the file has that line, the second result is the password of the servers to take over. Otherwise it is ``None``.
    """
    spec = load_spec(file)
    if not spec.adopted:
        return spec, None
    from redkeep.model.deploymentfile.load import load

    text = ADOPTED_LINE.sub("", file.read_text(encoding="utf-8-sig"))
    return load(text, str(file)), _adopted_password(spec, file)


def load_spec(file: Path) -> Spec:
    try:
        text = file.read_text(encoding="utf-8-sig")
    except FileNotFoundError:
        hint = "create the file with redkeep init, or choose a different one with -f FILE"
        try:
            where = str(file.parent.resolve())
        except FileNotFoundError:
            where = "the current folder, which was deleted"
        raise UsageError(f"no {file.name} here", where=where, next=hint) from None
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        where = f"{file}:{line}"
        raise UsageError("not a UTF-8 text file", where=where, next="save it as UTF-8") from None
    except OSError as error:
        hint = "check the path and its permissions, or choose a different file with -f FILE"
        raise UsageError(f"cannot read {file}: {error.strerror}", where=str(file), next=hint) from None
    from redkeep.model.deploymentfile.load import load

    return load(text, str(file))


def load_target_or_file(target: str, file: Path) -> Spec:
    """Returns a minimal ``Spec`` for the URL or address ``target``. If ``target`` is empty, loads the deployment file."""
    if not target:
        return load_spec(file)
    from redkeep.model.deploymentfile.load import load
    from redkeep.model.targets import parse_target

    parsed = parse_target(target)
    alerts: dict[str, object] = {}
    if os.environ.get(ALERTS_VARIABLE):
        alerts["to"] = [{"env": ALERTS_VARIABLE}]
    if os.environ.get(_HEARTBEAT_VARIABLE):
        alerts["heartbeat"] = {"env": _HEARTBEAT_VARIABLE}
    # A deployment name is a letter, then letters, digits and hyphens, at most 31 characters.
    slug = re.sub(r"[^a-z0-9]+", "-", (parsed.name or str(parsed.address)).lower()).strip("-")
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
        return next((value for name in _PASSWORD_VARIABLES if (value := os.environ.get(name))), "")
    if str(file) == "-":
        if sys.stdin.isatty():
            import getpass

            return getpass.getpass("Password: ", sys.stderr)
        return sys.stdin.readline().rstrip("\r\n")
    try:
        lines = file.read_text(encoding="utf-8").splitlines()
    except (OSError, UnicodeDecodeError) as error:
        what = f"cannot read the password: {error}"
        raise UsageError(what, where=str(file), next="check the path") from None
    return lines[0] if lines else ""


def with_adopted_password(access: Access, spec: Spec, file: Path) -> Access:
    """Adds the servers' password to ``access``, if it has none and the deployment file says ``adopted: true``."""
    if access.password or not spec.adopted:
        return access
    return replace(access, password=_adopted_password(spec, file))


def _adopted_password(spec: Spec, file: Path) -> str:
    """Takes the password from the environment, else from the local state, else from a prompt."""
    from redkeep.usecases.url import stored_password

    password = read_password(None) or stored_password(spec, file)
    if password or not sys.stdin.isatty():
        return password
    import getpass

    return getpass.getpass("Password (press Enter for none): ", sys.stderr)
