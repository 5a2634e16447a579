"""The rule on data folders that were deleted or emptied, in deployments that Redkeep manages."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.commands import cli, snapshot_caveat
from redkeep.doctor.rulehelpers.sentinelgroups import sentinel_nodes
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.observe.usage.summary import replaced_primaries


@rule("data-folder-missing", "error", needs=("host",))
def data_folder_missing(checkup: Checkup) -> Iterator[FindingDraft]:
    """For other deployments, the rules persistence-failing and start-failed report a deleted folder."""
    for name, folder in checkup.missing_folders.items():
        node = checkup.by_name[name]
        facts, visit = checkup.facts_of(node), checkup.visit(node)
        state = tr("was emptied") if facts and folder in facts.existing_paths else tr("is missing")
        running = tr("; the process still runs") if node.live_view or (visit and visit.connects) else ""
        fix = [
            tr(
                "if the folder is on a disk that is not mounted, mount it. Otherwise this sets the node up again:"
            ),
            Run("apply"),
        ]
        if running and node not in sentinel_nodes(checkup) and not _has_other_copy(checkup, node):
            save = cli(checkup, node, "--rdb", f"copy-{node.host}-{node.address.port}.rdb")
            fix[:0] = (
                tr("its keys might exist only in its memory. First save them to this computer:"),
                save,
                *snapshot_caveat(node),
            )
        yield FindingDraft(
            name,
            tr(
                "its data folder {folder} on {host} {state}{running}",
                folder=folder,
                host=node.host,
                state=state,
                running=running,
            ),
            fix,
        )


def _has_other_copy(checkup: Checkup, node: Node) -> bool:
    """Whether the node is known to be a replica, to become one after a failover, or to have one with keys."""
    follows = node.role == "replica" or node.name in replaced_primaries(checkup)
    return follows or any(view.keys for _, view in checkup.replicas_of(node))
