"""Outages that do not end by themselves: the one command that ends each of them, and what that command costs.

``usecases/promote.py`` and ``usecases/salvage.py`` are these commands.
"""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.errors import RefusedError
from redkeep.messages import joined, tr, trn
from redkeep.messages.lists import either, listed
from redkeep.model.advice import Run
from redkeep.model.copies.comparison import was_never_linked
from redkeep.model.datafiles.loadfailure import LoadFailure
from redkeep.model.doctor.checkup import number
from redkeep.model.failover.remedy import Remedy
from redkeep.model.health import Advice
from redkeep.model.state.lockholder import LockHolder
from redkeep.model.topology import Address, NodeView, Observed
from redkeep.planning.copies.awaiting import Wait, current_wait, why_not_elected
from redkeep.planning.copies.bestcopy import best_replica, data_age, doubt, newer_replica, stale_note
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.failover.quorum import decides_alone, votes
from redkeep.planning.failover.switchover import is_primary
from redkeep.planning.health.modules import ADD_TO_FILE, file_conditions
from redkeep.planning.identity import identities
from redkeep.planning.placement.assignment import majority

#: A primary runs if its replica has heard from it within these seconds. Redkeep has waited longer for its host.
_HEARD_S = 8
COST_OF_RESUMING = tr(
    "if another server was promoted meanwhile, the writes that it has confirmed are dropped"
)
USE_WITHOUT_MAJORITY = tr("To use it without them")
COST_WITHOUT_MAJORITY = tr(
    "if the other hosts still run, they keep a second primary, and its writes are dropped later"
)


def waits_in_cluster(view: NodeView) -> bool:
    """Whether this replica has restarted, so that only its gate can let it be elected (``hostscripts/bar/``)."""
    may_be_elected = view.cluster is not None and "nofailover" not in view.cluster.me.flags
    return may_be_elected and was_never_linked(view.info) and view.keys > 0


def promotion_cost(desired: Desired, observed: Observed, replica: DesiredNode, primary: str) -> str:
    """Says what is lost if the replica replaces a primary that is down."""
    view = observed.views[replica.name]
    stale = stale_note(observed, replica)
    cost = tr(
        "{replica} has {keys} keys{source}{until}. Writes that only {primary} has are then missing, and "
        "{primary} comes back as a replica",
        replica=replica.name,
        keys=view.keys,
        source=tr(" from its own disk") if was_never_linked(view.info) else "",
        until="" if stale and stale.since else data_age(observed, replica),
        primary=primary,
    )
    period = stale.text(replica.name) if stale else ""
    return joined(". ", filter(None, [period, cost, doubt(desired, observed, replica)]))


def lacks_majority(desired: Desired, observed: Observed) -> bool:
    """Whether too few Sentinels, or too few primaries of a Cluster, are left for a vote.

    Sentinels that Redkeep cannot reach still count, until those that answer consider them down.
    """
    if desired.sentinels:
        counts = [votes(entry) for entry in desired.sentinel_entries(observed.nodes).values()]
        return bool(counts) and all(count.answering < count.needed for count in counts)
    clusters = [view.cluster for _, view in desired.answering_servers(observed) if view.cluster]
    voters = max(
        (sum(n.is_primary and bool(n.slots) for n in cluster.nodes) for cluster in clusters), default=0
    )
    return bool(voters) and sum(_serves(observed, n) for n in desired.all_servers) < majority(voters)


def unconfirmed_primary(desired: Desired, observed: Observed) -> DesiredNode | None:
    """Returns the running primary that refuses writes, or that the proxies do not use, for lack of a majority."""
    reachable = sum(node.host in observed.facts for node in desired.sentinels)
    is_unused = desired.spec.endpoint or any(
        view.refuses_without_majority for view in observed.views.values()
    )
    if not is_unused or reachable >= desired.spec.quorum or not lacks_majority(desired, observed):
        return None
    entries = desired.sentinel_entries(observed.nodes).values()
    named = desired.at(max(entries, key=lambda entry: entry.config_epoch).address)
    return named if named and _serves(observed, named) and not any(map(decides_alone, entries)) else None


