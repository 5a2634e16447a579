"""Links each finding to the finding that caused it, so that the report can show the cause first."""

from __future__ import annotations

from dataclasses import replace

from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup
from redkeep.model.finding import Finding

#: Findings that an unreachable node causes on other nodes.
_EFFECTS_OF_DOWN_NODE = {
    "announce-differs",
    "announce-unroutable",
    "bus-unreachable",
    "node-failing",
    "node-stale",
    "not-checked",
    "replication-broken",
    "sentinel-ghost",
    "slots-uncovered",
}

#: Findings that a broken replication link causes on the replica and its primary.
_EFFECTS_OF_BROKEN_LINK = {
    "backlog-too-small",
    "no-eligible-replica",
    "no-replica",
    "replication-broken",
    "replication-lag",
}

#: Rule of a cause -> rules of its effects on the same nodes. If several causes match, the first one wins.
#: "NOREPLICAS" and "BLOCKED" are not rules: see the function ``kind`` below. "READONLY" is a ``Finding.code``.
_EFFECTS = {
    "signs-of-intrusion": {
        "host-down",
        "not-checked",
        "replication-broken",
        "replication-not-persisted",
        "server-refuses",
    },
    "busy-polling": {"hot-key", "hot-shard", "server-busy"},
    "slow-commands": {"large-values", "server-busy", "hot-shard"},
    "BLOCKED": {
        *_EFFECTS_OF_DOWN_NODE,
        *_EFFECTS_OF_BROKEN_LINK,
        "deployment-degraded",
        "host-down",
        "large-values",
    },
    "data-folder-missing": {*_EFFECTS_OF_DOWN_NODE, *_EFFECTS_OF_BROKEN_LINK}
    | {
        "config-drift",
        "deployment-degraded",
        "host-down",
        "persistence-failing",
        "replication-auth",
        "start-failed",
    },
    "start-failed": {*_EFFECTS_OF_DOWN_NODE, "host-down"},
    "service-mismatch": {"not-checked", "server-restarted"},
    "deployment-degraded": {*_EFFECTS_OF_DOWN_NODE, *_EFFECTS_OF_BROKEN_LINK}
    | {"config-drift", "replication-not-persisted", "wrong-primary", "replication-auth"},
    "address-changed": {
        *_EFFECTS_OF_DOWN_NODE,
        "config-drift",
        "deployment-degraded",
        "host-down",
        "no-replica",
        "quorum-unreachable",
        "tls-mismatch",
        "wrong-primary",
    },
    "wrong-primary": {
        "host-down",
        "no-replica",
        "not-checked",
        "replication-broken",
        "sentinel-ghost",
        "READONLY",
    },
    "host-down": {*_EFFECTS_OF_DOWN_NODE, "NOREPLICAS"},
    "memory-full": {"requests-refused"},
    "persistence-failing": {"requests-refused"},
    "NOREPLICAS": {"requests-refused"},
    "replication-broken": {"requests-refused"},
    "slots-uncovered": {"node-stale", "requests-refused"},
    "foreign-node": {"no-replica", "node-failing", "node-stale"},
    "maxclients-reached": {"no-replica", "not-checked", "requests-refused"},
    "server-refuses": {"announce-unroutable", "no-replica", "not-checked", "replication-broken"}
    | {"bus-unreachable", "node-failing", "slots-uncovered", "requests-refused"},
    "sentinel-monitors-replica": {"quorum-unreachable", "sentinel-ghost", "sentinels-disagree", "READONLY"},
    "sentinels-disagree": {"sentinel-ghost"},
    "cannot-load": {*_EFFECTS_OF_BROKEN_LINK, "NOREPLICAS"},
    "resync-loop": {*_EFFECTS_OF_BROKEN_LINK, "NOREPLICAS"},
    "replication-auth": {*_EFFECTS_OF_BROKEN_LINK, "NOREPLICAS", "not-checked"},
    **{
        rule: {"server-busy"}
        for rule in (
            "monitor-running",
            "mass-expiry",
            "large-values",
            "hot-shard",
            "connection-churn",
            "hot-key",
            "wasted-commands",
        )
    },
}
#: Deployment-wide findings that any node that is down can cause.
_GLOBAL_EFFECTS = {"no-eligible-replica", "no-replica", "quorum-unreachable"}
_EFFECTS_OF_CUT = {
    *(_EFFECTS_OF_DOWN_NODE | _EFFECTS_OF_BROKEN_LINK | _GLOBAL_EFFECTS),
    *(
        "deployment-degraded",
        "failover-blocked",
        "host-down",
        "NOREPLICAS",
        "requests-refused",
        "server-refuses",
    ),
    *("sentinels-disagree", "slots-disputed", "wrong-primary", "replication-auth", "resync-loop"),
}
_SEVERITIES = ("error", "warning", "info")


