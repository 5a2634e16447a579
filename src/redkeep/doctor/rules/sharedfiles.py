"""The rule on servers of one host that write to the same files."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.commands import cli
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.grouping import by_key

#: A server with a lower process ID is taken to run in a container, where equal paths are different files.
_FIRST_HOST_PID = 100


@rule("shared-data-files", "error", needs=("config",))
def shared_data_files(checkup: Checkup) -> Iterator[FindingDraft]:
    writers = by_key(
        ((node.host, path), node)
        for node, view in checkup.servers
        if number(view.info.get("process_id")) >= _FIRST_HOST_PID and not node.container
        for path in _data_files(node)
    )
    shared = by_key(
        (host, (path, nodes))
        for (host, path), nodes in writers.items()
        if len(nodes) > 1 and any(n.persists for n in nodes)
    )
    for host, files in shared.items():
        nodes = list({node.name: node for _, each in files for node in each}.values())
        yield FindingDraft(
            listed(nodes),
            tr(
                "these servers write to the same files: {paths} (CONFIG GET)",
                paths=listed(p for p, _ in files),
            ),
            (
                tr("before any restart or other fix, save the keys of each to this computer:"),
                *(cli(checkup, node, "--rdb", f"copy-{host}-{node.address.port}.rdb") for node in nodes),
                tr(
                    "then give each server its own folder: {explain}",
                    explain=Run("explain", "shared-data-files"),
                ),
            ),
            about=nodes,
        )


def shared_config_files(checkup: Checkup) -> Iterator[FindingDraft]:
    """For the rule setting-risky. Sentinels rewrite their own files, and those of their servers."""
    users = by_key(
        ((node.host, view.info["config_file"]), node)
        for node, view in (checkup.answering if checkup.sentinels else ())
        if view.info.get("config_file") and number(view.info.get("process_id")) >= _FIRST_HOST_PID
    )
    for (_, path), nodes in users.items():
        if len(nodes) > 1:
            evidence = tr("these nodes save their roles in the same file: {path} (INFO server)", path=path)
            yield FindingDraft(
                listed(nodes), evidence, tr("give each node its own configuration file"), about=nodes
            )


def _data_files(node: Node) -> Iterator[str]:
    if not (folder := node.setting("dir")):
        return
    # A full sync writes the snapshot file too, also without save points.
    saves = node.setting("save") or (
        node.role == "replica" and node.setting("repl-diskless-load") == "disabled"
    )
    if saves and (name := node.setting("dbfilename")):
        yield f"{folder}/{name}"
    if node.setting("appendonly") == "yes" and (name := node.setting("appendfilename")):
        yield "/".join(filter(None, (folder, node.setting("appenddirname"), name)))
