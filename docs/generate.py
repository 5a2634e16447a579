"""Writes docs/commands.md and docs/findings.md; with ``--picture``, also docs/demo.svg from a run of the demo."""

from __future__ import annotations

import io
import re
import subprocess
import sys
from importlib import import_module
from pathlib import Path

from typer.testing import CliRunner

from redkeep.cli.commandline import NAMES, app
from redkeep.doctor.explain import page
from redkeep.doctor.rules.registry import RULES

DOCS = Path(__file__).parent


def commands() -> str:
    """The reference page of all commands, as Markdown."""
    found = ["# Commands", "", "Written by `make docs` from the help of each command.", ""]
    found += ["```text", _help(), "```", ""]
    for name in NAMES:
        group = getattr(import_module(f"redkeep.cli.commands.{name}"), name)
        for words in [name, *(f"{name} {info.name}" for info in getattr(group, "registered_commands", []))]:
            found += [f"## redkeep {words}", "", "```text", _help(*words.split()), "```", ""]
    return "\n".join(found)


def findings() -> str:
    """The reference page of all rules of ``redkeep check``, as Markdown."""
    lines = ["# Findings", "", "Written by `make docs` from the rules of `redkeep check`.", ""]
    lines += ["| finding | usual severity | meaning |", "|---|---|---|"]
    for name, rule in sorted(RULES.items()):
        lines.append(
            f"| [{name}](../src/redkeep/pages/en/{name}.md) | {rule.severity} | {page(name).summary} |"
        )
    return "\n".join(lines) + "\n"


def _help(*words: str) -> str:
    result = CliRunner().invoke(app, [*words, "--help"], prog_name="redkeep", terminal_width=100)
    assert result.exit_code == 0, result.output
    return result.output.rstrip()


def picture(text: str) -> str:
    """A terminal window with this text, as SVG that loads nothing from elsewhere."""
    from rich.console import Console
    from rich.text import Text

    console = Console(record=True, width=96, file=io.StringIO())
    console.print(Text(text.rstrip()))
    svg = console.export_svg(title="redkeep demo")
    return re.sub(r"@font-face \{.*?\}", "", svg, flags=re.DOTALL)


if __name__ == "__main__":
    (DOCS / "commands.md").write_text(commands(), encoding="utf-8")
    (DOCS / "findings.md").write_text(findings(), encoding="utf-8")
    if "--picture" in sys.argv:
        demo = [sys.executable, "-m", "redkeep", "demo", "--once"]
        output = subprocess.run(demo, check=True, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        (DOCS / "demo.svg").write_text(picture(f"$ redkeep demo --once\n{output.stdout}"), encoding="utf-8")
