"""The old server of a migration refuses writes on purpose. No fix may make it a second primary."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from redkeep.doctor.registry import FindingDraft
from redkeep.doctor.rulehelpers.containerfixes import definition_of
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.finding import Finding
from redkeep.planning.failover.switchover import NOWHERE
from redkeep.planning.migrate.facts import IMPOSSIBLE_REPLICA_COUNT

#: These matter as long as the server runs. ``server-refuses`` has the finding of ``blocked_by_migration``.
_STILL_MATTER = ("server-refuses", "no-password", "weak-password", "public-exposure", "wrong-password")


def is_migrated_away(checkup: Checkup, node: Node) -> bool:
    """``migrate/steps/fence.py`` and ``end.py`` leave one of these two marks."""
    if checkup.spec or not (view := node.live_view):
        return False
    return (
        view.primary == NOWHERE or number(node.setting("min-replicas-to-write")) == IMPOSSIBLE_REPLICA_COUNT
    )


def blocked_by_migration(node: Node) -> FindingDraft:
    fix = tr("when no application uses it, stop it for good")
    if node.container:
        fix = tr("when no application uses it, remove {where}", where=definition_of(node.container))
    return FindingDraft(
        node.name,
        tr("redkeep migrate has blocked its writes, because its keys have moved to a deployment"),
        (
            fix,
            tr(
                "if that migration has not ended, redkeep status with its deployment file names the next step"
            ),
        ),
        tr("Its keys are out of date. A write here would not reach the deployment."),
        "warning",
    )


def without_moot(checkup: Checkup, findings: Iterable[Finding]) -> Iterator[Finding]:
    names = {node.name for node in checkup.nodes if is_migrated_away(checkup, node)}
    subjects = {*names, str(NOWHERE)} if names else set()
    return (f for f in findings if f.subject not in subjects or f.rule in _STILL_MATTER)
