"""The results of ``redkeep status`` and ``redkeep check``. The watch takes its judgement of health from them."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Mapping, Sequence
from dataclasses import field
from typing import Any

from redkeep.errors import RedkeepError
from redkeep.messages import joined, tr
from redkeep.messages.text import Suggestion
from redkeep.model.advice import Run
from redkeep.model.health import Advice
from redkeep.model.troubles import PROXY_FAILURES, PROXY_KINDS
from redkeep.model.values import Value
from redkeep.watch.deployments import WatchedDeployment, run_redkeep

#: A command that takes longer is ended. It has timeouts of its own, which are much shorter.
_TIMEOUT_S = 120.0
#: Seconds after a change of the deployment's state before a command starts: more changes often follow.
_SETTLE_S = 2.0
#: Minimum seconds between two runs of a command, even if a server fails again and again.
_MIN_PAUSE_S = 5.0


class Problem(Value):
    #: what it affects: writes, failover, backups, nodes, endpoint or deployment
    topic: str
    fact: str
    #: "no" if the topic is known to be bad, or "unknown"
    answer: str = "no"
    #: the command that ends the problem, or finds its cause
    command: str = field(default_factory=lambda: Run("status"))
    #: whether it follows from the nearest problem before it that is no effect
    is_effect: bool = False
    advice: tuple[Advice, ...] = ()
    #: the fact and the advice as ``redkeep status`` joins them; empty for a problem from elsewhere
    text: str = ""


class HealthReport(Value):
    """What ``redkeep status`` says. For a deployment that Redkeep did not create: the errors of ``redkeep check``."""

    #: ok, migrating, degraded, down, or "unknown" if the command failed
    state: str
    problems: Sequence[Problem] = ()
    #: topic -> yes, no or unknown; a topic that the deployment does not have is left out
    answers: Mapping[str, str] = field(default_factory=dict)
    #: the kept copies that mean that writes may be missing, oldest first, as ``KeptCopy.as_json`` describes them
    kept: Sequence[Mapping[str, Any]] = ()
    #: the nodes that do not answer
    silent_nodes: Sequence[str] = ()
    #: the one next step; if it is empty, the first problem says what a person must do
    next: str = ""
    #: whether applications can write through all proxies: yes, no or unknown; empty without an endpoint
    proxy_writes: str = ""
    #: as ``Deadline`` in planning/copies/awaiting.py describes them
    waits: Sequence[Mapping[str, Any]] = ()

    @property
    def good(self) -> bool:
        return self.state in ("ok", "migrating") and not self.problems

    @classmethod
    def of_status(cls, status: Mapping[str, Any]) -> HealthReport:
        health = status["health"]
        answers = {topic: health[topic] for topic in ("writes", "failover", "backups") if health[topic]}
        # A proxy that is outdated or was not checked affects no other topic yet, so the watch has one for it.
        of_proxies = [p for p in health["problems"] if p.get("kind") in PROXY_KINDS]
        own = [p for p in of_proxies if p["topic"] == "deployment"]
        if own:
            answers["endpoint"] = "no" if any(p["answer"] == "no" for p in own) else "unknown"
        elif status.get("proxies") and not of_proxies:
            answers["endpoint"] = "yes"
        found = {p["answer"] for p in of_proxies if p["kind"] in (*PROXY_FAILURES, "proxy-unchecked")}
        if any(not proxy.get("primary") for proxy in status.get("proxies", ())) and health["writes"] != "yes":
            found.add("unknown")  # without a primary, no write was tried
        proxy_writes = "no" if "no" in found else "unknown" if found else "yes"
        return cls(
            status["state"],
            [
                Problem(
                    "endpoint" if p in own else p["topic"],
                    p.get("fact", p["text"]),  # earlier releases have only the text
                    p["answer"],
                    Suggestion.received(p["command"], p.get("next_argv")),
                    bool(p["follows"]),
                    tuple(
                        Advice(
                            a["action"],
                            Suggestion.received(a["command"] or "", a.get("next_argv")),
                            a["cost"],
                        )
                        for a in p.get("advice", ())
                    ),
                    p["text"],
                )
                for p in health["problems"]
            ],
            answers,
            status["kept"],
            [node["name"] for node in status["nodes"] if node["role"] == "unreachable"],
            Suggestion.received(status.get("next") or "", status.get("next_argv")),
            proxy_writes if status.get("proxies") else "",
            status.get("waits", ()),
        )

    @classmethod
    def of_check(cls, check: Mapping[str, Any]) -> HealthReport:
        errors = [f for f in check["findings"] if f["severity"] == "error"]
        problems = [Problem("deployment", joined(": ", [f["subject"], f["evidence"]])) for f in errors]
        return cls("degraded" if errors else "ok", problems)

    @classmethod
    def unknown(cls, error: str, advice: str = "") -> HealthReport:
        """``advice`` is what the error says to do. Without it, the operator has to run the command and look."""
        problem = Problem("failover", joined("\n", filter(None, [error, advice])), "unknown")
        return cls("unknown", [problem], {"failover": "unknown"}, next="" if advice else Run("status"))

    def explains(self, *, outage: bool) -> bool:
        """Whether it has a cause for what the watch sees. During an ``outage``, a report of working writes is too old."""
        return bool(self.problems) and not (outage and self.answers.get("writes") == "yes")


class Checkup:
    """The latest result of one Redkeep command. Both ``result`` and ``error`` are empty while it is not known."""

    def __init__(self, command: str) -> None:
        self._command = command
        self.result: dict[str, Any] | None = None
        self.error = ""
        #: what the error says to do
        self.advice = ""
        #: the number of runs that have ended since the state of the deployment last changed
        self.runs = 0
        self._changes = 0
        self.running = False
        self._ended = 0.0
        self._not_before = time.monotonic() + _SETTLE_S

    def forget(self, *, settled: bool = False) -> None:
        """Drops the result, and that of a run that has begun, because the state of the deployment has changed."""
        self.result, self.error, self.runs = None, "", 0
        self._changes += 1
        self._not_before = 0.0 if settled else max(self._ended + _MIN_PAUSE_S, time.monotonic() + _SETTLE_S)

    def run_soon(self) -> None:
        self._ended = -math.inf

    def start_if_due(self, pause_s: float) -> bool:
        """Returns whether the caller has to call ``run`` now."""
        due_at = self._ended + pause_s if self.runs else self._not_before
        if self.running or time.monotonic() < due_at:
            return False
        self.running = True
        return True

    async def run(self, deployment: WatchedDeployment) -> bool:
        """Returns whether there is a new result or error."""
        changes, result, error, advice = self._changes, None, "", ""
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                result = await run_redkeep(
                    self._command, *deployment.arguments, environment=deployment.environment
                )
        except TimeoutError:
            error = tr(
                "redkeep {command} did not end within {timeout_s:.0f} s",
                command=self._command,
                timeout_s=_TIMEOUT_S,
            )
        except RedkeepError as failure:
            error = tr("redkeep {command} failed: {what}", command=self._command, what=failure.what)
            advice = failure.next
        finally:
            self.running, self._ended = False, time.monotonic()
        if changes != self._changes:
            return False
        self.result, self.error, self.advice, self.runs = result, error, advice, self.runs + 1
        return True
