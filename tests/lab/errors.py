"""The lab's exceptions, and a helper that raises one when a command fails."""

from __future__ import annotations

import subprocess
from collections.abc import Mapping, Sequence


class LabError(Exception):
    """The lab itself failed (not the product under test)."""


class LabUnavailable(LabError):
    """This machine cannot run a lab: not root, or a tool is missing. Tests skip with this reason."""


def output_of(
    argv: Sequence[str],
    *,
    stdin: str | None = None,
    timeout: float = 120,
    env: Mapping[str, str] | None = None,
) -> str:
    """Runs a command and returns its standard output. Raises LabError with the output if it fails."""
    try:
        result = subprocess.run(
            argv, input=stdin, capture_output=True, text=True, timeout=timeout, env=env, check=False
        )
    except subprocess.TimeoutExpired as error:
        raise LabError(f"timed out after {timeout:g} s: {' '.join(argv)}") from error
    if result.returncode != 0:
        output = (result.stderr or result.stdout).strip()[-2000:]
        raise LabError(f"exit status {result.returncode}: {' '.join(argv)}\n{output}")
    return result.stdout
