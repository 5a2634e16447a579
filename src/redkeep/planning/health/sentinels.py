"""Whether the Sentinels would replace a failed primary: what they watch, where they are logged in, and their votes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.health import Advice, Condition, for_the_fix, to_repair
from redkeep.model.topology import Observed, SentinelEntry
from redkeep.model.troubles import Kind
from redkeep.planning.desired import Desired
from redkeep.planning.failover.quorum import failover_conditions, refusing_peers
from redkeep.planning.health.writewarnings import failed_saves
from redkeep.planning.placement.assignment import majority

#: (Sentinel, server) -> whether the Sentinel is logged in there as its own user. A pair is missing if that is unknown.
Logins = Mapping[tuple[str, str], bool]
#: The commands with which a Sentinel watches the nodes, asks for votes, and changes a server's role.
_SENT_BY_SENTINELS = {
    *("AUTH", "PING", "INFO", "PUBLISH", "SUBSCRIBE", "SENTINEL"),
    *("MULTI", "SLAVEOF", "REPLICAOF", "CONFIG", "CLIENT", "EXEC"),
}


def sentinel_conditions(desired: Desired, observed: Observed, logins: Logins) -> Iterator[Condition]:
    """Judges the nodes that answer. ``nodes.py`` reports the others."""

    def condition(name: str, fact: str, kind: Kind = "sentinels-disagree") -> Condition:
        advice = to_repair() if kind == "sentinel-broken" else for_the_fix()
        return Condition.unless(fact, "failover", name, kind, advice)

    if not desired.sentinels:
        return
    entries = desired.sentinel_entries(observed.nodes)
    sentinels = [n.name for n in desired.sentinels if n.name in observed.views]
    servers = [n for n in desired.servers if n.name in observed.views]
    primaries = [n for n in servers if observed.views[n.name].role == "primary"]

    idle = listed(name for name in sentinels if name not in entries)
    yield condition(
        tr("every Sentinel watches the primary"),
        idle and tr("the primary is not watched by {sentinels}", sentinels=idle),
        "sentinel-broken",
    )
    watched = {entry.address for entry in entries.values()}
    names = listed(sorted(node.name if (node := desired.at(a)) else str(a) for a in watched))
    agree = len(watched) < 2 and (not primaries or all(desired.at(a) in primaries for a in watched))
    yield condition(
        tr("the Sentinels agree on the primary"),
        ""
        if agree
        else tr(
            "the Sentinels watch {names}, but the primary is {primaries}",
            names=names,
            primaries=listed(n.name for n in primaries),
        )
        if primaries
        else tr("the Sentinels watch {names}, but the primary is down", names=names),
    )

    def not_seen(entry: SentinelEntry) -> set[str]:
        """The nodes that answer Redkeep, but that this Sentinel does not list, or lists as down."""
        peers = (*entry.replica_details, *entry.sentinel_details)
        up = [p.address for p in peers if not p.flags & {"s_down", "o_down"}]
        up += [] if entry.flags & {"s_down", "o_down"} else [entry.address]
        return {*sentinels, *(n.name for n in servers)} - {node.name for a in up if (node := desired.at(a))}

    # These answer PING with MISCONF. ``data.py`` and ``writes.py`` report that.
    not_saving = {n.name for n in servers if failed_saves(observed.views[n.name])}
    unseen = {name: not_seen(entry) - {name} for name, entry in entries.items()}
    pairs = [(sentinel, server.name) for sentinel in entries for server in servers]
    # A Sentinel does not try to log in to a server that it has not discovered yet.
    known = {
        s: {n.name for a in (e.address, *e.replicas) if (n := desired.at(a))} for s, e in entries.items()
    }
    refused = [(s, server) for s, server in pairs if logins.get((s, server)) is False and server in known[s]]
    refused += [
        (name, node.name)
        for name, entry in entries.items()
        for address in refusing_peers(entry)
        if (node := desired.at(address)) and node.name in observed.views.keys() - not_saving
    ]
    title = tr("every Sentinel is logged in to every server")
    yield condition(
        title,
        _pairs(refused, tr("{sentinels} cannot log in to {others}")) if refused else "",
        "sentinel-broken",
    )
    if unknown := [pair for pair in pairs if pair not in logins]:
        fact = _pairs(unknown, tr("it is not known whether {sentinels} can log in to {others}"))
        yield Condition("failover", title, "unknown", "no-failover", fact, (for_the_fix(),))
    missed = [
        (s, other) for s, others in unseen.items() for other in sorted(others) if (s, other) not in refused
    ]
    for name, of_sentinels in (
        (tr("every Sentinel knows the others"), True),
        (tr("every Sentinel knows all replicas"), False),
    ):
        these = [pair for pair in missed if (pair[1] in sentinels) == of_sentinels]
        yield condition(name, _pairs(these, tr("{sentinels} cannot see {others}")) if these else "")

    yield from failover_conditions(desired, observed.nodes)
    # After a jump of the clock or a stall, a Sentinel is in TILT mode for 30 s, and takes part in no failover.
    tilted = [name for name in entries if observed.views[name].info.get("sentinel_tilt") == "1"]
    needed = max(desired.spec.quorum, majority(len(desired.sentinels)))
    if len(entries) - len(tilted) < needed:
        fact = tr(
            "{count} of {total} Sentinels can vote, and {needed} must agree",
            count=len(entries) - len(tilted),
            total=len(desired.sentinels),
            needed=needed,
        )
        fact += (
            tr(
                ": TILT mode on {sentinels} ends 30 s after a stall or a jump of the clock",
                sentinels=listed(tilted),
            )
            if tilted
            else ""
        )
        all_seen = len(observed.facts) == len(observed.hosts)
        yield Condition(
            "failover",
            tr("enough Sentinels can vote"),
            "no" if all_seen else "unknown",
            "no-failover",
            fact,
            (for_the_fix(),),
        )


def renamed_command_conditions(desired: Desired, observed: Observed) -> Iterator[Condition]:
    """Whether the Sentinels send commands by their real names. Redkeep's servers have no other names."""
    renamed = [
        (node.name, command)
        for node in desired.sentinels
        if (facts := observed.facts.get(node.host))
        for key in facts.sentinel_settings.get(node.paths.folder, {})
        if key.startswith(f"rename-command {desired.spec.name} ")
        and (command := key.rpartition(" ")[2].upper()) in _SENT_BY_SENTINELS
    ]
    if renamed:
        problem = _pairs(
            renamed,
            tr(
                "the servers do not know the name under which {sentinels} would send {others} (rename-command)"
            ),
        )
        yield Condition(
            "failover",
            tr("the Sentinels use the commands' real names"),
            "no",
            "sentinel-broken",
            problem,
            (to_repair(),),
        )


#: Without one of these, a Sentinel cannot change a server's role (``sentinelSendSlaveOf`` in sentinel.c).
FAILOVER_COMMANDS = ("SLAVEOF", "MULTI", "EXEC")


def lacking_command_conditions(desired: Desired, lacking: Mapping[str, list[str]]) -> Iterator[Condition]:
    for name, commands in sorted(lacking.items()):
        if commands:
            restart = Run("restart", name).conditional
            fact = tr(
                "{node} lacks {commands}, so the Sentinels cannot change its role",
                node=name,
                commands=listed(commands),
            )
            action = tr("Remove rename-command from {file}, then", file=desired.node(name).paths.own_config)
            yield Condition(
                "failover",
                tr("the servers have the commands of a failover"),
                "no",
                "failover-barred",
                fact,
                (Advice(action, restart),),
                by_hand=True,
            )


def _pairs(pairs: list[tuple[str, str]], template: str) -> str:
    """Returns a text such as "a:26379, b:26379 cannot log in to a:6379"."""
    subjects, objects = (dict.fromkeys(names) for names in zip(*pairs, strict=True))
    return template.format(sentinels=listed(subjects), others=listed(objects))
