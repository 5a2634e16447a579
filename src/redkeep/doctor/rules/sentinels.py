"""Rules on the number of Sentinels, and on what they monitor and list. See also ``quorum.py``."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator
from functools import partial

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.repairs.sentinelrepairs import reset_sentinel
from redkeep.doctor.rulehelpers.commands import cli, explain_command
from redkeep.doctor.rulehelpers.dataloss import might_come_back, replicaof_risk, reset_risk
from redkeep.doctor.rulehelpers.logins import sentinel_setting
from redkeep.doctor.rulehelpers.sentinelfixes import (
    monitor_fix,
    quorum_fix,
    remove_command,
    reset_fix,
    sentinel_password_fix,
)
from redkeep.doctor.rulehelpers.sentinelgroups import (
    MIN_SENTINELS,
    SentinelAndEntry,
    SentinelGroup,
    monitored_primaries,
    sentinel_groups,
    stale_peers,
)
from redkeep.doctor.rulehelpers.startadvice import start_advice
from redkeep.messages import tr, trn
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.grouping import by_key
from redkeep.model.topology import Address
from redkeep.planning.failover.quorum import MAX_PLAUSIBLE_EPOCH, epoch_of


@rule("sentinels-too-few", "error", needs=("sentinel",))
def sentinels_too_few(checkup: Checkup) -> Iterator[FindingDraft]:
    by_evidence: dict[str, list[SentinelGroup]] = defaultdict(list)
    for group in sentinel_groups(checkup):
        count = len(group.voters)
        host, count_on_host = Counter(group.voters.values()).most_common(1)[0]
        where = tr("{sentinels} (SENTINEL SENTINELS)", sentinels=listed(group.voters))
        if count < MIN_SENTINELS:
            by_evidence[trn("{count} Sentinel", "{count} Sentinels", count) + f": {where}"].append(group)
        elif count - count_on_host < group.majority:
            problem = tr(
                "{count_on_host} of {count} Sentinels are on host {host}, and {majority} must agree",
                count_on_host=count_on_host,
                count=count,
                host=host,
                majority=group.majority,
            )
            by_evidence[f"{problem}: {where}"].append(group)
    for evidence, groups in by_evidence.items():
        _, entry = groups[0].entries[0]
        monitor = f"sentinel monitor {entry.name} {entry.address.host} {entry.address.port} 2"
        fix = tr("run three Sentinels on three independent hosts, each with: {monitor}", monitor=monitor)
        if checkup.spec:
            fix = tr(
                "write `sentinels: 3` and at least three hosts into the deployment file, then run {apply}",
                apply=Run("apply"),
            )
        yield FindingDraft(listed(group.name for group in groups), evidence, fix)


@rule("sentinel-epoch", "error", needs=("sentinel",))
def sentinel_epoch(checkup: Checkup) -> Iterator[FindingDraft]:
    for group in sentinel_groups(checkup):
        if (epoch := max(epoch_of(entry) for _, entry in group.entries)) > MAX_PLAUSIBLE_EPOCH:
            evidence = tr(
                "config-epoch {epoch} (SENTINEL MASTER {group}, which shows the highest ones as negative)",
                epoch=epoch,
                group=group.name,
            )
            advice = tr(
                "stop applications from sending PUBLISH to __sentinel__:hello. Then stop all Sentinels, remove the "
                "epochs from their files, and start them. The commands are in:"
            )
            yield FindingDraft(group.name, evidence, (advice, explain_command("sentinel-epoch")))


@rule("sentinel-monitors-replica", "error", needs=("sentinel",))
def sentinel_monitors_replica(checkup: Checkup) -> Iterator[FindingDraft]:
    for group in sentinel_groups(checkup):
        newest = max(e.config_epoch for _, e in group.entries)
        wrong = [
            (node, entry, primary)
            for node, entry in group.entries
            if entry.config_epoch == newest  # a Sentinel with an older epoch corrects itself
            and (server := checkup.at(entry.address))
            and (primary := checkup.primary_of(server))
            and primary.role == "primary"
            and not replicaof_risk(server, primary)
        ]
        # a failover that has selected a replica will soon change the monitored address
        if not wrong or any("promoted" in peer.flags for _, e in group.entries for peer in e.replica_details):
            continue
        advice, commands = tr("make these Sentinels monitor the primary:"), list[str]()
        for node, entry, primary in wrong:
            commands.append(remove_command(checkup, node, entry.name, primary))
            names = node.live_view.monitored_addresses if node.live_view else {}
            if other := next((name for name, a in names.items() if checkup.at(a) is primary), ""):
                advice = tr(
                    "{other} already refers to the primary. Give applications that name, then remove {name}:",
                    other=other,
                    name=entry.name,
                )
            elif checkup.spec:
                commands = [Run("apply")]
            else:
                commands += monitor_fix(checkup, node, entry, primary)
        yield FindingDraft(
            group.name,
            tr(
                "Sentinel monitors a replica: {replicas} (SENTINEL MASTER {group} on "
                "{sentinels}). The primary is {primaries} (INFO replication)",
                replicas=listed(e.address for _, e, _ in wrong),
                group=group.name,
                sentinels=listed(n for n, _, _ in wrong),
                primaries=listed(p for _, _, p in wrong),
            ),
            (advice, *commands),
            about=(group.name, *(a for _, e, _ in wrong for a in e.replicas)),
        )


def _mixed_deployments(checkup: Checkup, group: SentinelGroup) -> FindingDraft | None:
    """Returns a finding if Sentinels of different deployments list each other.

    The sign is that several primaries each have two or more Sentinels, but share no failover or replication history.
    """
    parts = monitored_primaries(checkup, group)
    ids = [primary.info.get(k, "") for primary, _ in parts for k in ("master_replid", "master_replid2")]
    related = any(i.strip("0") and ids.count(i) > 1 for i in ids)
    epochs = {e.config_epoch for _, e in group.entries}
    if checkup.spec or len(parts) < 2 or related or len(epochs) > 1 or any(len(e) < 2 for _, e in parts):
        return None
    # RESET alone is not enough: the other Sentinels would announce themselves to the reset Sentinel again
    moved = [(node, entry, primary) for primary, entries in parts[1:] for node, entry in entries]
    risk = next((r for _, e in group.entries if (r := reset_risk(checkup, e))), "")
    return FindingDraft(
        group.name,
        tr("Sentinels of different deployments are mixed: ")
        + "; ".join(
            tr("{sentinels} monitor {primary}", sentinels=listed(n for n, _ in entries), primary=primary)
            for primary, entries in parts
        )
        + tr(". These primaries share no replication history (INFO replication)"),
        tr("do not separate the Sentinels yet: {risk}. Fix that first", risk=risk)
        if risk
        else (
            tr(
                "separate them. Paste all lines at once, because clients cannot look up the primary in between:"
            ),
            *(remove_command(checkup, node, group.name, primary) for node, _, primary in moved),
            *(cli(checkup, node, "SENTINEL", "RESET", group.name) for node, _ in parts[0][1]),
            *(line for item in moved for line in monitor_fix(checkup, *item)),
            tr("then give each deployment its own name and password, or a reused address mixes them again"),
        ),
        about=(group.name, *(a for _, e in group.entries for a in e.replicas)),
        why=tr(
            "After the next failover, all Sentinels follow one primary. The servers of the other deployment become its "
            "replicas and lose their data."
        ),
    )


@rule("sentinels-disagree", "error", needs=("sentinel",))
def sentinels_disagree(checkup: Checkup) -> Iterator[FindingDraft]:
    all_groups = sentinel_groups(checkup)
    for name, count in Counter(group.name for group in all_groups).items():
        if count > 1:
            parts = [listed(g.sentinels) for g in all_groups if g.name == name]
            yield FindingDraft(
                name,
                tr(
                    "{count} groups of Sentinels use this name, each for a different primary: {groups}",
                    count=count,
                    groups="; ".join(parts),
                ),
                tr(
                    "if these are two deployments, give each client only one group of Sentinels. To merge them, check which "
                    "primary has the data (INFO keyspace) before you reconfigure any Sentinel"
                ),
                severity="warning",
                why=tr(
                    "A client that has Sentinels of both groups sometimes uses one primary, and sometimes the other."
                ),
            )
    for group in all_groups:
        if mixed := _mixed_deployments(checkup, group):
            yield mixed
            continue
        passwords = by_key(  # the finding never shows the passwords
            (password, node)
            for node in group.sentinels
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
            evidence = "; ".join(_describe_difference(what, values) for what, values in differing.items())
            yield FindingDraft(group.name, evidence, _disagreement_fix(checkup, group, differing))


def _describe_difference(what: str, values: dict[str, list[Node]]) -> str:
    if what == "auth-pass":
        first = next(filter(None, values))
        parts = [
            (
                tr("one for {sentinels}")
                if value == first
                else tr("another for {sentinels}")
                if value
                else tr("none for {sentinels}")
            ).format(sentinels=listed(nodes))
            for value, nodes in values.items()
        ]
        return tr("auth-pass differs: {parts} (in their configuration files)", parts=", ".join(parts))
    summary = ", ".join(
        tr("{value} by {nodes}", value=value, nodes=listed(nodes)) for value, nodes in values.items()
    )
    return tr(
        "{what}: {summary} (SENTINEL MASTER)", what=tr(what) if what == "primary" else what, summary=summary
    )


def _disagreement_fix(checkup: Checkup, group: SentinelGroup, differing: Collection[str]) -> Fix:
    lines: list[str] = []
    if "primary" in differing or "config-epoch" in differing:
        lines.append(_primary_advice(checkup, group))
    if "quorum" in differing and len(monitored_primaries(checkup, group)) < 2:
        wrong = [n for n, e in group.entries if e.quorum != group.majority]
        lines += quorum_fix(checkup, group, wrong)
    if "auth-pass" in differing:
        server = checkup.at(group.entries[0][1].address) or group.sentinels[0]
        lines += sentinel_password_fix(checkup, group.sentinels, group.name, server)
    return lines


def _primary_advice(checkup: Checkup, group: SentinelGroup) -> str:
    """Returns advice for Sentinels that disagree on the primary.

    It never suggests SENTINEL MONITOR: all other servers would become replicas of that primary and lose their data.
    """
    primaries = [node for node, _ in monitored_primaries(checkup, group)]
    if len(primaries) > 1:
        sizes = ", ".join(tr("{node} has {keys} keys", node=n, keys=n.keys) for n in primaries)
        return tr(
            "{sizes}. Find out which primary the applications write to. Save the data that only the other has "
            "before you reconfigure a Sentinel: {explain}",
            sizes=sizes,
            explain=Run("explain", "sentinels-disagree"),
        )
    if len({e.config_epoch for _, e in group.entries}) == 1:
        return tr(
            "with equal epochs, waiting does not help. Replace the wrong entries: {explain}",
            explain=Run("explain", "sentinels-disagree"),
        )
    newest, entry = max(group.entries, key=lambda e: e[1].config_epoch)
    return tr(
        "let the Sentinels reach each other and wait half a minute: the newest epoch wins ({config_epoch} at "
        "{newest})",
        config_epoch=entry.config_epoch,
        newest=newest,
    )


@rule("sentinel-ghost", "warning", needs=("sentinel",))
def sentinel_ghost(checkup: Checkup) -> Iterator[FindingDraft]:
    stale = by_key(
        ((entry.name, kind, peer.address), (reason, node, entry))
        for node, entry in checkup.monitored
        for kind, peer, reason in stale_peers(checkup, entry)
    )
    for (name, kind, address), listings in stale.items():
        by_reason = by_key((reason, (node, entry)) for reason, node, entry in listings)
        evidence = "; ".join(
            tr("{reason}, listed by {sentinels}", reason=r, sentinels=listed(n for n, _ in same))
            for r, same in by_reason.items()
        )
        entries = [pair for same in by_reason.values() for pair in same]
        yield FindingDraft(
            kind + f" {address}",
            tr("{evidence} (SENTINEL {kind}S {name})", evidence=evidence, kind=kind.upper(), name=name),
            _stale_peer_fix(checkup, kind, address, entries),
            about=(address,),
            repairs=[partial(reset_sentinel, node, entry) for node, entry in entries],
        )


def _stale_peer_fix(checkup: Checkup, kind: str, address: Address, entries: list[SentinelAndEntry]) -> Fix:
    if checkup.spec is not None:
        advice = tr(
            "this starts the node if it belongs to the deployment, and otherwise removes it from the Sentinels' lists:"
        )
        return advice, Run("apply")
    replicas = [peer for _, entry in entries for peer in entry.replica_details if peer.address == address]
    if kind == "replica" and any(might_come_back(checkup, peer) for peer in replicas):
        advice = tr("{advice}. If it is gone for good:", advice=start_advice(checkup, [address]))
        return advice, explain_command("sentinel-ghost")
    if risk := next((r for _, entry in entries if (r := reset_risk(checkup, entry))), ""):
        return tr(
            "do not run SENTINEL RESET yet, because it also removes other entries: {risk}. Fix that first",
            risk=risk,
        )
    return reset_fix(checkup, entries[0][1].name, [node for node, _ in entries])
