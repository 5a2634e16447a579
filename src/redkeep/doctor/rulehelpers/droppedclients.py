"""Finds clients that a server has disconnected at a limit of their buffers, for the rule ``application-errors``."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix
from redkeep.doctor.rulehelpers.commands import set_and_save
from redkeep.doctor.rulehelpers.nodetraffic import NodeTraffic
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.logs.timeline import node_events, seconds_ago
from redkeep.model.typed.sizes import duration, human

#: Maximum age of a disconnection that is reported.
_RECENT_S = 3600
_OUTPUT = "client_output_buffer_limit_disconnections"
#: ``LogEvent.detail`` -> the counter in INFO (since 7.0 or 7.2), and what happened.
_LIMITS = {
    "subscriber": (_OUTPUT, tr("they read too slowly")),
    "output": (_OUTPUT, tr("their replies were too large")),
    "query": ("client_query_buffer_limit_disconnections", tr("their requests were too large")),
    "maxmemory-clients": ("evicted_clients", tr("the buffers of all clients exceeded maxmemory-clients")),
}


def dropped_clients(checkup: Checkup, node: Node) -> Iterator[FindingDraft]:
    """The log names the client and the time. Without the log, a counter shows only whether it happens now."""
    logged = [e for e in checkup.cached(node_events)[node.name] if e.kind == "dropped"]
    for limit, (counter, reason) in _LIMITS.items():
        recent = [e for e in logged if e.detail == limit and seconds_ago(checkup, e) < _RECENT_S]
        rise = int(node.usage.rise(counter)) if node.usage else 0
        total, uptime = number(node.info.get(counter)), number(node.info.get("uptime_in_seconds"))
        if recent:
            ago = seconds_ago(checkup, recent[-1])
            evidence = tr("{ago} ago it {event}", ago=duration(ago), event=recent[-1].text)
            if len(recent) > 1:
                evidence += tr(
                    ". That happened {count} times in {duration}",
                    count=len(recent),
                    duration=duration(seconds_ago(checkup, recent[0])),
                )
            evidence, going_on = tr("{evidence} (its log)", evidence=evidence), ago < 60
        elif counter == _OUTPUT and (limit != _likely_class(checkup, node) or logged):
            continue
        elif rise:
            evidence, going_on = (
                tr(
                    "{count} clients were disconnected just now, because {reason} ({counter} of INFO)",
                    count=rise,
                    reason=reason,
                    counter=counter,
                ),
                True,
            )
        elif total and uptime < _RECENT_S and not node.events:
            evidence = tr(
                "{total} clients were disconnected in {uptime}, because {reason} ({counter} of INFO)",
                total=total,
                uptime=duration(uptime),
                reason=reason,
                counter=counter,
            )
            going_on = False
        else:
            continue
        if limit == "subscriber" and (size := _output_limit(node, "pubsub")):
            evidence += tr("; the limit for subscribers is {size}", size=human(size))
        why = tr("The application gets a closed connection, and no reply.")
        if limit == "subscriber":
            why = tr(
                "Subscribers lose all messages until they are connected again, and no error reports that."
            )
        yield FindingDraft(node.name, evidence, _fix(checkup, node, limit), why, past=not going_on)


def _likely_class(checkup: Checkup, node: Node) -> str:
    """Guesses which clients the counter of output buffers has counted. Replicas are left to the rule resync-loop."""
    if (
        max(number(node.info.get(_OUTPUT)), node.usage.now(_OUTPUT) if node.usage else 0)
        <= NodeTraffic(checkup, node).dropped_replicas
    ):
        return ""
    published = any(name.endswith("publish") for name in node.details.commandstats)
    return "output" if _output_limit(node, "normal") and not published else "subscriber"


def _output_limit(node: Node, kind: str) -> int:
    """The setting has a hard limit, a soft limit and seconds for each kind: normal 0 0 0 ... pubsub 33554432 8388608 60"""
    words = (node.setting("client-output-buffer-limit") or "").split()
    limits = words[words.index(kind) + 1 :][:2] if kind in words else []
    return next(filter(None, map(number, limits)), 0)


def _fix(checkup: Checkup, node: Node, limit: str) -> Fix:
    if limit == "subscriber":
        mib = max(128, _output_limit(node, "pubsub") * 4 // 1024**2)
        return (
            tr(
                "raise the output buffer limit for subscribers, and find out why the application reads slowly:"
            ),
            set_and_save(checkup, node, "client-output-buffer-limit", f"pubsub {mib}mb {mib // 4}mb 60"),
        )
    return {
        "output": tr(
            "let the application read in smaller portions, or raise client-output-buffer-limit for normal clients"
        ),
        "query": tr(
            "let the application send smaller values and transactions, or raise client-query-buffer-limit"
        ),
    }.get(
        limit,
        tr("let the application use smaller requests, replies and pipelines, or raise maxmemory-clients"),
    )
