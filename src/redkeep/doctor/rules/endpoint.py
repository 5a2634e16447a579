"""Rules on the proxies of ``endpoint:``. ``run/health/endpoint.py`` judges them, for ``redkeep status`` too."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rules.health import advised_fix
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup
from redkeep.model.troubles import PROXY_KINDS


@rule("endpoint-down", "error")
def endpoint_down(checkup: Checkup) -> Iterator[FindingDraft]:
    for problem in checkup.health.problems if checkup.health else ():
        if problem.kind not in PROXY_KINDS or problem.kind == "proxy-outdated":
            continue
        fix: Fix = advised_fix(problem)
        if problem.kind == "proxy-unchecked":
            fix = tr("make that host reachable by SSH, or take it out of `endpoint` in the deployment file")
        elif problem.kind == "proxy-no-writes" and problem.cause and problem.cause.kind != "drift":
            fix = tr("first end the cause: {fact}", fact=problem.cause.fact)
        elif problem.kind in ("proxy-no-writes", "proxy-cut-off"):
            fix = advice = tr(
                "make sure that the nodes run, and that the security group lets that host reach all their ports"
            )
            if sources := [
                f"{name}: {listed(each)}" for name, each in checkup.proxy_addresses.items() if each
            ]:
                rule_ = tr(
                    "the rule: inbound, TCP, ports {ports}, source {sources}",
                    ports=listed(sorted({node.address.port for node in checkup.nodes}), 20),
                    sources="; ".join(sources),
                )
                fix = advice, rule_
        yield FindingDraft(
            "endpoint",
            problem.fact,
            fix,
            severity="warning" if problem.answer == "unknown" else None,
            about=[problem.host or "endpoint"],
        )


@rule("endpoint-outdated", "warning")
def endpoint_outdated(checkup: Checkup) -> Iterator[FindingDraft]:
    for problem in checkup.health.problems if checkup.health else ():
        if problem.kind == "proxy-outdated":
            yield FindingDraft("endpoint", problem.fact, advised_fix(problem))
