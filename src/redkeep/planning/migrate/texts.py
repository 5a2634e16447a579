"""Says in which state a migration is, why a request is refused, and which commands lead on."""

from __future__ import annotations

from redkeep.messages import joined, tr
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import MigrationStatus
from redkeep.model.health import Advice
from redkeep.planning.migrate.facts import Facts
from redkeep.planning.migrate.next import Goal, Reason, Request, refusal, ways_out
from redkeep.planning.migrate.states import State, is_reshaped, serves_applications, state_of

MEANINGS: dict[State, str] = {
    "not-begun": tr("no migration is under way"),
    "stale": tr("{node} does not replicate from the old server, so its copy is out of date"),
    "following": tr("the migration from {source} is under way, and applications still use the old server"),
    "source-lost": tr("the old server {source} does not answer, or has lost keys"),
    "source-replaced": tr(
        "the old server has become a replica of {primary}, so applications write to another server"
    ),
    "swapping": tr("--cut-over was interrupted, and perhaps no server accepts writes"),
    "moved": tr("this deployment is the primary, but the migration from {source} is not finished"),
    "moved-final": tr(
        "this deployment is the primary, and there is no way back to {source} that keeps its writes"
    ),
    "returning": tr("--back was interrupted, and perhaps no server accepts writes"),
    "both-writable": tr(
        "the old server {source} has been writable since the cut-over, so each side can have writes that the other lacks"
    ),
    "finishing": tr("--finish was interrupted"),
    "cancelling": tr("--cancel was interrupted"),
    "abandoning": tr(
        "--abandon is not complete: the old server might refuse writes, or the deployment accept them"
    ),
    "abandoned": tr(
        "the migration was abandoned: {source} is the primary, and this deployment refuses writes"
    ),
}
OTHER_SERVER = tr("another server answers at the old server's address")

_EFFECTS: dict[Goal, str] = {
    "start": tr("to bring the copy up to date"),
    "cut-over": tr("to make the deployment the primary"),
    "back": tr("to return to the old server with all writes"),
    "finish": tr("to end the migration, and go on with the deployment's keys"),
    "cancel": tr("to end the migration, and delete the deployment's keys"),
    "abandon": tr("to go on with the old server, and give up the writes that it lacks"),
}
_COSTS: dict[Goal, str] = {
    "cancel": tr("the deployment's keys are deleted"),
    "abandon": tr("writes that only the deployment has are lost"),
}
#: What can be done about a refusal without Redkeep.
_REMEDIES: dict[Reason, str] = {
    "lost-keys": tr("find out why, and restore the old server's keys if they are needed"),
    "late-writes": tr("move all applications to one side, and repeat there the writes of the other side"),
    "small-copy": tr("bring the old server back"),
    "only-copy": tr("bring the old server back"),
    "still-runs": tr(
        "start its Sentinel, or stop the old server; then repeat the command. A link to a lost host ends within a minute"
    ),
    "no-effect": tr("repeat the command"),
}
#: States, each with the goal that has led to it.
_CONTINUATIONS = (("cancelling", "cancel"), ("abandoning", "abandon"), ("abandoned", "abandon"))


def command_of(request: Request, facts: Facts, wish: Goal | None = None) -> Run:
    """A command that gives up keys is conditional, unless the user has chosen it: as ``wish``, or before an interruption."""
    word = facts.migration.source if request.goal == "start" else f"--{request.goal}"
    run = Run("migrate", word, *["--accept-loss"] * request.accept_loss)
    gives_up = request.goal in ("cancel", "abandon") or (request.goal == "finish" and facts.found.late_writes)
    is_chosen = request.goal == wish or (state_of(facts), request.goal) in _CONTINUATIONS
    return run.conditional if request.accept_loss or (gives_up and not is_chosen) else run


