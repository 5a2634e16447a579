"""docs/scripting.md has every exit status and environment variable of the code, and no others."""

from __future__ import annotations

import ast
import re
from pathlib import Path

from redkeep import errors
from redkeep.cli import main, running

ROOT = Path(__file__).parents[3]
PACKAGE = ROOT / "src/redkeep"
PAGE = (ROOT / "docs/scripting.md").read_text("utf-8")

#: Set by Redkeep or systemd, for a process of Redkeep.
INTERNAL = {"REDKEEP_HELPER", "NOTIFY_SOCKET", "PYTHONPATH"}
#: Read by Python, asyncssh and Rich.
OF_LIBRARIES = {"HOME", "SSH_AUTH_SOCK", "NO_COLOR"}


def first_cells(heading: str) -> list[str]:
    """Returns the first cell of each row of the table whose first column has this heading."""
    (table,) = re.findall(rf"^\| {heading} \|.*\n\|[-|]+\n((?:\|.*\n)+)", PAGE, re.MULTILINE)
    return [row.split("|")[1].strip() for row in table.splitlines()]


def variables_of(source: str) -> set[str]:
    """Finds the names that are looked up in os.environ, and the constants NAME_VARIABLE and NAME_VARIABLES."""
    names = set(re.findall(r"""(?:environ\.get\(|getenv\(|environ\[|envvar=)"(\w+)"(?!\] = )""", source))
    names |= set(re.findall(r'"(\w+)" (?:not )?in os\.environ', source))
    names |= set(re.findall(r'"(REDKEEP_[A-Z_]+)"', source))
    for node in ast.parse(source).body:
        if isinstance(node, ast.Assign) and re.search(r"_VARIABLES?\b", ast.unparse(node.targets[0])):
            names |= set(re.findall(r"'([A-Z][A-Z_]+)'", ast.unparse(node.value)))
    return names


def test_environment_variables() -> None:
    # clients/ has settings and programs for applications, which read variables of their own.
    files = [file for file in PACKAGE.rglob("*.py") if not file.is_relative_to(PACKAGE / "clients")]
    in_code = set().union(*(variables_of(file.read_text("utf-8")) for file in files))
    documented = set(re.findall(r"`(\w+)`", " ".join(first_cells("variable"))))
    assert documented == in_code - INTERNAL | OF_LIBRARIES


def test_exit_statuses() -> None:
    classes = [c for c in vars(errors).values() if isinstance(c, type) and issubclass(c, errors.RedkeepError)]
    constants = [
        value
        for module in (main, running)
        for name, value in vars(module).items()
        if name.isupper() and not name.startswith("_") and type(value) is int
    ]
    assert set(map(int, first_cells("status"))) == {0, *constants, *(c.exit_status for c in classes)}


def test_commands_that_report_errors_with_their_status() -> None:
    commands = PACKAGE / "cli/commands"
    in_code = {
        file.relative_to(commands).parts[0].removesuffix(".py")
        for file in commands.rglob("*.py")
        if "ERRORS_FOUND" in file.read_text("utf-8")
    }
    assert {cell.strip("`").split()[0] for cell in first_cells("command")} == in_code
