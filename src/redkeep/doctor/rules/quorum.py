"""Rules on the quorum of Sentinels."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import partial

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.repairs.sentinelrepairs import set_quorum
from redkeep.doctor.rulehelpers.commands import cli, config_file_of, on_host
from redkeep.doctor.rulehelpers.sentinelfixes import quorum_fix, sentinels_by_apply
from redkeep.doctor.rulehelpers.sentinelgroups import monitored_primaries, sentinel_groups
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.grouping import by_key
from redkeep.planning.failover.quorum import votes
from redkeep.planning.placement.assignment import majority


@rule("quorum-too-low", "warning", needs=("sentinel",))
def quorum_too_low(checkup: Checkup) -> Iterator[FindingDraft]:
    yield from _wrong_quorums(checkup, "quorum-too-low", lambda quorum, needed: quorum < needed)


@rule("quorum-too-high", "warning", needs=("sentinel",))
def quorum_too_high(checkup: Checkup) -> Iterator[FindingDraft]:
    # A Sentinel that cannot log in to the servers has not found the others, and counts only itself.
    yield from _wrong_quorums(checkup, "quorum-too-high", lambda quorum, needed: quorum > needed > 1)


def _wrong_quorums(
    checkup: Checkup, rule_id: str, is_wrong: Callable[[int, int], bool]
) -> Iterator[FindingDraft]:
    """Reports Sentinels with a wrong quorum. ``is_wrong`` gets the quorum, and the majority of the Sentinels."""
    groups = by_key(
        ((quorum, len(group.voters)), (group, nodes))
        for group in sentinel_groups(checkup)
        # with several primaries, some of these Sentinels might belong to another deployment
        if len(monitored_primaries(checkup, group)) < 2
        for quorum, nodes in by_key((entry.quorum, node) for node, entry in group.entries).items()
        if is_wrong(quorum, group.majority)
    )
    for (quorum, count), members in groups.items():
        yield FindingDraft(
            listed(group.name for group, _ in members),
            tr(
                "quorum {quorum} at {sentinels} (SENTINEL MASTER); there are {count} "
                "Sentinels, and a majority is {majority}",
                quorum=quorum,
                sentinels=listed(n for _, nodes in members for n in nodes),
                count=count,
                majority=majority(count),
            ),
            [line for group, nodes in members for line in quorum_fix(checkup, group, nodes)],
            repairs=[partial(set_quorum, rule_id, group, nodes) for group, nodes in members],
        )


@rule("quorum-unreachable", "error", needs=("sentinel",))
def quorum_unreachable(checkup: Checkup) -> Iterator[FindingDraft]:
    groups: dict[tuple[str, str], list[Node]] = defaultdict(list)
    for node, entry in checkup.monitored:
        up, voters, needed = votes(entry)
        if up < needed:
            missing = (
                tr("; seen as down: {down}", down=listed(down)) if (down := entry.down_sentinels) else ""
            )
            evidence = tr(
                "{up} of {voters} Sentinels are up, quorum {quorum}, majority {majority}{missing}",
                up=up,
                voters=voters,
                quorum=entry.quorum,
                majority=majority(voters),
                missing=missing,
            )
            groups[entry.name, evidence].append(node)
    if clones := _sentinels_with_same_id(checkup):
        commands = [line for node in clones[1:] for line in _new_id_fix(checkup, node)]
        yield FindingDraft(
            listed(clones),
            tr(
                "these Sentinels have the same ID (SENTINEL MYID): sentinel.conf was copied with its sentinel myid line"
            ),
            (tr("give all but one Sentinel a new ID:"), *commands),
            about=clones,
            why=tr(
                "Each Sentinel mistakes the others for itself, so there is never a majority, and no failover can happen."
            ),
        )
    for (name, evidence), nodes in groups.items():
        if {n.name for n in nodes} <= {n.name for n in clones}:
            continue
        by_hand = (
            tr(
                "start the missing Sentinels and open the Sentinel port between the hosts. Replace any "
                "that is lost forever, using the same sentinel monitor line. Then check whether a failover is possible:"
            ),
            cli(checkup, nodes[0], "SENTINEL", "CKQUORUM", name),
        )
        if all(
            len(e.sentinels) + 1 < e.quorum for n, e in checkup.monitored if n in nodes and e.name == name
        ):
            by_hand = (
                tr(
                    "Sentinels find each other through the primary. Give each of the others the same sentinel monitor "
                    "line and the primary's password (auth-pass), and start those that do not run. Then:"
                ),
                by_hand[1],
            )
        lacking = (
            rights for n, _ in checkup.primaries for rights in n.details.missing_sentinel_rights.values()
        )
        if any(right.startswith("&") for rights in lacking for right in rights):
            advice = tr(
                "Sentinels find each other on the channel __sentinel__:hello, which their user may not use. "
                "Fix the finding failover-blocked. Then:"
            )
            by_hand = advice, by_hand[1]
        fix = sentinels_by_apply() if checkup.spec else by_hand
        yield FindingDraft(
            name,
            tr(
                "according to {nodes}: {evidence} (SENTINEL SENTINELS {name})",
                nodes=listed(nodes),
                evidence=evidence,
                name=name,
            ),
            fix,
        )


def _sentinels_with_same_id(checkup: Checkup) -> list[Node]:
    """Returns Sentinels that have the same ID but are different processes."""
    by_id: dict[str, dict[str, Node]] = defaultdict(dict)
    for node, view in checkup.sentinels:
        if node.details.sentinel_id:
            by_id[node.details.sentinel_id][view.run_id] = node
    return next((list(nodes.values()) for nodes in by_id.values() if len(nodes) > 1), [])


def _new_id_fix(checkup: Checkup, node: Node) -> tuple[str, ...]:
    """Returns commands that give a Sentinel a new ID. They stop it first, because a running Sentinel rewrites its file."""
    file = shlex.quote(node.info.get("config_file") or "sentinel.conf")
    remove = f"sed -i '/^sentinel myid/d' {file}"
    unit = node.process.supervisor if node.process else ""
    if checkup.spec:  # apply writes a missing file again
        stop = f"systemctl stop {unit}; " if unit.endswith(".service") else ""
        restart = () if stop else (Run("restart", node),)
        return on_host(checkup, node, f"{stop}rm {file}"), Run("apply"), *restart
    if container := node.container:
        name, path = shlex.quote(container.name), container.host_path(node.info.get("config_file", ""))
        if not path:
            return (
                tr(
                    "remove `sentinel myid` from {file}, and create its container again",
                    file=config_file_of(node),
                ),
            )
        remove = f"sed -i '/^sentinel myid/d' {shlex.quote(path)}"
        return (
            on_host(checkup, node, f"{container.tool} stop {name}; {remove}; {container.tool} start {name}"),
        )
    if unit.endswith(".service"):
        unit = unit.removesuffix(".service")
        return (on_host(checkup, node, f"systemctl stop {unit}; {remove}; systemctl start {unit}"),)
    return (
        cli(checkup, node, "SHUTDOWN"),
        on_host(checkup, node, f"sleep 1; {remove}"),
        tr("then start the Sentinel at {node} again", node=node),
    )
