"""Decides whether the deployment file accepts the risk in a finding. Such a finding gets the severity ``info``.

If the decision depends on more than the deployment file, the rule itself sets ``FindingDraft.accepted``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from redkeep.doctor.rulehelpers.timeouts import (
    MAX_DETECTION_MS,
    MIN_CLUSTER_DETECTION_MS,
    MIN_SENTINEL_DETECTION_MS,
)
from redkeep.messages import tr
from redkeep.model.deploymentfile.hosts import merge_cidrs
from redkeep.planning.failover.survival import has_one_host_risk

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec

_PLACEMENT_RULES = ("colocated-replica", "host-majority", "zone-majority", "sentinels-too-few")


def accepted_reason(rule: str, spec: Spec | None) -> str:
    """Returns why the deployment file accepts the findings of this rule; empty if it does not."""
    if spec is None:
        return ""
    file = tr("the deployment file")
    # Each of these texts is empty if its reason does not apply.
    says = {risk: tr("{file} accepts the risk {risk}", file=file, risk=risk) for risk in spec.accepted_risks}
    # The key can stay in the file after hosts were added. Then it accepts nothing.
    is_fragile = rule in _PLACEMENT_RULES and "one-host" in says and has_one_host_risk(spec)
    risk_accepted = says["one-host"] if is_fragile else ""
    one_host = tr("{file} has one host", file=file) if len(spec.hosts) == 1 else risk_accepted
    one_zone = (
        tr("{file} has one zone", file=file)
        if len({host.zone for host in spec.hosts}) == 1
        else risk_accepted
    )
    failover, detection_ms = (
        tr("{file} says failover: {failover}", file=file, failover=spec.failover),
        spec.timing.detection_ms,
    )
    no_persistence = tr("{file} says persistence: none", file=file) if not (spec.rdb or spec.aof) else ""
    no_password = tr("{file} says auth: none, with allow_from", file=file) if spec.auth == "none" else ""
    restricted = (
        tr("{file} limits who may connect (allow_from)", file=file)
        if spec.allow_from and not any(network.endswith("/0") for network in merge_cidrs(spec.allow_from))
        else says.get("clear-text", "")
    )
    exposure_accepted = tr("{file} says tls: false", file=file) if spec.tls is False else restricted
    local_only = (
        tr("{file} says hosts: [local], and apply does not change this computer", file=file)
        if spec.is_local
        else ""
    )
    return {
        "colocated-replica": one_host,
        "host-majority": tr("{file} has two hosts", file=file) if len(spec.hosts) == 2 else one_host,
        "zone-majority": one_zone,
        "sentinels-too-few": one_host,
        "no-replica": tr("{file} says replicas: 0", file=file) if spec.replicas == 0 else "",
        "failover-slow": failover if detection_ms > MAX_DETECTION_MS else "",
        "empty-restart-wipe": no_persistence,
        "restart-rollback": no_persistence,
        "no-password": no_password,
        "protected-mode-off": no_password,
        "public-exposure": exposure_accepted,
        "maxmemory-unset": "" if spec.maxmemory else tr("{file} sets no maxmemory", file=file),
        **dict.fromkeys(("overcommit", "transparent-huge-pages", "listen-backlog", "swapping"), local_only),
        **dict.fromkeys(("file-limit", "disk-low", "not-supervised"), local_only),
    }.get(rule, "")


def short_failover_reason(spec: Spec | None) -> str:
    if spec is None:
        return ""
    shortest_ms = MIN_CLUSTER_DETECTION_MS if spec.mode == "cluster" else MIN_SENTINEL_DETECTION_MS
    reason = tr("{file} says failover: {failover}", file=tr("the deployment file"), failover=spec.failover)
    return reason if spec.timing.detection_ms < shortest_ms else ""