def advice(facts: Facts, wish: Goal | None = None, first: str = "") -> str:
    """``first`` is a remedy that comes before the commands."""
    return joined("; ", (choice.text for choice in _choices(facts, wish, first)))


def _choices(facts: Facts, wish: Goal | None = None, first: str = "") -> tuple[Advice, ...]:
    effects, costs = dict(_EFFECTS), dict(_COSTS)
    if facts.found.late_writes:
        effects["finish"] = tr("to go on with the deployment, and give up the writes that it lacks")
    ways, is_lost = ways_out(facts, wish), state_of(facts) == "source-lost"
    if is_lost and not facts.migration.ending:
        effects["finish"] = tr(
            "to end the migration, and go on with the copy, which lacks the old server's later writes"
        )
    if facts.found.only_in_copy:
        effects["start"] = effects["cut-over"] = tr(
            "to go on with the old server's keys, and replace the copy"
        )
    if facts.found.might_be_writes:
        first = tr(
            "if it was stopped cleanly and has kept its files, these are only later writes of applications"
        )
    if facts.found.late_writes or any(way.goal == "finish" and (way.accept_loss or is_lost) for way in ways):
        costs["finish"] = tr("writes that only the old server has are lost")
    choices = [
        Advice(effects[way.goal], command_of(way, facts, wish), costs.get(way.goal, "")) for way in ways
    ]
    if facts.missing and not choices:
        action = tr("if the hosts are lost for good, remove the deployment, and begin again")
        choices = [Advice(action, Run("destroy").conditional, costs["cancel"])]
    if state_of(facts) == "source-replaced":
        first = first or tr(
            "wait for the end of its failover, or make it the primary again; then repeat the command"
        )
    if facts.old == "silent" and not (facts.missing or facts.migration.ending in ("finish", "keep")):
        moved = Run(
            "migrate", "docker://HOST/NAME" if facts.migration.relay else "redis://HOST:PORT"
        ).conditional
        if is_lost or first:
            first = first or tr("bring the old server back")
            choices.insert(0, Advice(tr("if the old server has moved, name its new address"), moved))
    if first:
        choices.insert(0, Advice(first))
    return tuple(choices) or (Advice(tr("bring the old server back")),)


def remedy(reason: Reason) -> str:
    if reason == "no-primary":
        return tr("{apply}, then try again", apply=Run("apply"))
    if reason == "needs-new-start":
        return tr(
            "{cancel}, then {apply}, then repeat this command",
            cancel=Run("migrate", "--cancel"),
            apply=Run("apply"),
        )
    return _REMEDIES.get(reason, "")


def meaning(facts: Facts) -> str:
    state, migration = state_of(facts), facts.migration
    if state == "swapping" and facts.old == "primary":
        return tr("--cut-over was interrupted, and the old server accepts writes")
    if state == "source-lost" and facts.old_detail == OTHER_SERVER:
        return joined(": ", [OTHER_SERVER, migration.source])
    text = MEANINGS[state].format(source=migration.source, node=migration.node, primary=facts.old_detail)
    return joined(": ", [text, facts.no_way_back]) if state == "moved-final" and facts.no_way_back else text


def why_refused(reason: Reason, facts: Facts) -> str:
    migration, found = facts.migration, facts.found
    texts: dict[Reason, str] = {
        "removed": tr(
            "{node}, the target of the migration, is not in the deployment file any more", node=migration.node
        ),
        "old-server": facts.old_detail,
        "no-primary": tr("no primary of this deployment runs"),
        "lost-keys": found.loss,
        "other-server": joined(": ", filter(None, [tr("this might not be the old server"), found.loss])),
        "late-writes": found.late_writes,
        "only-copy": tr(
            "{reason}, and the deployment may have the only copy of its keys", reason=facts.old_detail
        ),
        "small-copy": tr(
            "the copy has only {count:,} of the old server's {keys:,} keys",
            count=found.copy_keys or 0,
            keys=migration.keys,
        ),
        "still-runs": tr(
            "this address does not answer, but the old server still runs: the deployment replicates from it"
        ),
        "needs-new-start": tr("the new Cluster was taken apart for replication, so --copy needs a new start"),
    }
    return texts.get(reason) or meaning(facts)


