"""Runs the fix of a finding in a shell, as if a user had pasted it.

finding = doctor(server).only("keepalive-off")
run_fix(finding)                                # fails if a server refuses a command
run_fix(finding, auth=STRONG, PASSWORD=STRONG)  # the user's password, and the value of a placeholder
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from redkeep.model.finding import Finding
from tests.live.doctor.diagnosis import doctor
from tests.live.servers import Server

_COMMAND_IN_SENTENCE = re.compile(r"redis-cli .+?(?=; | \(|, |: | and |$)")
#: Needed because redis-cli exits with status 0 even after an error.
_ERROR_REPLY = re.compile(
    r"^(?:\(error\) )?(?:[A-Z]*ERR|NO[A-Z]+|WRONG[A-Z]+|[A-Z]+DOWN|READONLY|MISCONF|LOADING) .*"
)


def commands(finding: Finding, **placeholders: str) -> list[str]:
    """Returns the finding's command lines or, if it has none, the ``redis-cli`` commands in its text."""
    lines = list(finding.commands) or _COMMAND_IN_SENTENCE.findall(finding.fix)
    for placeholder, value in placeholders.items():
        lines = [re.sub(rf"\b{placeholder}\b", lambda _, m=value: m, line) for line in lines]
    return lines


def with_yes(finding: Finding) -> Finding:
    """Returns a copy whose fix answers yes to the prompts of ``redis-cli --cluster fix`` and ``create``."""
    return replace(
        finding, fix=re.sub(r"redis-cli (--tls )?--cluster (fix|create)", r"echo yes | \g<0>", finding.fix)
    )


def run_fix(finding: Finding, *, auth: str = "", refused: bool = False, **placeholders: str) -> str:
    """Runs the finding's commands in one shell and returns their output. ``refused`` allows error replies."""
    lines = commands(finding, **placeholders)
    assert lines, f"the fix has no commands: {finding.fix}"
    return run_lines(lines, auth=auth, refused=refused)


def run_lines(lines: Sequence[str], *, auth: str = "", refused: bool = False) -> str:
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"  # finds the ``redkeep`` under test
    environment = {**os.environ, "PATH": path, **({"REDISCLI_AUTH": auth} if auth else {})}
    process = subprocess.run(
        ["sh"],
        input="\n".join(lines),
        env=environment,
        check=False,
        capture_output=True,
        text=True,
        timeout=300,
    )
    output = f"{process.stdout}{process.stderr}"
    errors = [line for line in output.splitlines() if _ERROR_REPLY.match(line)]
    assert process.returncode == 0, f"{lines}\n{output}"
    assert refused or not errors, f"{lines}\n{output}"
    return output


def cure(rule: str, *targets: Server | str, password: str = "") -> Finding:
    """Checks the targets, asserts that the first finding is of this rule, and runs its fix."""
    diagnosis = doctor(*targets, **({"password": password} if password else {}))
    assert diagnosis.findings[0].rule == rule, diagnosis.summary
    run_fix(with_yes(diagnosis.findings[0]), auth=password)
    return diagnosis.findings[0]
