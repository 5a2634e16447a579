"""Failover: how many Sentinels there are, on which hosts, and whether they can agree."""

from __future__ import annotations

import shlex
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping

from redkeep.doctor.rules.dataloss import may_come_back, replicaof_risk, reset_risk
from redkeep.doctor.rules.fixes import (
    by_key,
    cli,
    explain_command,
    monitor_fix,
    on_host,
    reset_fix,
    start_advice,
)
from redkeep.doctor.rules.logins import sentinel_setting
from redkeep.doctor.rules.machines import machine, serves_remote
from redkeep.doctor.rules.registry import Fix, Issue, rule
from redkeep.model.checkup import Checkup, Node
from redkeep.model.finding import Command, listed
from redkeep.model.topology import Address, SentinelEntry, SentinelPeer
from redkeep.model.values import Value
from redkeep.planning.analysis.trust import is_loopback
from redkeep.planning.placing.placement import majority
from redkeep.planning.quorum import HIGHEST_EPOCH, epoch_of, votes

_MIN_SENTINELS = 3


Entry = tuple[Node, SentinelEntry]


class SentinelGroup(Value):
    """The Sentinels that monitor one primary under one name. Another group may use the same name.

    ``voters``: name or address -> host, for every Sentinel that any member lists.
    """

    name: str
    entries: tuple[tuple[Node, SentinelEntry], ...]
    voters: Mapping[str, str]

    @property
    def down(self) -> list[str]:
        """Voters that did not answer. A removed Sentinel counts as a voter until the others forget it."""
        return sorted(self.voters.keys() - {node.name for node, _ in self.entries})

    @property
    def majority(self) -> int:
        return majority(len(self.voters))


def sentinel_groups(checkup: Checkup) -> list[SentinelGroup]:
    by_name = by_key(
        (entry.name, (node, entry)) for node, view in checkup.sentinels for entry in view.monitored
    )
    return [
        SentinelGroup(name, tuple(members), _voters(checkup, members))
        for name, entries in by_name.items()
        for members in _split_groups(checkup, entries)
    ]


def monitored_primaries(checkup: Checkup, group: SentinelGroup) -> list[tuple[Node, list[Entry]]]:
    """Returns each running primary with the Sentinels that monitor it. A healthy group has one."""
    entries = by_key((str(checkup.at(e.address)), (n, e)) for n, e in group.entries)
    return [(node, entries[node.name]) for node, _ in checkup.primaries if node.name in entries]


def _split_groups(checkup: Checkup, entries: list[Entry]) -> list[list[Entry]]:
    """Splits entries into groups whose Sentinels list each other or monitor the same servers."""
    parts: list[tuple[set[str], list[Entry]]] = []
    for node, entry in entries:
        # collect the entry's Sentinels and servers, and the primaries of those servers
        others = [
            checkup.by_id(w.run_id) or checkup.at(w.address) or w.address for w in entry.sentinel_details
        ]
        servers = [checkup.at(a) or a for a in (entry.address, *(w.address for w in entry.replica_details))]
        primaries = [p for s in servers if isinstance(s, Node) and (p := checkup.primary_of(s))]
        known, members = {node.name, *map(str, (*others, *servers, *primaries))}, [(node, entry)]
        for part in [p for p in parts if p[0] & known]:
            parts.remove(part)
            known, members = known | part[0], [*part[1], *members]
        parts.append((known, members))
    return [members for _, members in parts]


def _voters(checkup: Checkup, entries: list[tuple[Node, SentinelEntry]]) -> dict[str, str]:
    voters = {node.name: machine(checkup, node) for node, _ in entries}
    for _, entry in entries:
        for watched in entry.sentinel_details:
            known = checkup.by_id(watched.run_id) or checkup.at(watched.address)
            if known is not None:
                voters[known.name] = machine(checkup, known)
            else:
                voters[str(watched.address)] = watched.address.host
    return voters


#: The fix for deployments that Redkeep manages.
_APPLY_FIX = "this starts Sentinels that are down, and removes those that are gone:", Command("redkeep apply")


def quorum_fix(checkup: Checkup, group: SentinelGroup, nodes: list[Node]) -> tuple[str, ...]:
    """Returns commands that set the quorum to the majority, unless a Sentinel is down and the count is uncertain."""
    if group.down and checkup.spec is not None:
        return _APPLY_FIX
    if group.down:
        return (
            f"first start {listed(group.down)}, or remove Sentinels that are gone for good (sentinel-ghost), then "
            "check again: the majority is counted from all listed Sentinels",
        )
    return sentinel_set(checkup, nodes, group.name, "quorum", str(group.majority))