def failed_primary(desired: Desired, observed: Observed, replica: DesiredNode) -> DesiredNode:
    """Returns the primary that ``redkeep promote`` would replace. Raises ``RefusedError`` if it must not."""

    def refused(why: str, hint: str) -> RefusedError:
        return RefusedError(
            tr("{replica} cannot be promoted: {why}", replica=replica.name, why=why),
            where=desired.shard_title(replica.shard),
            next=hint,
        )

    view = observed.views.get(replica.name)
    if view is None or view.info.get("loading") == "1":
        raise refused(
            tr("it does not answer, or is still loading its data"),
            tr("{status} shows the replicas", status=Run("status")),
        )
    if running := next((n for n in _shard(desired, replica) if _serves(observed, n)), None):
        raise refused(
            tr("the primary {primary} answers", primary=running.name),
            tr("to change it without loss: {switchover}", switchover=Run("switchover", "--to", replica.name)),
        )
    owner = view.cluster.by_id(view.cluster.me.primary_id) if view.cluster else None
    primary = desired.at(owner.address if owner else view.primary)
    if primary is None and desired.spec.mode == "standalone":
        primary = _formerly_at(desired, observed, view.primary)
    # If the primary's host answers, apply starts what a vote needs.
    is_off = primary is not None and primary.host not in observed.facts
    if desired.sentinels and not (is_off and lacks_majority(desired, observed)):
        raise refused(
            tr("only the Sentinels promote a replica here"),
            tr("{check} shows why they have not done so", check=Run("check")),
        )
    if primary is None or (owner and not owner.slots):
        raise refused(tr("it does not follow a primary of this deployment"), Run("apply"))
    if primary.name in observed.views and observed.views[primary.name].info.get("loading") != "1":
        raise refused(
            tr("it follows {primary}, which answers", primary=primary.name),
            tr("{check} shows what to do", check=Run("check")),
        )
    if view.cluster:
        voters = sum(n.is_primary and bool(n.slots) for n in view.cluster.nodes)
        answering = sum(_serves(observed, n) for n in desired.all_servers)
        if answering < majority(voters) and not is_off:
            raise refused(
                tr(
                    "{answering} of {voters} primaries answer, and more than half must vote",
                    answering=answering,
                    voters=voters,
                ),
                tr("start the other hosts; {check} shows what else is possible", check=Run("check")),
            )
    return primary


def _formerly_at(desired: Desired, observed: Observed, address: Address | None) -> DesiredNode | None:
    """Returns the server that had this address, if its host is off, and has another one in the edited file."""
    for record in identities(observed.hosts).values():
        for node in desired.servers:
            recorded = record.hosts.get(node.host, {}).get("announce")
            if node.host not in observed.facts and address == (recorded, node.port):
                return node
    return None


def promotions(desired: Desired, observed: Observed) -> Iterator[tuple[DesiredNode, Remedy]]:
    """Yields each primary that is down and that ``redkeep promote`` can replace."""
    if former := waiting_primary(desired, observed):
        fact = tr(
            "{node} was the primary, and does not start until it learns whether {others} has replaced it",
            node=former.name,
            others=either(silent_copies(desired, observed, former)),
        )
        action = tr("start {node} as the primary", node=former.name)
        form = tr("{cost}. To accept that, and {action}")
        command, known = Run("promote", former.name), replaced_by(observed, former)
        if known:  # starting that server's host loses nothing
            command = command.conditional
        yield former, Remedy(fact, Advice(action, command, known or COST_OF_RESUMING, form))
        return
    primary = unconfirmed_primary(desired, observed)
    if primary and observed.views[primary.name].refuses_without_majority:
        fact = tr(
            "the primary {primary} refuses writes, because most Sentinels do not answer", primary=primary.name
        )
        yield (
            primary,
            Remedy(fact, Advice(USE_WITHOUT_MAJORITY, Run("promote", primary.name), COST_WITHOUT_MAJORITY)),
        )
        return
    if wait := wait_to_end(desired, observed):
        best = best_replica(desired, observed, wait.primary)
        if wait.has_returned:
            best = newer_replica(desired, observed, wait.primary) or wait.primary
        node = best or desired.answering_servers(observed)[0][0]
        command = Run("promote", node.name)
        if not best:  # only the operator can judge whether to go on without any key
            command = command.conditional
        cost, form = cost_of_ending(desired, observed, wait, node), tr("{cost}. To accept that, and {action}")
        yield wait.primary, Remedy(wait.text, Advice(tr("end the wait"), command, cost, form))
        return
    for node in {n.shard: n for n in desired.servers}.values():
        if (replica := best_replica(desired, observed, node)) is None:
            continue
        try:
            primary = failed_primary(desired, observed, replica)
        except RefusedError:
            continue
        view, stale = observed.views[replica.name], stale_note(observed, replica)
        if stale and stale.primary_runs:
            continue
        if view.link_up and (primary.host in observed.facts or (view.cluster and not view.cluster.down)):
            continue  # the primary runs, and only Redkeep gets no answer
        if view.link_up and number(view.info.get("master_last_io_seconds_ago"), _HEARD_S) < _HEARD_S:
            continue  # the same, although its host does not answer either
        if (facts := observed.facts.get(primary.host)) and LockHolder.read(
            facts.lock_holder
        ).kind == "restore":
            continue  # the restore has emptied the replica, and restarts the primary with its file
        action = tr("end the outage")
        if lacks_majority(desired, observed):
            automatic = tr("and too few hosts are left for a vote on its successor")
        elif not view.cluster:
            automatic = tr("and without Sentinels no replica is promoted automatically")
        elif waits_in_cluster(view) or stale:
            action = tr("end the wait for {primary}", primary=primary.name)
            automatic = why_not_elected(desired, observed, primary)
        else:
            automatic = tr("and the Cluster has not promoted a replica yet")
        fact = tr(
            "the primary {primary} does not answer, {automatic}", primary=primary.name, automatic=automatic
        )
        if rest := outage_after_promotion(desired, observed, replica):
            action = tr("promote the replica ({rest})", rest=rest)
        cost, form = (
            promotion_cost(desired, observed, replica, primary.name),
            tr("{cost}. To accept that, and {action}"),
        )
        yield primary, Remedy(fact, Advice(action, Run("promote", replica.name), cost, form))


