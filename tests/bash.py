"""Calls the functions of a host script, without running the script's main part."""

from __future__ import annotations

import shlex
from pathlib import Path

from redkeep.hostscripts import script
from tests import traces


def call(program, code, *arguments, folder: Path, **variables):
    """Runs ``code`` in ``folder`` after loading ``program``. Returns its exit status and output.

    The variable REDKEEP_TEST_NOW sets the scripts' clock (``hostscripts/lib/clock.sh``).
    """
    file = folder.parent / f"{folder.name}.sh"
    file.write_text(script(program))
    settings = "".join(f"{name}={shlex.quote(str(value))}\n" for name, value in variables.items())
    text = f'. {shlex.quote(str(file))} ""\n{settings}{code}'
    result = traces.run(
        ["bash", "-c", text, "test", *arguments], cwd=folder, capture_output=True, text=True, timeout=120
    )
    assert "unbound variable" not in result.stderr
    assert "command not found" not in result.stderr
    return result.returncode, result.stdout


def info(**fields):
    """Returns a reply to INFO, as the scripts see it: without carriage returns."""
    return "# Replication\n" + "".join(f"{name}:{value}\n" for name, value in fields.items())