def sentinel_set(checkup: Checkup, nodes: list[Node], name: str, *options: str) -> tuple[str, ...]:
    """Returns SENTINEL SET commands. Each Sentinel saves the change in its own file."""
    commands = tuple(cli(checkup, node, "SENTINEL", "SET", name, *options) for node in nodes)
    return ("redkeep apply sets it again; by hand:", *commands) if checkup.spec else commands


@rule("sentinels-too-few", "error", needs=("sentinel",))
def sentinels_too_few(checkup: Checkup) -> Iterator[Issue]:
    grouped: dict[str, list[SentinelGroup]] = defaultdict(list)
    for group in sentinel_groups(checkup):
        count = len(group.voters)
        host, most = Counter(group.voters.values()).most_common(1)[0]
        where = f"{listed(group.voters)} (SENTINEL SENTINELS)"
        if count < _MIN_SENTINELS:
            grouped[f"{count} Sentinel{'s' if count > 1 else ''}: {where}"].append(group)
        elif count - most < group.majority:
            grouped[
                f"{most} of {count} Sentinels are on host {host}, and {group.majority} must agree: {where}"
            ].append(group)
    for evidence, members in grouped.items():
        entry = members[0].entries[0][1]
        yield Issue(
            listed(g.name for g in members),
            evidence,
            f"run three Sentinels on three independent hosts, each with: sentinel monitor {entry.name} "
            f"{entry.address.host} {entry.address.port} 2"
            if checkup.spec is None
            else "write sentinels: 3 and at least three hosts into the deployment file, then run redkeep apply",
        )


@rule("quorum-too-low", "warning", needs=("sentinel",))
def quorum_too_low(checkup: Checkup) -> Iterator[Issue]:
    yield from _quorum(checkup, lambda quorum, needed: quorum < needed)


@rule("quorum-too-high", "warning", needs=("sentinel",))
def quorum_too_high(checkup: Checkup) -> Iterator[Issue]:
    yield from _quorum(checkup, lambda quorum, needed: quorum > needed)


def _quorum(checkup: Checkup, wrong: Callable[[int, int], bool]) -> Iterator[Issue]:
    grouped: dict[tuple[int, int], list[tuple[SentinelGroup, list[Node]]]] = defaultdict(list)
    for group in sentinel_groups(checkup):
        if len(monitored_primaries(checkup, group)) > 1:
            continue  # some of these Sentinels may belong to another deployment
        for quorum, nodes in by_key((entry.quorum, node) for node, entry in group.entries).items():
            if wrong(quorum, group.majority):
                grouped[quorum, len(group.voters)].append((group, nodes))
    for (quorum, count), members in grouped.items():
        yield Issue(
            listed(group.name for group, _ in members),
            f"quorum {quorum} at {listed(n for _, nodes in members for n in nodes)} (SENTINEL MASTER); there are {count} "
            f"Sentinels, and a majority is {majority(count)}",
            tuple(line for group, nodes in members for line in quorum_fix(checkup, group, nodes)),
        )


@rule("quorum-unreachable", "error", needs=("sentinel",))
def quorum_unreachable(checkup: Checkup) -> Iterator[Issue]:
    grouped: dict[tuple[str, str], list[Node]] = defaultdict(list)
    for group in sentinel_groups(checkup):
        for node, entry in group.entries:
            up, voters, needed = votes(entry)
            if up < needed:
                missing = f"; seen as down: {listed(down)}" if (down := entry.down_sentinels) else ""
                evidence = f"{up} of {voters} Sentinels are up, quorum {entry.quorum}, majority {majority(voters)}{missing}"
                grouped[group.name, evidence].append(node)
    clones = _clones(checkup)
    if clones:
        yield Issue(
            listed(clones),
            "these Sentinels have the same ID (SENTINEL MYID): their file was copied, including the sentinel myid line",
            (
                "give all but one Sentinel a new ID:",
                *(line for node in clones[1:] for line in _new_id(checkup, node)),
            ),
            about=tuple(clones),
            why="Each Sentinel mistakes the others for itself, so there is never a majority, and no failover can happen.",
        )
    for (name, evidence), nodes in grouped.items():
        if {n.name for n in nodes} <= {n.name for n in clones}:
            continue
        yield Issue(
            name,
            f"as {listed(nodes)} see it: {evidence} (SENTINEL SENTINELS {name})",
            _APPLY_FIX
            if checkup.spec is not None
            else (
                "start the missing Sentinels and open their port between their hosts. Replace any that is gone for good, "
                "using the same sentinel monitor line. Then check whether a failover is possible:",
                cli(checkup, nodes[0], "SENTINEL", "CKQUORUM", name),
            ),
        )


