"""The one set of guards before a restart or a reboot. ``apply``, ``restart``, ``update`` and the window all ask it.

The callers do what the answer says, and ask again: ``run/steps/restarts/stopping.py`` and ``window/turn.py``.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import field
from typing import Literal

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.restarts.upkeep import MAX_NAMES, Refusal, Upkeep
from redkeep.model.topology import HostFacts, NodeView
from redkeep.model.updates.packageversions import version_matches
from redkeep.model.updates.series import SeriesChange
from redkeep.model.values import Value
from redkeep.planning.hostfiles.layout import NodePaths
from redkeep.planning.restarts.stopping.health import (
    Views,
    deployment_obstacle,
    failure,
    is_saving,
    role_of,
    sentinel_obstacles,
)

#: Seconds for which the owner's command waits for what it might have to repair: the Sentinels' view of the replicas,
#: which they renew every 10 s, and the servers before the restart of a Sentinel, whose certificate may have expired.
REPAIR_WAIT_S = 15.0


class Stop(Value):
    """What is to stop."""

    host: str
    #: one node, or all of the host
    nodes: Mapping[str, NodePaths]
    reboots: bool = False
    #: those of the nodes whose next start runs another program
    renewed: frozenset[str] = frozenset()
    #: whether the owner has started the command. It can be a repair, so less must be in order than in the window.
    by_owner: bool = False
    #: whether the other nodes need this restart to become healthy
    is_urgent: bool = False
    #: the primaries for which the approved plan has no switchover, or that have no failover in the window
    with_outage: frozenset[str] = frozenset()
    #: the version that the owner asks for
    chosen: str = ""


class Evidence(Value):
    #: of all nodes; ``earlier`` is at least a second older
    views: Views
    earlier: Views = field(default_factory=dict)
    #: of the host
    facts: HostFacts | None = None
    upkeep: Upkeep = field(default_factory=Upkeep)
    #: each other host -> what has not returned there from a reboot
    missing: Mapping[str, str] = field(default_factory=dict)
    #: all Sentinels, and the primary that each one names
    sentinels: frozenset[str] = frozenset()
    named: Mapping[str, str] = field(default_factory=dict)
    #: whether the new program has started in a trial; ``None`` before the trial
    starts: bool | None = None
    waited_s: float = 0.0


class Answer(Value):
    """``stop``: the nodes may stop, and start with the installed program. ``go-back``: only with the previous one."""

    do: Literal["stop", "wait", "refuse", "try", "go-back", "switch-over"]
    reason: str = ""
    cure: str = ""
    #: the primary to switch over
    node: str = ""


def may_stop(stop: Stop, evidence: Evidence) -> Answer:
    if refusal := foreseen(stop, evidence) or next(_data_losses(stop, evidence), None):
        return Answer("refuse", refusal.reason, refusal.cure)
    if (
        evidence.upkeep.is_installing
    ):  # a restart could meet half of the new libraries, and a reboot half of a kernel
        return Answer("wait", installing(stop.host))
    if stop.renewed and evidence.starts is None:
        return Answer("try")
    if stop.renewed and not evidence.starts:
        return Answer("go-back", tr("the new programs on {host} do not start", host=stop.host))
    if obstacle := _obstacle(stop, evidence):
        return Answer("wait", obstacle)
    for name in stop.nodes:
        if role_of(evidence.views[name]) == "primary" and name not in stop.with_outage:
            return Answer("switch-over", tr("{node} is a primary", node=name), node=name)
    return Answer("stop")


def foreseen(stop: Stop, evidence: Evidence) -> Refusal | None:
    """The part of ``may_stop`` that lasts until the owner acts. So ``plan`` and the window can ask it in advance."""
    upkeep = evidence.upkeep
    for name in stop.nodes:
        view = evidence.views.get(name)
        running = str(view.engine.version) if isinstance(view, NodeView) else ""
        change = SeriesChange.between(stop.host, running, upkeep.package)
        if change and not (stop.chosen and version_matches(stop.chosen, upkeep.package)):
            return Refusal(change.fact, change.cure)
    return next(_against_reboot(stop, evidence), None) if stop.reboots else None


def others_fail(stop: Stop, evidence: Evidence) -> str:
    """The least that a command needs before a restart, and again after it."""
    if evidence.waited_s > REPAIR_WAIT_S and all(paths.sentinel for paths in stop.nodes.values()):
        return failure(
            {n: view for n, view in evidence.views.items() if n in evidence.sentinels}, {}, stop.nodes
        )
    return failure(evidence.views, evidence.named, stop.nodes)


def not_returned(host: str, names: str) -> str:
    return tr("{names} did not return from the last reboot of {host}", names=names, host=host)


def installing(host: str) -> str:
    return tr("another program is installing packages on {host}", host=host)


def might_not_start(facts: HostFacts, nodes: Mapping[str, NodePaths]) -> str:
    """The commands have steps that repair all of this (``planning/restarts/nextstart.py``)."""
    start = facts.next_start
    unsafe = {*start.rejected, *start.foreign, *start.incomplete, *start.suspect, *facts.displaced_folders}
    for name, paths in nodes.items():
        is_enabled = paths.unit in facts.enabled_units and paths.unit not in start.overridden
        if (
            paths.name in unsafe
            or start.barred
            or not is_enabled
            or paths.own_config not in facts.existing_paths
        ):
            return tr("{node} might not start again, or not with all its data", node=name)
    return ""


def _against_reboot(stop: Stop, evidence: Evidence) -> Iterator[Refusal]:
    upkeep = evidence.upkeep
    # The owner's reboot can be the repair of that host. The other hosts might have the same fault.
    missing = {**evidence.missing, stop.host: "" if stop.by_owner else upkeep.still_missing}
    for host, names in sorted(missing.items()):
        if names:
            yield Refusal(
                not_returned(host, names),
                tr(
                    "make that run again on {host}, or, if you no longer want it, delete the file {file} there",
                    host=host,
                    file=upkeep.note,
                ),
            )
    if lost := [tenant for tenant in upkeep.tenants if tenant.is_up and tenant.cure]:
        yield Refusal(
            tr(
                "{names} would not start after a boot of {host}",
                names=listed((t.title for t in lost), MAX_NAMES),
                host=stop.host,
            ),
            listed((tenant.cure for tenant in lost), MAX_NAMES, between="; "),
        )
    if upkeep.doubt:
        yield Refusal(
            tr("it is not known what runs on {host}: {reason}", host=stop.host, reason=upkeep.doubt)
        )
    if upkeep.is_inhibited:
        yield Refusal(tr("a program blocks shutdowns (systemd-inhibit --list)"))
    if not stop.by_owner:
        if upkeep.neighbours:
            yield Refusal(tr("the host also has servers of {names}", names=listed(upkeep.neighbours)))
        if proxy := upkeep.broken_proxy:
            yield Refusal(
                tr("{name} does not serve on {host}", name=proxy.title, host=stop.host), proxy.remedy
            )


def _data_losses(stop: Stop, evidence: Evidence) -> Iterator[Refusal]:
    for name in stop.with_outage & stop.nodes.keys():
        view, facts = evidence.views[name], evidence.facts
        is_displaced = facts is not None and stop.nodes[name].name in facts.displaced_folders
        info = view.info if isinstance(view, NodeView) and view.role == "primary" and not is_displaced else {}
        if info.get("aof_last_write_status") == "err" and info.get("aof_enabled") != "0":
            yield unwritable_file(name)
        # A server that cannot save at its stop is killed in the end.
        if not stop.by_owner and facts and isinstance(view, NodeView) and facts.disk_free < view.memory:
            yield Refusal(
                tr("the disk has no room to save the data of {node}", node=name),
                tr("make room on that disk"),
            )


def unwritable_file(node: str) -> Refusal:
    return Refusal(
        tr("{node} would lose writes at a restart: it cannot write its append-only file", node=node),
        tr("it was not stopped. Make room on that disk, and run the command again"),
    )


def _obstacle(stop: Stop, evidence: Evidence) -> str:
    views = evidence.views
    if not stop.by_owner:
        assert evidence.facts is not None
        saving = (
            tr("{node} is saving its data", node=name)
            for name in sorted(stop.with_outage & stop.nodes.keys())
            if isinstance(view := views[name], NodeView) and is_saving(view)
        )
        return (
            deployment_obstacle(evidence.earlier, views, stop.with_outage)
            or might_not_start(evidence.facts, stop.nodes)
            or next(saving, "")
        )
    if stop.is_urgent:
        return ""
    if (
        (failing := others_fail(stop, evidence))
        or evidence.waited_s > REPAIR_WAIT_S
        or failure(views, {}, ())
    ):
        return failing
    return next(sentinel_obstacles({n: view for n, view in views.items() if isinstance(view, NodeView)}), "")