def _may_follow_from_restore(finding: Finding) -> bool:
    """A restore changes users and settings on purpose. Repairing them would let applications see a part of the keys."""
    if finding.rule == "deployment-degraded":
        return finding.severity == "warning" and bool(finding.about)  # the steps of apply, with all nodes up
    if finding.rule == "application-errors":
        return finding.evidence.startswith(("NOPERM", "WRONGPASS"))
    return finding.rule in ("refused-command", "config-drift")


def with_causes(checkup: Checkup, findings: list[Finding]) -> list[Finding]:
    """Returns the findings, with ``cause`` set on those that result from another finding."""
    name_by_address = {str(node.address): node.name for node in checkup.nodes}
    name_by_address |= {str(address): name for address, name in checkup.aliases.items()}

    def nodes(finding: Finding) -> frozenset[str]:
        return frozenset(name_by_address.get(key, key) for key in finding.about or (finding.subject,))

    def kind(finding: Finding) -> str:
        """Returns the finding's key in ``_EFFECTS``, which is usually its rule.

        The errors MASTERDOWN and NOREPLICAS (rule server-refuses) get other keys, because a broken link causes them.
        Slow commands that block a server get another key, because the server then looks down.
        """
        if finding.rule == "slow-commands" and finding.severity == "error":
            return "BLOCKED"
        if finding.evidence.startswith("NOREPLICAS"):
            return "NOREPLICAS"
        return "replication-broken" if finding.evidence.startswith("MASTERDOWN") else finding.rule

    causes = [
        (f, _EFFECTS[rule], nodes(f)) for rule in _EFFECTS for f in findings if kind(f) == rule and not f.past
    ]
    outage = next((f for rule in ("start-failed", "host-down") for f in findings if f.rule == rule), None)
    outage = outage or next((f for f in findings if f.evidence.startswith("BUSY")), None)
    restore = next((f for f in findings if (f.rule, f.code) == ("deployment-degraded", "NOPERM")), None)
    cut = next((f for f in findings if (f.rule, f.code) == ("deployment-degraded", "CUT")), None)

    def cause_of(finding: Finding) -> Finding | None:
        """The report shows only causes in full, so a cause must be as severe as its effect."""
        if restore and _may_follow_from_restore(finding):
            return restore
        if cut and finding is not cut and kind(finding) in _EFFECTS_OF_CUT:
            return cut
        about = nodes(finding)
        for cause, effects, cause_nodes in causes:
            severe_enough = _SEVERITIES.index(cause.severity) <= _SEVERITIES.index(finding.severity)
            is_effect = kind(finding) in effects or finding.code in effects & {"READONLY"}
            if is_effect and cause is not finding and about & cause_nodes and severe_enough:
                return cause
        if finding.code == "CLUSTERDOWN":  # any node gets it for the slots of another
            return outage or next((f for f in findings if f.rule == "slots-uncovered"), None)
        if finding.code == "MOVED":
            return next((f for f in findings if f.rule == "slots-disputed"), None)
        return outage if finding.rule in _GLOBAL_EFFECTS else None

    noreplicas_errors = [(f, cause_of(f)) for f in findings if kind(f) == "NOREPLICAS"]

    def with_cause(finding: Finding) -> Finding:
        """Also adds the fix for a NOREPLICAS error to its cause, because the report hides the fixes of effects."""
        cause, why, fix = cause_of(finding), finding.why, finding.fix
        for refusal in (f for f, its_cause in noreplicas_errors if its_cause is finding):
            why = tr("{subject} refuses all writes (NOREPLICAS). {why}", subject=refusal.subject, why=why)
            if finding.rule != "replication-auth":  # that rule's own fix restores the link at once
                fix += (
                    tr("\nto accept writes with fewer copies until then:\n") + refusal.fix.partition("\n")[2]
                )
        return replace(finding, why=why, fix=fix, cause=f"{cause.rule} {cause.subject}" if cause else "")

    return [with_cause(f) for f in findings]