def _clones(checkup: Checkup) -> list[Node]:
    """Returns Sentinels that have the same ID but are different processes."""
    by_id: dict[str, dict[str, Node]] = defaultdict(dict)
    for node, view in checkup.sentinels:
        if node.details.sentinel_id:
            by_id[node.details.sentinel_id][view.run_id] = node
    return next((list(nodes.values()) for nodes in by_id.values() if len(nodes) > 1), [])


def _new_id(checkup: Checkup, node: Node) -> tuple[str, ...]:
    """Returns commands that give a Sentinel a new ID. It is stopped first, because it rewrites its file while it
    runs.
    """
    file = shlex.quote((node.live_view.info.get("config_file") if node.live_view else "") or "sentinel.conf")
    remove = f"sed -i '/^sentinel myid/d' {file}"
    unit = node.process.supervisor if node.process else ""
    if unit.endswith(".service"):
        unit = unit.removesuffix(".service")
        return (on_host(checkup, node, f"systemctl stop {unit}; {remove}; systemctl start {unit}"),)
    return (
        cli(checkup, node, "SHUTDOWN"),
        on_host(checkup, node, f"sleep 1; {remove}"),
        f"then start the Sentinel at {node} again",
    )


@rule("sentinel-epoch", "error", needs=("sentinel",))
def sentinel_epoch(checkup: Checkup) -> Iterator[Issue]:
    for group in sentinel_groups(checkup):
        if (epoch := max(epoch_of(entry) for _, entry in group.entries)) > HIGHEST_EPOCH:
            yield Issue(
                group.name,
                f"config-epoch {epoch} (SENTINEL MASTER {group.name}, which shows the highest ones as negative)",
                (
                    "stop applications from sending PUBLISH to __sentinel__:hello. Then stop all Sentinels, "
                    "remove the epochs from "
                    "their files, and start them. The commands are in:",
                    Command("redkeep explain sentinel-epoch"),
                ),
            )


@rule("sentinel-monitors-replica", "error", needs=("sentinel",))
def sentinel_monitors_replica(checkup: Checkup) -> Iterator[Issue]:
    for group in sentinel_groups(checkup):
        newest = max(e.config_epoch for _, e in group.entries)
        wrong = [
            (node, entry, primary)
            for node, entry in group.entries
            if entry.config_epoch == newest  # a Sentinel with an older epoch corrects itself
            and (server := checkup.at(entry.address))
            and (primary := checkup.primary_of(server))
            and primary.live_view
            and primary.live_view.role == "primary"
            and not replicaof_risk(server, primary)
        ]
        # a failover that has selected a replica changes the entry in a moment
        if not wrong or any("promoted" in w.flags for _, e in group.entries for w in e.replica_details):
            continue
        advice, commands = "make these Sentinels monitor the primary:", list[str]()
        for node, entry, primary in wrong:
            commands.append(cli(checkup, node, "SENTINEL", "REMOVE", entry.name))
            names = node.live_view.monitored_addresses if node.live_view else {}
            if other := next((name for name, a in names.items() if checkup.at(a) is primary), ""):
                advice = (
                    f"{other} already names the primary. Give applications that name, then remove this one:"
                )
            elif checkup.spec:
                commands = [Command("redkeep apply")]
            else:
                commands += monitor_fix(checkup, node, entry, primary)
        yield Issue(
            group.name,
            f"Sentinel monitors a replica: {listed(e.address for _, e, _ in wrong)} (SENTINEL MASTER {group.name} on "
            f"{listed(n for n, _, _ in wrong)}). The primary is {listed(p for _, _, p in wrong)} (INFO replication)",
            (advice, *commands),
            about=(group.name, *(a for _, e, _ in wrong for a in e.replicas)),
        )


