"""What a message says after writes work again: which writes may be missing, and what is left to do."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from typing import Any

from redkeep.messages import joined
from redkeep.model.advice import Run
from redkeep.sending.phrases import clock_time
from redkeep.watch.alerts.incidents import Incident
from redkeep.watch.alerts.texts import Texts
from redkeep.watch.health.checkups import HealthReport
from redkeep.watch.health.nextstep import next_step, remaining
from redkeep.watch.probes.probe import Probe

#: ``KeptCopy.as_json``
Copy = Mapping[str, Any]
#: Maximum number of kept copies that a message describes. WeCom takes only 2,048 bytes.
_MAX_COPIES = 3
#: Records have whole seconds, and come from other machines' clocks.
_CLOCK_ERROR_S = 5


def aftermath(
    texts: Texts, incident: Incident, probes: Collection[Probe], health: HealthReport | None
) -> tuple[str, Sequence[Copy]]:
    """Returns the lines, and the kept copies that they describe. Says "Nothing to do" only if that is known."""
    copies = health.kept if health else ()
    lines = _unrecorded_losses(texts, incident, probes, health)
    if copies:
        lines.append(kept_lines(texts, copies))
    if not incident.ended:  # the message itself is about the missing replica
        lines.insert(0, next_step(texts, health).text)
    else:
        if missing := sum(probe.missing_replicas or 0 for probe in probes):
            lines.append(texts.tr("Replicas still missing: {count}.", count=missing))
        if not (health and health.good):
            lines.append(remaining(texts, health))
        elif missing:
            lines.append(next_step(texts, None).text)
    return joined("\n", lines) or texts.tr("Nothing to do."), copies[-_MAX_COPIES:]


def kept_message(texts: Texts, copies: Sequence[Copy]) -> tuple[str, str]:
    """Returns the title and the text of the message about kept copies that have just appeared."""
    return texts.tr("some writes may be missing"), kept_lines(texts, copies)


def kept_fact(texts: Texts, copy: Copy) -> str:
    times, node = [at for key in ("from", "until") if (at := time_in(copy, key))], copy["node"]
    shown = [f"{datetime.fromtimestamp(at):%m-%d %H:%M:%S}" for at in sorted(times)]
    if len(times) == 2:
        return texts.tr(
            "{node}: writes between {start} and {end} may be missing.",
            node=node,
            start=shown[0],
            end=shown[1],
        )
    if copy.get("reason") == "replica":  # see ``_what`` in model/copies/lossnotices.py
        return texts.tr(
            "{node}: it is not known whether this replica had more writes than its primary before a full sync.",
            node=node,
        )
    if copy["until"]:
        return texts.tr("{node}: writes before {end} may be missing.", node=node, end=shown[0])
    return texts.tr("{node}: writes of an unknown time may be missing.", node=node)


def kept_advice(texts: Texts, copy: Copy) -> str:
    if copy.get("waiting"):
        return texts.tr("The host could not write the record. See: {kept_list}", kept_list=Run("kept list"))
    if copy["files"]:
        return texts.tr(
            "The old files are kept. To see the keys that differ: {kept_show}",
            kept_show=Run("kept show", copy["id"]),
        )
    return texts.tr("No old files were found. To see the record: {kept_list}", kept_list=Run("kept list"))


def kept_lines(texts: Texts, copies: Sequence[Copy]) -> str:
    """Says which writes may be missing, and gives the command that shows them."""
    lines = [
        line for copy in copies[-_MAX_COPIES:] for line in (kept_fact(texts, copy), kept_advice(texts, copy))
    ]
    if len(copies) > _MAX_COPIES:
        lines.append(
            texts.tr(
                "{count} older records: {kept_list}",
                count=len(copies) - _MAX_COPIES,
                kept_list=Run("kept list"),
            )
        )
    return joined("\n", lines)


def _unrecorded_losses(
    texts: Texts, incident: Incident, probes: Collection[Probe], health: HealthReport | None
) -> list[str]:
    """Names the primaries that were replaced or restarted, and about which no host has written a record yet."""
    started = {probe.shard: probe.primary_started for probe in probes}
    recorded = {
        copy["node"]
        for copy in (health.kept if health else ())
        if (time_in(copy, "until") or 0) >= incident.began - _CLOCK_ERROR_S
    }
    nodes: dict[str, float] = {}
    for outage in incident.outages:
        start = started.get(outage.shard)
        same_process = start is not None and start < outage.began - 1
        if outage.primary != outage.primary_after or not same_process:
            nodes.setdefault(outage.primary or outage.primary_after, outage.began)
    if not (nodes := {node: began for node, began in nodes.items() if node not in recorded}):
        return []
    lines = [
        texts.tr(
            "Writes before {time} may be missing, because {nodes} may have stopped or been replaced.",
            time=clock_time(min(nodes.values())),
            nodes=texts.names(nodes),
        )
    ]
    if texts.managed:
        away = [node for node in nodes if health and node in health.silent_nodes]
        lines.append(
            texts.tr("That is not known until {nodes} is back.", nodes=texts.names(away))
            if away
            else texts.tr("If a host records such writes, another message follows.")
        )
    return lines


def time_in(copy: Copy, key: str) -> float | None:
    return datetime.fromisoformat(copy[key]).timestamp() if copy[key] else None
