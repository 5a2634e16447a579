"""The box at the top of the status page: what the watch has seen, the cause, and the next step."""

from __future__ import annotations

from typing import Any

from redkeep.watch.alerts.incidents import Incident
from redkeep.watch.alerts.texts import Texts
from redkeep.watch.health.nextstep import NextStep, next_step


def trouble_box(
    texts: Texts, incident: Incident | None, interrupted: Incident | None, running: str, step: NextStep | None
) -> dict[str, Any]:
    """Returns what ``web/page.js`` shows. ``step`` is ``None`` until ``redkeep status`` has found a cause."""
    outages = incident.down if incident else []
    if running and not (incident and incident.announced and outages):
        seen = texts.tr("{command} is running. Short interruptions are expected.", command=running)
        return {"seen": seen, "outlook": ""} | NextStep().as_json()
    seen = outlook = ""
    if incident and outages:
        seen, outlook = texts.sentence(texts.cause(outages, incident.unreachable)), texts.outlook(incident)
    elif interrupted:
        seen = texts.sentence(texts.summary(interrupted))
    return {"seen": seen, "outlook": outlook} | (step or next_step(texts, None)).as_json()


def box_text(box: dict[str, Any]) -> str:
    return "\n".join(
        filter(None, [box["seen"], box["outlook"], box["cause"], box["lead"] + box["command"], box["note"]])
    )
