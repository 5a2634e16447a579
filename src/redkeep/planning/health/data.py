"""Whether the data is safe: each server saves it, each replica has all of it, and no hash slot is half moved."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import tr, trn
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import number
from redkeep.model.health import (
    Advice,
    Condition,
    for_the_fix,
)
from redkeep.model.topology import Observed
from redkeep.planning.desired import Desired
from redkeep.planning.health.writewarnings import failed_saves, refusals
from redkeep.planning.replication.differingkeys import differing_replicas, open_slots

#: A replica reports its offset every second. This is the default of ``min-replicas-max-lag``.
MAX_SILENCE_S = 10


def data_conditions(desired: Desired, observed: Observed) -> Iterator[Condition]:
    servers = list(desired.answering_servers(observed))
    failing = frozenset(
        node.name
        for node, view in servers
        if failed_saves(view)
        # A primary that refuses writes for this reason is reported already.
        and not (view.role == "primary" and any(refusals(node.name, view)))
    )
    if failing:
        fact = tr("{nodes}: the last save to the disk has failed", nodes=listed(sorted(failing)))
        # Such a server answers Sentinels with errors.
        yield Condition(
            "nodes",
            tr("every server saves its data"),
            "no",
            "save-failed",
            fact,
            (for_the_fix(),),
            stops=failing,
        )
    lagging = listed(
        replica.name
        for _, view in servers
        for line in view.replicas
        if line.state == "online"
        and line.lag > (number(view.config.get("min-replicas-max-lag")) or MAX_SILENCE_S)
        and (replica := desired.at(line.address))
        and replica.name in observed.views
    )
    if lagging:
        fact = tr("{nodes}: the replica no longer confirms its primary's writes", nodes=lagging)
        yield Condition("nodes", tr("no replica lags"), "no", "replica-lags", fact, (for_the_fix(),))


def at_rest_conditions(desired: Desired, observed: Observed) -> Iterator[Condition]:
    """These fail on purpose while a command moves or replaces keys."""
    if count := len(open_slots(observed)):
        fact = trn(
            "{count} hash slot is in the middle of a move, so commands with several of its keys can fail",
            "{count} hash slots are in the middle of a move, so commands with several of their keys can fail",
            count,
        )
        action = trn("If no other program is moving it", "If no other program is moving them", count)
        advice = Advice(action, Run("reshard"))
        yield Condition("nodes", tr("no hash slot is half moved"), "no", "slots-open", fact, (advice,))
    members = {view.cluster.my_id for view in observed.views.values() if view.cluster}
    lines = (line for view in observed.views.values() if view.cluster for line in view.cluster.nodes)
    foreign = listed(line.address for line in lines if line.id not in members and line.link_up)
    if foreign and all(node.name in observed.views for node in desired.all_servers):
        fact = tr("{nodes}: in the Cluster, but not in the deployment file", nodes=foreign)
        yield Condition(
            "nodes", tr("the Cluster has no foreign node"), "no", "foreign-node", fact, (for_the_fix(),)
        )
    for name, difference in differing_replicas(desired, observed).items():
        fact, advice = f"{name}: " + difference, Advice(tr("To copy the keys again"), Run("apply"))
        yield Condition(
            "nodes", tr("every replica has its primary's keys"), "no", "replica-differs", fact, (advice,)
        )


def foreign_replica_conditions(desired: Desired, observed: Observed) -> Iterator[Condition]:
    """Sentinels learn every replica from the primary, and choose among all that answer them."""
    foreign = listed(
        dict.fromkeys(
            replica.address
            for entry in desired.sentinel_entries(observed.nodes).values()
            for replica in entry.replica_details
            if desired.at(replica.address) is None and replica.flags == {"slave"}
            if replica.fields.get("slave-priority") != "0"
            and replica.fields.get("master-link-status") == "ok"
        )
    )
    if foreign and all(node.name in observed.views for node in desired.all_servers):
        fact = tr(
            "{nodes}: a replica that is not in the deployment file, and that the Sentinels can promote",
            nodes=foreign,
        )
        advice = (
            Advice(tr("If it is the former machine of a host, switch that machine off")),
            Advice(tr("If it is to stay, give it replica-priority 0")),
        )
        name = tr("the Sentinels can promote only members")
        yield Condition("failover", name, "no", "foreign-replica", fact, advice, by_hand=True)
