"""How a step ends, if not normally."""

from __future__ import annotations

#: What must always hold. README.md explains each.
RULES = {
    "two-primaries": "two servers accept writes for one shard",
    "lost-write": "an acknowledged write is missing, and the manual names no such loss",
    "lost-confirmed": "one failure lost a write that WAIT had confirmed for all replicas",
    "false-age": "an age is younger than the truth",
    "silent-loss": "an acknowledged write is missing, and Redkeep did not say so",
    "wrong-value": "a deleted key is back, or a value is not the result of its changes",
    "false-ok": "status says ok, but that is not true",
    "bad-backup": "a backup does not restore to what was acknowledged",
    "dead-end": "the printed advice does not end in ok",
    "other-advice": "status, check and the page do not give the same first advice",
    "false-alarm": "a finding names something that did not happen",
    "false-success": "exit status 0, but it was not done",
    "needless-failure": "a command fails although nothing is wrong",
    "refusal-changed": "a refused command changed the servers",
    "bad-output": "a traceback, a secret, an unknown exit status, a long silence, or no end",
    "stopped-reader": "a planned change stops a reader",
    "false-alert": "the last alert is not true",
}


class Violation(Exception):
    def __init__(self, rule: str, detail: str) -> None:
        super().__init__(f"{RULES[rule]}: {detail}")
        self.rule = rule


class NotNow(Exception):
    """The step makes no sense in the present state, or this commit lacks it. It is left out, and not counted."""


def require(condition: object) -> None:
    if not condition:
        raise NotNow