def _mixed_deployments(checkup: Checkup, group: SentinelGroup) -> Issue | None:
    """Reports primaries that each have several Sentinels, and that no failover or replication history connects."""
    parts = monitored_primaries(checkup, group)
    ids = [
        p.live_view.info.get(k, "")
        for p, _ in parts
        if p.live_view
        for k in ("master_replid", "master_replid2")
    ]
    related = any(i.strip("0") and ids.count(i) > 1 for i in ids)
    epochs = {e.config_epoch for _, e in group.entries}
    if checkup.spec or len(parts) < 2 or related or len(epochs) > 1 or any(len(e) < 2 for _, e in parts):
        return None
    # RESET alone is not enough: Sentinels that still list a reset one announce themselves to it again
    moved = [(node, entry, primary) for primary, entries in parts[1:] for node, entry in entries]
    risk = next((r for _, e in group.entries if (r := reset_risk(checkup, e))), "")
    return Issue(
        group.name,
        "Sentinels of different deployments are mixed: "
        + "; ".join(f"{listed(n for n, _ in entries)} monitor {primary}" for primary, entries in parts)
        + ". These primaries share no replication history (INFO replication)",
        f"do not separate the Sentinels yet: {risk}. Fix that first"
        if risk
        else (
            "separate them. Paste all lines at once, because clients cannot look up the primary in between:",
            *(cli(checkup, node, "SENTINEL", "REMOVE", group.name) for node, _, _ in moved),
            *(cli(checkup, node, "SENTINEL", "RESET", group.name) for node, _ in parts[0][1]),
            *(line for item in moved for line in monitor_fix(checkup, *item)),
            "then give each deployment its own name and password, or a reused address mixes them again",
        ),
        about=(group.name, *(a for _, e in group.entries for a in e.replicas)),
        why="After the next failover, all Sentinels follow one primary. The servers of the other deployment become its "
        "replicas and lose their data.",
    )


@rule("sentinels-disagree", "error", needs=("sentinel",))
def sentinels_disagree(checkup: Checkup) -> Iterator[Issue]:
    all_groups = sentinel_groups(checkup)
    for name, count in Counter(group.name for group in all_groups).items():
        if count > 1:
            parts = [listed(node for node, _ in g.entries) for g in all_groups if g.name == name]
            yield Issue(
                name,
                f"{count} groups of Sentinels use this name, each for a different primary: {'; '.join(parts)}",
                "if these are two deployments, give each client only one group of Sentinels. To merge them, check which "
                "primary has the data (INFO keyspace) before you reconfigure any Sentinel",
                severity="warning",
                why="A client that has Sentinels of both groups sometimes uses one primary, and sometimes the other.",
            )
    for group in all_groups:
        if mixed := _mixed_deployments(checkup, group):
            yield mixed
            continue
        passwords = by_key(  # compared, and never shown
            (password, node)
            for node, _ in group.entries
            if (password := sentinel_setting(node, "auth-pass", group.name)) is not None
        )
        aspects = {
            "primary": by_key((str(checkup.at(e.address) or e.address), n) for n, e in group.entries),
            "quorum": by_key((str(e.quorum), n) for n, e in group.entries),
            "config-epoch": by_key((str(e.config_epoch), n) for n, e in group.entries),
            "auth-pass": passwords,
        }
        differing = {what: values for what, values in aspects.items() if len(values) > 1}
        if differing:
            yield Issue(
                group.name,
                "; ".join(_describe_difference(what, values) for what, values in differing.items()),
                _disagreement_fix(checkup, group, differing),
            )


def _describe_difference(what: str, values: dict[str, list[Node]]) -> str:
    if what == "auth-pass":
        first = next(filter(None, values))
        parts = [
            f"{'one' if value == first else 'another' if value else 'none'} for {listed(nodes)}"
            for value, nodes in values.items()
        ]
        return f"auth-pass differs: {', '.join(parts)} (their files)"
    summary = ", ".join(f"{value} by {listed(nodes)}" for value, nodes in values.items())
    return f"{what}: {summary} (SENTINEL MASTER)"


def _disagreement_fix(
    checkup: Checkup, group: SentinelGroup, differing: dict[str, dict[str, list[Node]]]
) -> tuple[str, ...]:
    lines: list[str] = []
    if "primary" in differing or "config-epoch" in differing:
        lines.append(_primary_advice(checkup, group))
    if "quorum" in differing and len(monitored_primaries(checkup, group)) < 2:
        wrong = [n for n, e in group.entries if e.quorum != group.majority]
        lines += quorum_fix(checkup, group, wrong)
    if "auth-pass" in differing:
        lines += sentinel_set(checkup, [n for n, _ in group.entries], group.name, "auth-pass", "PASSWORD")
    return tuple(lines)


