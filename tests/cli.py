"""Runs the command line in a separate process, and captures its output and exit status.

run = Redkeep(tmp_path)
run.write("mode: standalone\\nhosts: [local]\\n")
run("apply", "--yes").ok()
run("plan").error(2, "unknown key: shard", "did you mean shards?")
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from redkeep.messages.language import ENGLISH, chosen_language
from tests import kernel, preloaded, traces

COMMAND = (sys.executable, "-m", "redkeep")


@dataclass(frozen=True)
class CliResult:
    arguments: tuple[str, ...]
    status: int
    stdout: str
    stderr: str

    @property
    def json(self) -> Any:
        """The document that ``--json`` printed. Raises if there is any other output."""
        return json.loads(self.stdout)

    def ok(self) -> CliResult:
        assert self.status == 0, self.transcript
        return self

    def error(self, status: int, *words: str) -> tuple[str, str, str]:
        """Asserts the exit status, and that the error lines (what, where, next) contain ``words``. Returns the lines."""
        lines = self.error_lines()
        text = "\n".join(lines)
        assert self.status == status, self.transcript
        assert len(lines) == 3, self.transcript
        for word in words:
            assert word in text, f"{word!r} is not in:\n{self.transcript}"
        assert "Traceback" not in self.stderr, self.transcript
        return lines

    def error_lines(self) -> tuple[str, str, str]:
        """Returns (what, where, next) from the ``--json`` document, or else from the end of standard error."""
        if "--json" in self.arguments:
            error = self.json["error"]
            assert set(error) >= {"what", "where", "next"}, self.transcript
            return error["what"], error["where"], error["next"]
        assert self.stdout == "", self.transcript
        lines = self.stderr.rstrip("\n").splitlines()[-3:]
        assert len(lines) == 3, self.transcript
        return lines[0], lines[1], lines[2]

    @property
    def text(self) -> str:
        """Standard output as one line, because line breaks depend on the length of names."""
        return " ".join(self.stdout.split())

    @property
    def transcript(self) -> str:
        return f"redkeep {' '.join(self.arguments)}: {self.status}\n{self.stdout}\n{self.stderr}"


@dataclass
class Redkeep:
    """Runs ``redkeep`` in ``folder``, optionally in the network namespace ``network``."""

    folder: Path
    network: Path | None = None
    environment: Mapping[str, str] = field(default_factory=dict)
    timeout: float = 120.0

    def __post_init__(self) -> None:
        kernel.restore_at_exit()  # benchmarks, histories and sweeps run without pytest

    @property
    def file(self) -> Path:
        return self.folder / "redkeep.yaml"

    def write(self, text: str) -> None:
        self.file.write_text(text)

    def __call__(
        self, *arguments: str, env: Mapping[str, str] | None = None, timeout: float | None = None
    ) -> CliResult:
        if chosen_language(self.variables(env)) != ENGLISH:  # a process chooses its language while it imports
            command, seconds = self.argv(*arguments), timeout or self.timeout
            if self.network:
                command = ["nsenter", f"--net={self.network}", *command]
            traces.note_redkeep(arguments, self.folder, self.variables(env))
            done = traces.run(
                command,
                cwd=self.folder,
                env=self.variables(env),
                timeout=seconds,
                text=True,
                stdin=subprocess.DEVNULL,
                capture_output=True,
            )
            return CliResult(arguments, done.returncode, done.stdout, done.stderr)
        status_and_output = preloaded.run(
            arguments,
            cwd=self.folder,
            env=self.variables(env),
            timeout=timeout or self.timeout,
            network=self.network,
        )
        return CliResult(arguments, *status_and_output)

    def variables(self, more: Mapping[str, str] | None = None) -> dict[str, str]:
        return {**os.environ, "PYTHONWARNINGS": "ignore", **self.environment, **(more or {})}

    def argv(self, *arguments: str) -> Sequence[str]:
        return [*COMMAND, *arguments]


def delete_removed_data(name: str) -> None:
    """Deletes the data of removed nodes, which ``destroy`` keeps."""
    for folder in Path("/var/lib/redkeep").glob(f"{name}.removed-*"):
        shutil.rmtree(folder)