def waiting_primary(desired: Desired, observed: Observed) -> DesiredNode | None:
    """Returns the former primary that waits at its gate for servers that might have replaced it."""
    if any(is_primary(observed, node) for node in desired.all_servers):
        return None
    written = {}
    for node in desired.servers:
        facts = observed.facts.get(node.host)
        if facts is None or node.name in observed.views or facts.services.get(node.paths.unit) == "inactive":
            continue
        if node.paths.name in facts.awaiting_promotion:
            written[node.name] = facts.awaiting_promotion[node.paths.name]
        elif facts.services.get(node.paths.unit) == "activating":  # its start can end the wait
            return None
    # Two can wait for a third. The one with the later writes has replaced the other.
    last = max(written, key=lambda name: (name == observed.promoted, written[name]), default=None)
    return desired.node(last) if last and silent_copies(desired, observed, desired.node(last)) else None


def replaced_by(observed: Observed, former: DesiredNode) -> str:
    """Says what a start of the former primary costs, if this computer has promoted another server. Else it is empty."""
    if observed.promoted in ("", former.name):
        return ""
    return tr(
        "{old} was replaced by {new}, which does not answer. The writes that {new} has confirmed would be dropped",
        old=former.name,
        new=observed.promoted,
    )


def wait_to_end(desired: Desired, observed: Observed) -> Wait | None:
    """Without a majority, the end of a wait would bring no election."""
    return None if lacks_majority(desired, observed) else current_wait(desired, observed)


def cost_of_ending(desired: Desired, observed: Observed, wait: Wait, node: DesiredNode) -> str:
    if not wait.has_returned:
        return promotion_cost(desired, observed, node, wait.primary.name)
    parts = [
        tr("if a replica was promoted there, the writes that it accepted are then missing"),
        tr(
            "{node} has {keys} keys{age}",
            node=node.name,
            keys=observed.views[node.name].keys,
            age=data_age(observed, node),
        ),
        doubt(desired, observed, node),
    ]
    return joined(". ", filter(None, parts))


