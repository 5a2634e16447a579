"""The rule on container networks that cannot connect."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.model.doctor.checkup import Checkup


@rule("containers-blocked", "warning")
def containers_blocked(checkup: Checkup) -> Iterator[FindingDraft]:
    for blocked in checkup.blocked_networks:
        yield FindingDraft(blocked.host, blocked.fact, (blocked.cure, blocked.command))
