"""Which fixes are available, which processes run replaced code, and which known flaws are open without a password."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime, time

from redkeep.model.engine.endoflife import TABLE_DATE
from redkeep.model.engine.verdict import Verdict
from redkeep.model.grouping import by_key
from redkeep.model.topology import NodeView
from redkeep.model.updates.fixes import DueRestart, Fix, HostSoftware, Learned, Offer, OpenFlaw, Updates
from redkeep.model.updates.packageversions import newest_first, newest_fix
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.planning.endpoint.proxies import reachable_proxies, replaced_proxy_files
from redkeep.planning.engine.upgrade import program_is_replaced, replaced_files
from redkeep.planning.updates.packageflaws import package_verdict

_TABLE_TIME = datetime.combine(TABLE_DATE, time(), UTC).timestamp()


def updates_of(
    state: State, software: Mapping[str, HostSoftware], learned: Learned, shipped: tuple[str, ...]
) -> Updates:
    """``shipped`` are the releases of the deployment's flavor whose hashes this Redkeep has."""
    desired, observed = state.desired, state.observed
    verdicts = {
        node.name: _verdict(state, node, view, software.get(node.host, HostSoftware()))
        for node in desired.nodes
        if (view := observed.views.get(node.name)) and node.host in observed.facts
    }
    offers = [*_package_offers(software, learned), *_release_offers(state, verdicts, learned, shipped)]
    found = by_key(
        ((program, installed, available), (host, offer))
        for host, program, installed, offer in offers
        if offer and (available := newest_fix(installed, offer.versions, rpm=observed.has_rpm(host)))
    )
    replaced = [(replaced_files(observed, node), node.name) for node in desired.nodes]
    replaced += (
        (replaced_proxy_files(v), f"{p.host}:endpoint") for p, v in reachable_proxies(desired, observed)
    )
    flaws = by_key(
        ((f.id, f.what), name) for name, verdict in verdicts.items() for f in verdict.flaws if f.pre_auth
    )
    return Updates(
        tuple(OpenFlaw(*flaw, tuple(nodes)) for flaw, nodes in flaws.items()),
        tuple(
            Fix(
                *fix,
                sources[0][1].source,
                max(o.seen for _, o in sources),
                tuple(dict.fromkeys(h for h, _ in sources)),
            )
            for fix, sources in found.items()
        ),
        tuple(DueRestart(files, tuple(nodes)) for files, nodes in by_key(replaced).items() if files),
        {host: each.reboot for host, each in software.items() if each.reboot and desired.on(host)},
        min((offer.seen if offer else 0.0 for *_, offer in offers), default=0.0) or None,
    )


def _verdict(state: State, node: DesiredNode, view: NodeView, software: HostSoftware) -> Verdict:
    package = software.packages.get(view.engine.server)
    if package and program_is_replaced(replaced_files(state.observed, node)):
        package = package.of_older_program
    verdict = package_verdict(state.desired, view.engine, package, state.observed.facts[node.host])
    # Without systemd, the script finds no package.
    is_unknown = package is None and view.info.get("executable", "").startswith("/usr/bin/")
    return replace(verdict, flaws=()) if is_unknown else verdict


def _package_offers(
    software: Mapping[str, HostSoftware], learned: Learned
) -> Iterator[tuple[str, str, str, Offer | None]]:
    """Yields host, program, the installed version, and the most recent offer."""
    for host, each in software.items():
        for program, package in each.packages.items():
            offers = filter(None, (each.offers.get(program), learned.packages.get(host, {}).get(program)))
            yield host, program, package.version, max(offers, key=lambda offer: offer.seen, default=None)


def _release_offers(
    state: State, verdicts: Mapping[str, Verdict], learned: Learned, shipped: tuple[str, ...]
) -> Iterator[tuple[str, str, str, Offer | None]]:
    """The same for the programs that Redkeep has copied or built, with the offer that has the newest fix."""
    request = state.observation.engine_request
    if request.source != "bundled" and not request.is_official:
        return
    for name, verdict in verdicts.items():
        program, running = verdict.engine.server, str(verdict.engine.version)
        table = Offer("table", newest_first([*shipped, verdict.fixed_release or running]), _TABLE_TIME)
        offers = sorted([*learned.releases.get(program, ()), table], key=lambda offer: -offer.seen)
        fixes = [newest_fix(running, offer.versions) or running for offer in offers]
        yield state.desired.node(name).host, program, running, offers[fixes.index(newest_first(fixes)[0])]