def where_to_write(facts: Facts) -> str:
    """The end of every error message. Empty if it is not known."""
    state = state_of(facts)
    if state in ("swapping", "returning"):
        if facts.old == "primary":
            return (
                tr("The old server is still the primary")
                if state == "swapping"
                else tr("The return is done: the old server is the primary")
            )
        return tr("The change of roles is not complete, and writes might fail")
    if state in ("stale", "following", "cancelling", "abandoned") or (
        state == "source-lost" and facts.old == "primary"
    ):
        return tr("The old server is still the primary")
    if serves_applications(facts) and state != "both-writable" and facts.new == "primary":
        return tr("The cut-over is done: the deployment is the primary")
    return ""


def repairing_command(facts: Facts) -> Run:
    """Returns a command that leads the proxies to the primary, and changes no role if the roles are settled."""
    goals: dict[State, Goal] = {
        "following": "start",
        "moved": "cut-over",
        "moved-final": "cut-over",
        "abandoned": "abandon",
    }
    goal = goals.get(state_of(facts))
    return (
        command_of(Request(goal), facts) if goal and not refusal(Request(goal), facts) else _first_way(facts)
    )


def _first_way(facts: Facts) -> Run:
    if ways := ways_out(facts):
        return command_of(ways[0], facts)
    return Run("status")


def status_of(facts: Facts, *, running: bool) -> MigrationStatus:
    """``running`` is whether a command holds the deployment's lock."""
    state, text, reshaped = state_of(facts), meaning(facts), is_reshaped(facts)
    healthy = state in ("following", "moved", "moved-final", "abandoned") and not (
        reshaped and facts.new == "down"
    )
    if running and state in ("swapping", "returning", "finishing", "cancelling", "abandoning"):
        return MigrationStatus(tr("a step of the migration is running"), Run("status"), True, reshaped, state)
    if state == "following" and facts.migration.locks_out and facts.locked_out:
        if all(facts.locked_out):
            text = joined("; ", [text, tr("this deployment refuses their writes until the cut-over")])
        elif not facts.missing:
            text = joined("; ", [text, tr("this deployment accepts writes, which the cut-over would delete")])
            return MigrationStatus(text, command_of(Request("start"), facts), False, reshaped, state)
    if state == "moved-final" and any(facts.locked_out) and not running:
        text = tr("--cut-over was interrupted, and this deployment still refuses the writes of applications")
        return MigrationStatus(text, command_of(Request("cut-over"), facts), False, reshaped, state)
    if (
        state == "moved"
        and facts.old == "replica"
        and not facts.linked
        and not refusal(Request("cut-over"), facts)
    ):
        text += tr(
            "; the old server does not replicate from it, so there is no way back unless {cut_over} can reconnect it",
            cut_over=Run("migrate", "--cut-over"),
        )
    if state in ("moved", "moved-final") and facts.old_detail == OTHER_SERVER:
        text = joined("; ", [text, OTHER_SERVER])
    if state == "moved" and facts.old == "silent":
        text += tr("; there is no way back while the old server does not answer")
    # Where the ways give up different data, the user must choose. A failed host might return.
    if facts.missing or (facts.new != "primary" and serves_applications(facts) and not reshaped):
        choices = _choices(facts, first=tr("bring the deployment's hosts and servers back"))
        return MigrationStatus(text, Run("status"), healthy, reshaped, state, choices)
    choices = (
        _choices(facts) if state in ("both-writable", "source-lost", "source-replaced", "abandoned") else ()
    )
    return MigrationStatus(
        text, _first_way(facts), healthy, reshaped or state == "source-lost", state, choices
    )
