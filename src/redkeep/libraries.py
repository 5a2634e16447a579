"""Reports a missing Python library, with the command that adds it to this installation.

Redkeep is not on PyPI, so no command here asks an index for the name ``redkeep``.
"""

from __future__ import annotations

import json
import shlex
import sys
import tomllib
from importlib.util import find_spec
from pathlib import Path

from redkeep.errors import RedkeepError
from redkeep.messages import tr

#: Module -> the package that provides it. Other modules get no install command: their name may be a stranger's on PyPI.
_PACKAGES = {"rattler": "py-rattler", "yaml": "pyyaml", "yara": "yara-python"} | {
    name: name
    for name in (
        "apprise", "asyncssh", "bcrypt", "crossplane", "cryptography", "dateparser", "hiredis", "jinja2", "pydantic",
        "pymysql", "redis", "rich", "starlette", "typer", "uvicorn",
    )
}  # fmt: skip


def require(module: str, purpose: str) -> None:
    """Raises ``RedkeepError`` if the library is missing. ``purpose`` says what needs it: "sending mail"."""
    if find_spec(module) is None:
        raise _missing(_PACKAGES[module], purpose)


def explain_import_error(error: BaseException) -> RedkeepError | None:
    """Returns the error to show if ``error`` means that one of Redkeep's libraries is missing."""
    if isinstance(error, ModuleNotFoundError) and (
        package := _PACKAGES.get((error.name or "").split(".")[0])
    ):
        return _missing(package, tr("this command"))
    return None


def _missing(package: str, purpose: str) -> RedkeepError:
    return RedkeepError(
        tr(
            "{purpose} needs the Python library {package}, which is not installed",
            purpose=purpose,
            package=package,
        ),
        where=sys.prefix,
        next=install_command(package),
    )


def install_command(package: str) -> str:
    """Returns the command that adds a package, for the installer that made this environment."""
    environment = Path(sys.prefix)
    if (environment / "pipx_metadata.json").exists():
        return shlex.join(["pipx", "inject", environment.name, package])
    if words := _uv_tool_command(environment / "uv-receipt.toml", package):
        return shlex.join(words)
    if find_spec("pip") is None:  # uv's environments have no pip
        return shlex.join(["uv", "pip", "install", "--python", sys.executable, package])
    return shlex.join([sys.executable, "-m", "pip", "install", package])


def _uv_tool_command(receipt: Path, package: str) -> list[str]:
    """Repeats the ``uv tool install`` of this environment with one more package, so that upgrades keep the package.

    Returns nothing if uv tool did not install Redkeep, or if the folder or wheel that it installed from is gone.
    """
    from importlib.metadata import distribution

    try:
        tool, *others = tomllib.loads(receipt.read_text("utf-8"))["tool"]["requirements"]
        origin = json.loads(distribution("redkeep").read_text("direct_url.json") or "")
        if vcs := origin.get("vcs_info"):
            revision = vcs.get("requested_revision")
            source = f"git+{origin['url']}" + (f"@{revision}" if revision else "")
        else:
            source = tool.get("directory") or tool["path"]
            Path(source).stat()
        if extras := tool.get("extras"):
            source += f"[{','.join(extras)}]"
        if any(other.keys() - {"name", "specifier"} for other in others):
            return []
        packages = [*(other["name"] + other.get("specifier", "") for other in others), package]
    except OSError, ValueError, KeyError, ImportError:
        return []
    return ["uv", "tool", "install", *(word for name in packages for word in ("--with", name)), source]