def outage_after_promotion(desired: Desired, observed: Observed, replica: DesiredNode) -> str:
    """Says why some writes still fail after ``redkeep promote``. Empty if it ends the outage."""
    view, is_for_all = observed.views[replica.name], lacks_majority(desired, observed)
    shards = {node.shard: node for node in desired.servers}
    down = [
        node
        for shard, node in sorted(shards.items())
        if shard != replica.shard and not any(_serves(observed, n) for n in _shard(desired, node))
    ]
    if empty := [node.shard + 1 for node in down if not best_replica(desired, observed, node)]:
        needs_all = view.config.get("cluster-require-full-coverage") == "yes"
        if needs_all or len(shards) - len(empty) < majority(len(shards)):
            return tr("the Cluster stays down: no copy of shard {shards} answers", shards=listed(empty))
        return trn(
            "shard {shards} stays down: no copy answers",
            "shards {shards} stay down: no copy answers",
            len(empty),
            shards=listed(empty),
        )
    if down and not is_for_all:
        return tr("other shards need a promotion too")
    others = sum(n != replica and n.name in observed.views for n in _shard(desired, replica))
    if number(view.config.get("min-replicas-to-write")) > others and not view.refuses_without_majority:
        return tr("writes still fail: min-replicas-to-write needs more replicas")
    return ""


def intact_copy(desired: Desired, observed: Observed, node: DesiredNode) -> DesiredNode | None:
    """Returns another server of the shard that answers and has keys; the primary, if there is one."""
    others = [n for n in _shard(desired, node) if n != node and (v := observed.views.get(n.name)) and v.keys]
    replica = best_replica(desired, observed, node)
    return next((n for n in others if _serves(observed, n)), replica if replica in others else None)


def loading_copy(desired: Desired, observed: Observed, node: DesiredNode) -> DesiredNode | None:
    """Returns another server of the shard that is loading its files."""
    views = ((n, observed.views.get(n.name)) for n in _shard(desired, node) if n != node)
    return next((n for n, view in views if view and view.info.get("loading") == "1"), None)


def silent_copies(desired: Desired, observed: Observed, node: DesiredNode) -> list[str]:
    """Returns the other servers of the shard that do not answer."""
    return [n.name for n in _shard(desired, node) if n != node and n.name not in observed.views]


def load_remedy(desired: Desired, observed: Observed, node: DesiredNode, failure: LoadFailure) -> Remedy:
    """Returns what to do about a server that cannot load its files."""
    if failure.lacks_module:
        problem = tr(
            '{node} cannot start, because a module is missing. Its log says: "{error}"',
            node=node.name,
            error=failure.error,
        )
        if wrong := next((c for c in file_conditions(desired, observed) if node.name in c.stops), None):
            return Remedy(problem, wrong.advice[0])
        if desired.modules:
            return Remedy(
                problem, Advice(tr("To try the modules' files, and to load them again"), Run("apply"))
            )
        return Remedy(problem, Advice(ADD_TO_FILE, Run("apply").conditional))
    problem = tr('{node} cannot load its files. Its log says: "{error}"', node=node.name, error=failure.error)
    if not failure.damaged:
        return Remedy(problem, Advice(tr("for the fix"), Run("check")))
    salvage, copy = Run("salvage", node.name), intact_copy(desired, observed, node)
    if copy and _serves(observed, copy):
        return Remedy(
            problem,
            Advice(
                tr("this keeps the damaged files, and lets it copy the data of {copy}", copy=copy.name),
                salvage,
            ),
        )
    if copy:
        remedy = next(
            (r for primary, r in promotions(desired, observed) if primary.shard == node.shard), None
        )
        if remedy is None:
            return Remedy(
                problem,
                Advice(
                    tr("{copy} has a copy. To see why it is not promoted yet", copy=copy.name), Run("check")
                ),
            )
        return Remedy(problem, remedy.advice)
    if copy := loading_copy(desired, observed, node):
        advice = tr("{copy} is still loading its copy. Wait for that, then run", copy=copy.name)
        return Remedy(problem, Advice(advice, Run("status")))
    down = silent_copies(desired, observed, node)
    first = (
        tr("{down} might have an intact copy: start that first if you can. Otherwise, ", down=", ".join(down))
        if down
        else ""
    )
    cost = tr("all writes after the damage are lost")
    if not desired.spec.aof or "reading the append only file" not in failure.error:
        cost = tr("all its keys can be lost, until you restore a backup")
    action = tr("{first}this keeps the damaged files, and starts it with what can be read", first=first)
    return Remedy(
        problem, Advice(action, salvage.conditional if down else salvage, cost, tr("{action}; {cost}"))
    )


def _shard(desired: Desired, node: DesiredNode) -> list[DesiredNode]:
    return [n for n in desired.all_servers if n.shard == node.shard]


def _serves(observed: Observed, node: DesiredNode) -> bool:
    return is_primary(observed, node) and observed.views[node.name].info.get("loading") != "1"
