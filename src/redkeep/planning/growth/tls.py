"""Plans the way from clear text to TLS on a running deployment, and the way back from ``tls: both``.

``model/network/tlsstage.py`` has the forms on that way. The usual steps bring the deployment into the form that its identity
names. Once it is healthy there, the last step of the plan names the next form.

A Sentinel gives all clients the same port. So the TLS ports get Sentinels of their own. The Sentinels of the kind that
the nodes do not use are "twins": they are frozen before the links change, because they would change them back.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.engine.versions import Capability
from redkeep.model.network.tlsstage import (
    ENCRYPTED,
    TLS_OFFSET,
    TLS_STAGES,
    TWO_PORTS,
    TlsStage,
)
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.growth.forms import has_old_links, is_frozen
from redkeep.planning.provision import changed_files
from redkeep.planning.replication.replicas import current_primary

_PARTS: dict[tuple[TlsStage, TlsStage], str] = {
    ("added", "both"): tr("the nodes connect to each other with TLS"),
    ("both", "only"): tr("the clear ports close, with all their connections"),
    ("both", "added"): tr("the nodes connect to each other in clear text again"),
    ("added", ""): tr("the TLS ports close, with all their connections"),
}


def urgent_steps(desired: Desired, observed: Observed, provision: Sequence[Step]) -> list[Step]:
    """Returns the steps that begin a new form. The rest is planned later. ``provision`` sets up hosts and nodes."""
    if desired.tls_stage not in TWO_PORTS:
        # The firewall protects the old ports until they are closed.
        closing = [*_close_steps(desired, observed), *(_removal(twin, "unmonitor") for twin in desired.twins)]
        existing = [step for step in provision if step.stage == "files" and step.node in observed.views]
        return [*existing, *closing] if closing else []
    facts, servers = observed.facts, desired.answering_servers(observed)
    steps = [_reseed(twin) for twin in desired.twins if not is_frozen(facts[twin.host], twin.paths)]
    if any(_needs_relink(desired, node, view) for node, view in servers):
        part = _PARTS["added", "both"] if desired.tls_stage == "both" else _PARTS["both", "added"]
        steps.append(Step("relink", "relink", "", why=part))
    steps = steps or [
        node.step("twins", "reseed-sentinel", tr("it takes part in failovers again"))
        for node in desired.sentinels
        if node.host in facts and is_frozen(facts[node.host], node.paths)
    ]
    old = {
        n.name for n in desired.servers if n.host in facts and n.paths.name in facts[n.host].started_folders
    }
    return [*(s for s in provision if not s.node or s.node in old), *steps] if steps else []


def _needs_relink(desired: Desired, node: DesiredNode, view: NodeView) -> bool:
    source = None if view.cluster else desired.at(view.primary)
    return has_old_links(view, tls=node.network.tls) or bool(
        source and view.primary and view.primary.port != source.port
    )


def _close_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    name, offset = ("port", 0) if desired.tls_stage == "only" else ("tls-port", TLS_OFFSET)
    for node, view in desired.answering_servers(observed):
        port = node.number + offset
        if node.settings.get(name) == "0" and view.config.get(name) == str(port):
            why = tr("{node} closes port {port}", node=node.name, port=port)
            yield node.step("settings", "close-port", why, setting=name, port=port)


def _reseed(twin: DesiredNode, why: str = "") -> Step:
    return twin.step("twins", "reseed-sentinel", why or tr("it only tells its clients the present primary"))


def _removal(twin: DesiredNode, stage: str) -> Step:
    return twin.step(stage, "remove-node", tr("{node} closes port {port}", node=twin.name, port=twin.port))


def tls_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """Yields the steps that keep the twins up to date, and that lead to the next forms."""
    staying = {(node.host, node.number) for node in desired.sentinels}
    for twin in desired.twins:
        if desired.tls_stage == "added" or (twin.host, twin.number) not in staying:
            yield _removal(twin, "remove")
        elif not _is_current(desired, observed, twin):
            yield _reseed(twin, tr("its clients in clear text might not get the present primary"))
    for name, facts in observed.facts.items():
        if facts.certificates and any(node.settings.get("tls-port") == "0" for node in desired.servers):
            yield Step("clean", "delete-certificates", name, why=tr("no node uses TLS any more"))
    now, goal = TLS_STAGES.index(desired.tls_stage), TLS_STAGES.index(desired.tls_goal)
    for before, after in pairwise(TLS_STAGES[now : goal + 1] or TLS_STAGES[goal : now + 1][::-1]):
        why = _PARTS[before, after]
        if desired.spec.mode == "cluster" and before in TWO_PORTS and after in TWO_PORTS:
            why += tr("; each server restarts, one after the other")
            if not desired.spec.replicas:
                why += tr("; it has no replica, so its data is unavailable until it runs again")
        yield Step("tls", "change-tls", "", why=why, args={"stage": after})


def _is_current(desired: Desired, observed: Observed, twin: DesiredNode) -> bool:
    view, primary = observed.twins.get(twin.name), current_primary(desired, observed)
    return (
        isinstance(view, NodeView)
        and [desired.at(entry.address) for entry in view.monitored] == [primary]
        and view.peer_password == twin.peer_password
        and not changed_files(twin.files, observed.facts[twin.host])
    )


def is_changing_tls(desired: Desired, observed: Observed) -> bool:
    return desired.tls_stage != desired.tls_goal or bool(urgent_steps(desired, observed, ()))


def check_engine(desired: Desired, observed: Observed) -> None:
    for node, view in desired.answering_servers(observed) if desired.tls_stage == "added" else ():
        if not (view.engine.supports(Capability.MULTI_CONFIG) and "tls-port" in view.config):
            raise RefusedError(
                tr("`tls: both` needs servers that run Redis 7.0 or later, or Valkey, built with TLS"),
                where=f"{node.name}: {view.engine}",
                next=tr("change the key `engine` first, in an apply of its own"),
            )


def tls_changes(desired: Desired) -> Iterator[str]:
    """Yields what applications must adapt to."""
    if desired.tls_stage == desired.tls_goal:
        return
    if desired.tls_goal != "both":
        yield _PARTS["both", "only"] if desired.tls_goal else _PARTS["added", ""]
    elif desired.sentinels:
        yield _no_failover()
    restarts = (desired.tls_stage in ENCRYPTED) != (desired.tls_goal in ENCRYPTED)
    if restarts and (desired.spec.mode, desired.spec.shards) == ("cluster", 1) and desired.spec.replicas:
        yield tr(
            "a replica becomes the primary, so applications need a Cluster client first: {client}",
            client=Run("client"),
        )


def _no_failover() -> str:
    return tr(
        "clients that ask the Sentinels in clear text get no replica, and follow no failover until the next {apply}",
        apply=Run("apply"),
    )


def tls_notes(desired: Desired) -> Iterator[str]:
    if desired.tls_goal != "both":
        return
    yield tr(
        "TLS has the ports {ports}, and keeps them. Give applications the new settings, then write `tls: true`: {url}",
        ports=listed(sorted({node.number + TLS_OFFSET for node in desired.nodes}), 8),
        url=Run("url"),
    )
    if desired.twins:
        yield _no_failover()
