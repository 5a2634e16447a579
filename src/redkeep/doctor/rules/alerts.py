"""The rule on hosts that cannot send alerts."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup


@rule("alerts-failing", "warning")
def alerts_failing(checkup: Checkup) -> Iterator[FindingDraft]:
    for host in checkup.cannot_send:
        fix = tr("this tests the recipients again, and shows why that fails:"), Run("apply")
        yield FindingDraft(host, tr("the host {host} cannot send alerts", host=host), fix)
