"""The rule on replicas that follow the wrong server, and on shards with two primaries."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import cli, explain_command
from redkeep.doctor.rulehelpers.dataloss import replicaof_risk
from redkeep.doctor.rulehelpers.promotion import promote_by_hand
from redkeep.doctor.rulehelpers.sentinelfixes import repoint_fix
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.copies.comparison import Copy, best_of
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.grouping import by_key
from redkeep.model.topology import Address, NodeView
from redkeep.wire.commandlog import without_port

#: A Sentinel names its connections sentinel-ID-cmd and sentinel-ID-pubsub, with this number of characters of its ID.
_ID_IN_NAME = 8
#: A Sentinel sends PING each second. A connection that is idle for longer than this is from one that is gone.
_MAX_PING_PAUSE_S = 10


@rule("wrong-primary", "error")
def wrong_primary(checkup: Checkup) -> Iterator[FindingDraft]:
    listed_addresses = {a for _, entry in checkup.monitored for a in (entry.address, *entry.replicas)}
    chains = [_replication_chain(checkup, node) for node, _ in checkup.replicas]
    by_loop = by_key((frozenset(map(str, loop)), chain) for chain in chains if (loop := _loop_at_end(chain)))
    for same_loop in by_loop.values():
        yield _loop_finding(checkup, _loop_at_end(same_loop[0]), [chain[0] for chain in same_loop])
    for (node, view), chain in zip(checkup.replicas, chains, strict=True):
        if not _loop_at_end(chain) and (mismatch := _primary_mismatch(checkup, chain, view)):
            expected, evidence = mismatch
            # if no Sentinel lists the address that the replica follows, this finding also explains a failure there
            unlisted = checkup.sentinels and not checkup.spec and view.primary not in listed_addresses
            about = (node, str(view.primary)) if unlisted else (node,)
            yield FindingDraft(node.name, evidence, _replicaof_fix(checkup, node, expected), about=about)
    yield from _unlisted_primaries(checkup, listed_addresses)
    yield from _claimed_by_other_sentinels(checkup)
    among_replicas = list(_primaries_among_replicas(checkup))
    yield from among_replicas
    several_primaries = len(checkup.primaries) - len(among_replicas) > 1
    if checkup.spec and checkup.spec.mode != "cluster" and several_primaries:
        names = [n.name for n, _ in checkup.primaries]
        yield FindingDraft(
            listed(names),
            tr("{count} primaries (INFO replication), but the deployment file has one", count=len(names)),
            (
                tr(
                    "{keys}: check which primary clients use, and save the data that only the others have",
                    keys=_key_counts(n for n, _ in checkup.primaries),
                ),
                explain_command("wrong-primary"),
            ),
            why=tr(
                "Clients might write to either primary. The one that later becomes a replica loses all its writes."
            ),
        )


def _claimed_by_other_sentinels(checkup: Checkup) -> Iterator[FindingDraft]:
    """A Sentinel never forgets a replica's address. If another group reuses it, both groups reconfigure that server."""
    for node, view in checkup.replicas:
        primary = checkup.primary_of(node)
        if view.cluster or primary is None or primary.role != "primary" or primary.details.blocked:
            continue
        if primary.details.refused.keys() & {"client list", "details"}:
            continue
        shard = {each.name for each in checkup.shard_of(primary)}
        own = set(_connected_sentinels(primary))
        for sentinel, entry in checkup.monitored:  # also those that cannot reach the primary now
            if str(checkup.at(entry.address)) in shard:
                ids = (sentinel.details.sentinel_id, *(peer.run_id for peer in entry.sentinel_details))
                own |= {each[:_ID_IN_NAME] for each in ids}
        if others := {key: host for key, host in _connected_sentinels(node).items() if key not in own}:
            yield FindingDraft(
                node.name,
                tr(
                    "Sentinels on {hosts} watch this replica, but not its primary {primary}. Their IDs begin with "
                    "{ids} (CLIENT LIST)",
                    hosts=listed(others.values()),
                    primary=primary,
                    ids=listed(others),
                ),
                tr(
                    "if the replica belongs to {primary}, run SENTINEL RESET with their primary's name on each of "
                    "those Sentinels, 30 seconds apart, while it follows {primary}",
                    primary=primary,
                ),
                why=tr(
                    "These Sentinels probably list its address as a replica of another primary. They then pull it to "
                    "that primary again and again. Each time it loses all keys, and a failover to it would lose them too."
                ),
            )


def _connected_sentinels(node: Node) -> dict[str, str]:
    """Returns the start of each one's ID -> its IP address."""
    return {
        name[1]: without_port(client.get("addr", ""))
        for client in node.details.clients
        if (name := re.fullmatch(r"sentinel-([0-9a-f]{8})-cmd", client.get("name", "")))
        if number(client.get("idle")) <= _MAX_PING_PAUSE_S
    }


def _primaries_among_replicas(checkup: Checkup) -> Iterator[FindingDraft]:
    """Reports primaries that Sentinels list as replicas."""
    listings = by_key(
        (node.name, (sentinel, entry.name, primary))
        for sentinel, entry in checkup.monitored
        if not entry.flags & {"failover_in_progress", "o_down", "s_down"}  # otherwise the roles are changing
        if (primary := checkup.at(entry.address)) and primary.role == "primary"
        for peer in entry.replica_details
        if (node := checkup.at(peer.address)) and node is not primary and node.role == "primary"
    )
    for server, reports in listings.items():
        _, name, primary = reports[0]
        sentinels = [s for s, other_name, other in reports if other_name == name and other is primary]
        yield FindingDraft(
            server,
            tr(
                "role master (INFO replication), but {sentinels} list it as a replica of {name} at {primary} "
                "(SENTINEL REPLICAS)",
                sentinels=listed(sentinels),
                name=name,
                primary=primary,
            ),
            _replicaof_fix(checkup, checkup.by_name[server], primary),
            why=tr(
                "Clients might write to this server. These writes are lost when it becomes a replica again. Sentinels "
                "normally demote it within seconds. If it stays a primary, it is refusing their commands."
            ),
        )


