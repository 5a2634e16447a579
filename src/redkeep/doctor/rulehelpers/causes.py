"""Links each finding to the finding that caused it, so that the report can show the cause first."""

from __future__ import annotations

from dataclasses import replace

from redkeep.model.checkup import Checkup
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

#: For each rule, the rules that also report a node because of the same problem. The first matching cause wins.
#: "NOREPLICAS" is not a rule: see the function ``kind`` below.
_EFFECTS = {
    "signs-of-intrusion": {
        "host-down",
        "not-checked",
        "replication-broken",
        "replication-not-persisted",
        "server-refuses",
    },
    "start-failed": {*_EFFECTS_OF_DOWN_NODE, "host-down"},
    "deployment-degraded": {*_EFFECTS_OF_DOWN_NODE, *_EFFECTS_OF_BROKEN_LINK}
    | {"address-changed", "config-drift", "replication-not-persisted", "wrong-primary", "replication-auth"},
    "address-changed": {
        *_EFFECTS_OF_DOWN_NODE,
        "host-down",
        "no-replica",
        "quorum-unreachable",
        "wrong-primary",
    },
    "wrong-primary": {"host-down", "no-replica", "not-checked", "replication-broken", "sentinel-ghost"},
    "host-down": {*_EFFECTS_OF_DOWN_NODE, "NOREPLICAS"},
    "slots-uncovered": {"node-stale"},
    "foreign-node": {"no-replica", "node-failing", "node-stale"},
    "maxclients-reached": {"no-replica", "not-checked"},
    "server-refuses": {"announce-unroutable", "no-replica", "not-checked", "replication-broken"}
    | {"bus-unreachable", "node-failing", "slots-uncovered"},
    "sentinel-monitors-replica": {"quorum-unreachable", "sentinel-ghost", "sentinels-disagree"},
    "sentinels-disagree": {"sentinel-ghost"},
    "cannot-load": {*_EFFECTS_OF_BROKEN_LINK, "NOREPLICAS"},
    "resync-loop": {*_EFFECTS_OF_BROKEN_LINK, "NOREPLICAS"},
    "replication-auth": {*_EFFECTS_OF_BROKEN_LINK, "NOREPLICAS", "not-checked"},
}
#: Deployment-wide findings that any node that is down can cause.
_GLOBAL_EFFECTS = {"no-eligible-replica", "no-replica", "quorum-unreachable"}


def with_causes(checkup: Checkup, findings: list[Finding]) -> list[Finding]:
    """Returns the findings, with ``cause`` set on those that result from another finding."""
    names = {str(node.address): node.name for node in checkup.nodes}
    names |= {str(address): name for address, name in checkup.aliases.items()}

    def nodes(finding: Finding) -> frozenset[str]:
        return frozenset(names.get(key, key) for key in finding.about or (finding.subject,))

    def kind(finding: Finding) -> str:
        """Returns the finding's key in ``_EFFECTS``, which is usually its rule.

        Two findings of server-refuses have another key: servers answer MASTERDOWN or NOREPLICAS if a link is broken.
        """
        if finding.evidence.startswith("NOREPLICAS"):
            return "NOREPLICAS"
        return "replication-broken" if finding.evidence.startswith("MASTERDOWN") else finding.rule

    causes = [(f, _EFFECTS[rule], nodes(f)) for rule in _EFFECTS for f in findings if kind(f) == rule]
    down = next((f for rule in ("start-failed", "host-down") for f in findings if f.rule == rule), None)
    down = down or next((f for f in findings if f.evidence.startswith("BUSY")), None)

    def cause_of(finding: Finding) -> Finding | None:
        about = nodes(finding)
        for cause, effects, cause_nodes in causes:
            if kind(finding) in effects and cause is not finding and about & cause_nodes:
                return cause
        return down if finding.rule in _GLOBAL_EFFECTS else None

    refusals = [(f, cause_of(f)) for f in findings if kind(f) == "NOREPLICAS"]

    def with_cause(finding: Finding) -> Finding:
        """Sets the cause of the finding.

        The report shows only the rule of an effect. So the cause of a NOREPLICAS error also gets that error's fix.
        """
        cause, why, fix = cause_of(finding), finding.why, finding.fix
        for refusal in (f for f, its_cause in refusals if its_cause is finding):
            why = f"{refusal.subject} refuses all writes (NOREPLICAS). {why}"
            if finding.rule != "replication-auth":  # its fix restores the link at once
                fix += "\nto accept writes with fewer copies until then:\n" + refusal.fix.partition("\n")[2]
        return replace(finding, why=why, fix=fix, cause=f"{cause.rule} {cause.subject}" if cause else "")

    return [with_cause(f) for f in findings]
