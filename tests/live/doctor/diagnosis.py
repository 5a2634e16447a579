"""Runs the checks of ``redkeep check`` on real servers, and gives access to the findings by rule.

finding = doctor(server).only("keepalive-off")
assert "tcp-keepalive 0" in finding.evidence
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any
from unittest.mock import patch

import redis

from redkeep.doctor.check import parse_targets, source_of_targets
from redkeep.doctor.rules import CheckResult
from redkeep.model.finding import Finding
from redkeep.model.typed.targets import Access
from redkeep.observe.usage.readings import Meter
from tests.live.doctor.advice import assert_sound_advice
from tests.live.servers import Server


@dataclass(frozen=True)
class Diagnosis:
    checked: CheckResult

    @property
    def findings(self) -> tuple[Finding, ...]:
        return self.checked.report.findings

    def of(self, rule: str) -> list[Finding]:
        return [f for f in self.findings if f.rule == rule]

    def only(self, rule: str) -> Finding:
        """Returns the only finding of the rule, and asserts that none of its texts is empty."""
        findings = self.of(rule)
        assert len(findings) == 1, self.summary
        finding = findings[0]
        assert all((finding.subject, finding.evidence, finding.why, finding.fix)), finding
        assert not re.search(r"(?m)^(?!  ).*redis-cli -", finding.fix), (
            "a command must be on a line of its own"
        )
        return finding

    @property
    def summary(self) -> str:
        return "\n".join(f"{f.severity} {f.rule} {f.subject}: {f.evidence}" for f in self.findings)


def doctor(*targets: Server | str, **access: Any) -> Diagnosis:
    """Checks the targets. ``access`` holds login options: ``password="..."``, ``trust_discovered=True``."""
    texts = [t if isinstance(t, str) else f"127.0.0.1:{t.port}" for t in targets]

    async def examine() -> Diagnosis:
        async with source_of_targets(parse_targets(texts), Access(**access)) as source:
            checked, checkup, _ = await source.check()
        assert_sound_advice(checkup, checked.report.findings)
        return Diagnosis(checked)

    return asyncio.run(examine())


@contextmanager
def meanwhile(*actions: Callable[[], object], times: int = 1) -> Iterator[None]:
    """Runs the actions now, and again between the two readings of each check in the block. Ignores error replies.

    On a busy machine, a thread that repeats them might miss those two seconds.
    """
    probe = Meter.probe

    def act() -> None:
        for action in actions * times:
            with suppress(redis.ResponseError):
                action()

    async def probe_and_act(meter: Meter, seconds: float, pause: float) -> None:
        await probe(meter, seconds, pause)
        act()

    act()
    with patch.object(Meter, "probe", probe_and_act):
        yield
