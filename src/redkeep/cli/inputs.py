"""Shared steps of commands: load the deployment file, read a password, run a use case. Slow imports are deferred."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Coroutine
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from redkeep.errors import RedkeepError, UsageError

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec
    from redkeep.model.events import Approve, Emit
    from redkeep.model.targets import Access

T = TypeVar("T")

DEFAULT_FILE = Path("redkeep.yaml")
#: Exit statuses: the work was only partly done; a check found errors.
INCOMPLETE, ERRORS_FOUND = 1, 3
#: The line that ``apply`` removes from the file after taking over a deployment.
ADOPTED = re.compile(r"^adopted: *true\b.*\n?", re.MULTILINE)


def load_to_change(file: Path) -> tuple[Spec, str | None]:
    """Loads the file for ``plan`` and ``apply``. If it says ``adopted: true``, also returns the application password."""
    spec = load_spec(file)
    if not spec.adopted:
        return spec, None
    from redkeep.model.deploymentfile.load import load

    text = ADOPTED.sub("", file.read_text(encoding="utf-8-sig"))
    return load(text, str(file)), _adopted_password(spec, file)


def load_spec(file: Path) -> Spec:
    """Reads and validates the deployment file."""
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
        raise UsageError("not a text file in UTF-8", where=where, next="save it as UTF-8") from None
    except OSError as error:
        hint = "check the path and its permissions, or choose a different file with -f FILE"
        raise UsageError(f"cannot read {file}: {error.strerror}", where=str(file), next=hint) from None
    from redkeep.model.deploymentfile.load import load

    return load(text, str(file))


def run(
    use_case: Callable[[Approve, Emit], Coroutine[Any, Any, T]], *, yes: bool = False, ready: bool = False
) -> T:
    """Runs a use case. The terminal shows its progress and asks its questions.

    ``run(lambda approve, emit: apply(spec, approve=approve, emit=emit), yes=yes)``. Questions and progress go to
    standard error, with and without ``--json``.
    """
    import asyncio

    from redkeep.cli.terminal import Terminal, view

    async def main() -> T:
        display = view()
        try:
            return await use_case(Terminal(display, yes=yes, ready=ready).approve, display.emit)
        finally:
            display.stop()

    try:
        return asyncio.run(main())
    except BrokenPipeError as error:
        hint = "run the same command again to finish"
        raise RedkeepError(f"a connection broke: {error}", next=hint) from error


#: redis-cli also reads REDISCLI_AUTH.
_PASSWORD_VARIABLES = ("REDKEEP_PASSWORD", "REDISCLI_AUTH")


def read_password(file: Path | None) -> str:
    """Reads the password from ``file`` (-: standard input), or from the environment. Never from the command line."""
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
    """If the file says ``adopted: true`` (Redkeep does not manage the servers), adds a missing password to ``access``."""
    if access.password or not spec.adopted:
        return access
    return replace(access, password=_adopted_password(spec, file))


def _adopted_password(spec: Spec, file: Path) -> str:
    """Takes the password from the environment, else from ``.redkeep``, else from a prompt."""
    from redkeep.usecases.url import stored_password

    password = read_password(None) or stored_password(spec, file)
    if password or not sys.stdin.isatty():
        return password
    import getpass

    return getpass.getpass("Password (press Enter for none): ", sys.stderr)
