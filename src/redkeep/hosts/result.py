"""The exit status and the output of a command on a host."""

from __future__ import annotations

from redkeep.model.values import Value


class Result(Value):
    status: int
    output: bytes = b""
    errors: bytes = b""
    timed_out: bool = False

    @property
    def ok(self) -> bool:
        return self.status == 0

    @property
    def stdout(self) -> str:
        return self.output.decode(errors="replace")

    @property
    def stderr(self) -> str:
        return self.errors.decode(errors="replace")