def _primary_advice(checkup: Checkup, group: SentinelGroup) -> str:
    """Never suggests SENTINEL MONITOR: all other servers would become replicas of the named one and lose their data."""
    primaries = [node for node, _ in monitored_primaries(checkup, group)]
    if len(primaries) > 1:
        sizes = ", ".join(f"{n} has {n.live_view.keys} keys" for n in primaries if n.live_view)
        return (
            f"{sizes}. Find out which primary the applications write to. Save the data that only the other has before you "
            f"reconfigure a Sentinel: redkeep explain sentinels-disagree"
        )
    if len({e.config_epoch for _, e in group.entries}) == 1:
        return "with equal epochs, waiting does not help. Replace the wrong entries: redkeep explain sentinels-disagree"
    newest, entry = max(group.entries, key=lambda e: e[1].config_epoch)
    return (
        f"let the Sentinels reach each other and wait half a minute: the newest epoch wins ({entry.config_epoch} at "
        f"{newest})"
    )


@rule("sentinel-ghost", "warning", needs=("sentinel",))
def sentinel_ghost(checkup: Checkup) -> Iterator[Issue]:
    stale: dict[tuple[str, str, Address], dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for node, entry, kind, watched, reason in stale_entries(checkup):
        stale[entry.name, kind, watched.address][reason].append(node.name)
    for (name, kind, address), reasons in stale.items():
        names = [n for sentinels in reasons.values() for n in sentinels]
        evidence = "; ".join(
            f"{reason}, listed by {listed(sentinels)}" for reason, sentinels in reasons.items()
        )
        yield Issue(
            f"{kind} {address}",
            f"{evidence} (SENTINEL {'REPLICAS' if kind == 'replica' else 'SENTINELS'} {name})",
            _stale_entry_fix(checkup, name, kind, address, names),
            about=(address,),
        )


def _stale_entry_fix(checkup: Checkup, name: str, kind: str, address: Address, sentinels: list[str]) -> Fix:
    if checkup.spec is not None:
        return (
            "this starts the node if it belongs to the deployment, and otherwise removes it from the Sentinels' lists:",
            Command("redkeep apply"),
        )
    entries = [e for n, v in checkup.sentinels if n.name in sentinels for e in v.monitored if e.name == name]
    if kind == "replica" and any(
        w.address == address and may_come_back(checkup, w) for e in entries for w in e.replica_details
    ):
        return f"{start_advice(checkup, [address])}. If it is gone for good:", explain_command(
            "sentinel-ghost"
        )
    if reason := next((r for e in entries if (r := reset_risk(checkup, e))), ""):
        return (
            f"do not run SENTINEL RESET yet, because it also removes other entries: {reason}. Fix that first"
        )
    return reset_fix(checkup, name, sentinels)


def stale_entries(checkup: Checkup) -> Iterator[tuple[Node, SentinelEntry, str, SentinelPeer, str]]:
    """Yields (Sentinel, monitored primary, kind, stale entry, reason) for each stale replica or Sentinel entry."""
    for node, view in checkup.sentinels:
        for entry in view.monitored:
            pairs = [("replica", w) for w in entry.replica_details]
            pairs += [("Sentinel", w) for w in entry.sentinel_details]
            for kind, watched in pairs:
                if reason := _why_stale(checkup, entry, kind, watched):
                    yield node, entry, kind, watched, reason


def _why_stale(checkup: Checkup, entry: SentinelEntry, kind: str, watched: SentinelPeer) -> str:
    """Returns why this entry is stale; empty if it is valid."""
    if is_loopback(watched.address.host) and serves_remote(checkup):
        return "a loopback address"
    visit = checkup.visits.get(watched.address)
    if "s_down" in watched.flags and (visit is None or not visit.connects):
        return f"gone: {visit.detail if visit and visit.detail else 'it does not answer'}"
    node = checkup.at(watched.address)
    view = node.live_view if node else None
    if node is None or view is None:
        return ""
    if (kind == "Sentinel") != (view.role == "sentinel"):
        return f"it is a {view.role} now"
    if kind == "Sentinel":
        watches = {e.name for e in view.monitored}
        return "" if entry.name in watches else f"it does not watch {entry.name} any more"
    primary = checkup.at(entry.address)
    upstream = checkup.primary_of(node)
    if primary is None or view.role == "primary" or upstream is None or upstream is primary:
        return ""
    return f"it follows {upstream.name}, which is not the primary of {entry.name}"
