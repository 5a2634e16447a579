"""Judges an installed package before a server listens with it. Only then can its changelog be read."""

from __future__ import annotations

from collections.abc import Mapping

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.engine.endoflife import VULNERABILITIES
from redkeep.model.engine.process import Package
from redkeep.model.engine.verdict import Verdict, judge
from redkeep.model.engine.versions import Engine
from redkeep.model.topology import HostFacts, Observed
from redkeep.planning.desired import Desired


def package_verdict(desired: Desired, engine: Engine, package: Package | None, facts: HostFacts) -> Verdict:
    tls = bool(desired.tls_stage or desired.tls_goal) or any(node.network.tls for node in desired.nodes)
    return judge(engine, tls=tls, cluster=desired.spec.mode == "cluster", package=package, facts=facts)


def package_risk(
    host: str, facts: HostFacts, package: Package | None, verdict: Verdict
) -> RefusedError | None:
    """Returns an error for a flaw that needs no password, unless the package's changelog lists its fix."""
    open_ids = {*(flaw.id for flaw in verdict.flaws), *verdict.unverified}
    flaw = next((flaw for flaw in VULNERABILITIES if flaw.pre_auth and flaw.id in open_ids), None)
    if flaw is None:
        return None
    flavor = verdict.engine.flavor
    name = f"{package.name} {package.version}" if package else str(verdict.engine)
    if facts.family == "apt":
        update = f"apt-get update && apt-get install -y --only-upgrade {flavor}-server {flavor}-tools"
    else:
        update = f"yum clean expire-cache && yum update -y {flavor}"
    evidence = (
        tr("the changelog of {name} lists no fix", name=name)
        if package and package.fixes is not None
        else tr("{name} has no changelog that could show a fix", name=name)
    )
    return RefusedError(
        f"{verdict.engine}: {flaw.what} ({flaw.id}); {evidence}",
        where=tr("host {host}", host=host),
        next=tr(
            "update the package on that host ({update}), then run {apply} again; or write engine: {{flavor: valkey}}",
            update=update,
            apply=Run("apply"),
        ),
    )


def installed_package_risk(
    desired: Desired, observed: Observed, packages: Mapping[str, Package | None]
) -> RefusedError | None:
    """Returns the risk of the first host where the plan would newly expose a flaw of its installed package.

    A refusal would not protect servers that listen already, and would block their repair. ``check`` reports those.
    """
    for host, package in packages.items():
        engine, facts = desired.hosts[host].engine, observed.facts.get(host)
        if engine is None or facts is None:
            continue
        views = [observed.views[node.name] for node in desired.on(host) if node.name in observed.views]
        has_run = any(
            node.paths.name in facts.started_folders - facts.blank_folders for node in desired.on(host)
        )
        is_upgraded = any(str(view.engine) != str(engine) for view in views)
        gains_tls = bool(desired.tls_goal) and not desired.tls_stage
        is_new = not (views or has_run) or is_upgraded or gains_tls
        if is_new and (
            risk := package_risk(host, facts, package, package_verdict(desired, engine, package, facts))
        ):
            return risk
    return None