def _primary_mismatch(checkup: Checkup, chain: list[Node], view: NodeView) -> tuple[Node, str] | None:
    """Returns the correct primary and the evidence, or ``None`` if ``chain[0]`` already follows the correct primary."""
    if len(chain) > 2:
        return chain[-1], tr(
            "follows a replica: {chain} (INFO replication)", chain=" -> ".join(n.name for n in chain)
        )
    monitored = {(entry.name, entry.address) for _, entry in checkup.monitored}
    if view.cluster or len(monitored) != 1:
        return None
    _, address = monitored.pop()
    expected, primary = checkup.at(address), checkup.primary_of(chain[0])
    if address == view.primary or expected is None or expected is primary or expected is chain[0]:
        return None
    if primary is not None and checkup.primary_of(expected) is primary:
        return None  # the Sentinels are wrong, which the rule sentinel-monitors-replica reports
    return expected, tr(
        "follows {primary} (INFO replication), but the Sentinels monitor {expected}",
        primary=view.primary,
        expected=expected,
    )


def _unlisted_primaries(checkup: Checkup, listed_addresses: set[Address]) -> Iterator[FindingDraft]:
    """Reports a former primary that restarted at a new address, where the Sentinels cannot find and demote it."""
    entries = [e for _, e in checkup.monitored]
    primary = checkup.at(entries[0].address) if len({e.address for e in entries}) == 1 else None
    if checkup.spec or primary is None or primary.role != "primary":
        return
    gone = {a for e in entries for a in e.replicas if checkup.connection_failed_at(a)}
    known = {str(checkup.at(address)) for address in listed_addresses}
    for node, view in checkup.primaries if gone else ():
        if node.name not in known and not view.cluster and not view.replicas:
            yield FindingDraft(
                node.name,
                tr(
                    "it is a second primary besides {primary} (INFO replication). The Sentinels do not list it, but list "
                    "{gone}, where nothing answers (SENTINEL REPLICAS)",
                    primary=primary,
                    gone=listed(gone),
                ),
                _replicaof_fix(checkup, node, primary),
                about=(node, *gone) if len(gone) == 1 else (node,),
                why=tr(
                    "It is probably the former primary at a new address, where the Sentinels cannot demote it. Clients "
                    "might write to either primary."
                ),
            )


def _replication_chain(checkup: Checkup, replica: Node) -> list[Node]:
    """Returns the replica, the server that it follows, and so on. In a loop, the last server occurs twice."""
    chain = [replica]
    while not _loop_at_end(chain) and (primary := checkup.primary_of(chain[-1])):
        chain.append(primary)
    return chain


def _loop_at_end(chain: list[Node]) -> list[Node]:
    """Returns the servers at the end of the chain that follow each other; none if it ends at a primary."""
    return chain[chain.index(chain[-1]) : -1]


def _loop_finding(checkup: Checkup, loop: list[Node], replicas: list[Node]) -> FindingDraft:
    """Reports servers that follow each other in a ``loop``. ``replicas`` are these servers and their replicas."""
    monitored = {str(checkup.at(e.address)) for _, e in checkup.monitored}
    choices = [new for new in replicas if not any(replicaof_risk(n, new) for n in replicas if n is not new)]
    fix: Fix = (
        tr(
            "{keys}: choose the server with the newest data as primary, and save a copy of the others",
            keys=_key_counts(replicas),
        ),
        explain_command("wrong-primary"),
    )
    choices.sort(key=lambda n: (n.name not in monitored, n not in loop))
    if new := best_of((n, n.live_view.copy if n.live_view else Copy(0)) for n in choices):
        others = [n for n in replicas if checkup.primary_of(n) is not new]
        fix = (
            tr("make the server with the newest data the primary:"),
            *promote_by_hand(checkup, new, others),
        )
    return FindingDraft(
        listed(loop),
        tr(
            "replicates in a loop: {loop} (INFO replication)",
            loop=" -> ".join(n.name for n in (*loop, loop[0])),
        ),
        fix,
        about=replicas,
        why=tr("None of these servers is a primary, so all writes are refused (READONLY)."),
    )


def _replicaof_fix(checkup: Checkup, node: Node, wanted: Node) -> Fix:
    """Returns the commands that make ``node`` a replica of ``wanted``, or only advice if ``node`` would lose data."""
    if lost := replicaof_risk(node, wanted):
        return (
            tr(
                "first decide which data to keep: {lost}, and replication replaces all data on {node}",
                lost=lost,
                node=node,
            ),
            explain_command("wrong-primary"),
        )
    if wanted.cluster:
        return cli(checkup, node, "CLUSTER", "REPLICATE", wanted.cluster.my_id)
    return repoint_fix(checkup, wanted, [node])


def _key_counts(nodes: Iterable[Node]) -> str:
    return ", ".join(tr("{node} {keys} keys", node=node, keys=node.keys) for node in nodes)
