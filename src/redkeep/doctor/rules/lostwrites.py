"""The rule on kept copies: a server replaced its data, and acknowledged writes may be missing."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.messages.lists import listed
from redkeep.model.copies.lossnotices import loss_notices
from redkeep.model.doctor.checkup import Checkup


@rule("writes-may-be-missing", "warning")
def writes_may_be_missing(checkup: Checkup) -> Iterator[FindingDraft]:
    for notice in loss_notices(
        checkup.possible_losses, stored_until=checkup.backup.writes if checkup.backup else None
    ):
        evidence = f"{notice.what}. {notice.files} {', '.join(notice.places)}".strip()
        subject = listed((copy.id for copy in notice.copies), 1)
        yield FindingDraft(subject, evidence, (notice.advice, notice.command))
