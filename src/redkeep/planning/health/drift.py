"""Words for the steps that ``apply`` would run although the deployment file was not edited."""

from __future__ import annotations

from collections.abc import Sequence

from redkeep.messages import joined, tr, trn
from redkeep.model.plan import Step

#: These repair what nodes have stored by themselves, or could not store on a full disk. The file has none of it.
_REPAIRS = ("save-role", "reset-sentinel", "restore-sentinel")


def counted(steps: Sequence[Step]) -> str:
    return trn("{count} step", "{count} steps", len(steps))


def drift_fact(steps: Sequence[Step]) -> str:
    """Has the reason of one step, because the reader has changed nothing that would explain it."""
    if differences := [step for step in steps if step.action not in _REPAIRS]:
        lead = tr("the deployment differs from its file ({pending})", pending=counted(steps))
    else:
        lead = tr("a repair is needed ({pending})", pending=counted(steps))
    reasons = [joined(": ", filter(None, [s.node or s.host, s.why])) for s in differences or steps if s.why]
    return joined("; ", [lead, *reasons[:1]])
