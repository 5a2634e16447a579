"""The next step of ``redkeep migrate``, for each request in each state.

``route`` lists the steps that lead out of the present state. The command runs the first one that it has not run yet, and
observes again. ``migrate/command.py`` has the code for each name.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Literal

from redkeep.model.values import Value
from redkeep.planning.migrate.facts import Facts
from redkeep.planning.migrate.states import State, is_reshaped, state_of

#: "start" is the command with the old server's address. The others are its options.
Goal = Literal["start", "cut-over", "back", "finish", "cancel", "abandon"]
Reason = Literal[
    "state", "hosts", "removed", "old-server", "no-primary", "lost-keys", "late-writes", "only-copy", "small-copy",
    "still-runs", "needs-new-start", "no-effect", "other-server",
]  # fmt: skip


class Request(Value):
    goal: Goal
    accept_loss: bool = False
    by_copy: bool = False


class Step(Value):
    name: str


class Do(Step):
    """Changes a server or the record."""


class Look(Step):
    """Finds a fact of ``Found``."""


class Ask(Step):
    """The command ends unless the user agrees."""


class Wait(Step):
    """Waits for work that goes on without this command."""


class Refuse(Value):
    reason: Reason


Route = list[Step | Refuse]

#: A command is done after one of these steps.
_LAST = frozenset(("first-copy", "swap", "last-copy", "verify", "follow-again", "forget", "open-old"))
_BEFORE_CUTOVER = ("stale", "following", "source-lost")
#: State -> the requests that Redkeep suggests, the best one first. ``ways_out`` leaves out those that are refused.
_SUGGESTED: dict[State, tuple[Goal, ...]] = {
    "not-begun": ("start",),
    "stale": ("start", "cancel"),
    "following": ("cut-over", "cancel"),
    "source-lost": ("finish", "cancel"),
    "source-replaced": ("cancel",),
    "swapping": ("cut-over", "back", "abandon"),
    "moved": ("finish", "back", "abandon"),
    "moved-final": ("finish", "abandon"),
    "returning": ("back", "cut-over", "abandon"),
    "both-writable": ("abandon", "finish"),
    "finishing": ("finish", "abandon"),
    "cancelling": ("cancel",),
    "abandoning": ("abandon",),
    "abandoned": ("cancel",),
}


def is_done(done: frozenset[str]) -> bool:
    return bool(done & _LAST)


def next_step(request: Request, facts: Facts, done: frozenset[str]) -> Step | Refuse | None:
    """``done`` has the names of the steps that this command has run. Returns ``None`` if the command is done."""
    if is_done(done) or facts.found.settings_written or facts.found.keys_differ:
        return None
    if "readdress" in done and request.goal == "start" and state_of(facts) not in _BEFORE_CUTOVER:
        return None
    left = (step for step in route(request, facts) if isinstance(step, Refuse) or step.name not in done)
    return next(left, Refuse("no-effect"))


def refusal(request: Request, facts: Facts) -> Refuse | None:
    return next((step for step in route(request, facts) if isinstance(step, Refuse)), None)


def ways_out(facts: Facts, wish: Goal | None = None) -> list[Request]:
    """Returns requests that are accepted now. Those that keep the same side as ``wish`` come first."""
    state = state_of(facts)
    goals = list(_SUGGESTED[state])
    if wish:
        goals += [wish] * (wish not in goals and bool(facts.found.loss))
        if state != "source-lost":
            goals.sort(key=lambda goal: _keeps_old(goal) != _keeps_old(wish))
        elif facts.found.might_be_writes:
            goals.sort(key=lambda goal: goal != wish)
    elif state == "both-writable" and facts.new == "primary":
        goals.reverse()  # the old server might only have restarted, which --finish finds out
    ways = []
    for goal in goals:
        accepted = [each for each in (Request(goal), Request(goal, True)) if not refusal(each, facts)]
        ways += accepted[:1]
    if not facts.missing and any(way.goal == "back" or state == "finishing" for way in ways):
        return [way for way in ways if way.goal != "abandon"] or ways
    return ways


def _keeps_old(goal: Goal) -> bool:
    return goal in ("back", "cancel", "abandon")


def route(request: Request, facts: Facts) -> Route:
    state, goal, migration = state_of(facts), request.goal, facts.migration
    if state == "not-begun":
        return [Look("requirements"), Ask("may-begin"), Do("begin")] if goal == "start" else [Refuse("state")]
    if facts.named:
        return _readdress(request, facts)
    if goal == "abandon":
        return _abandon(state, facts)
    if facts.missing == "removed":
        old_serves = state in (
            "stale",
            "following",
            "source-lost",
            "source-replaced",
            "cancelling",
            "abandoned",
        )
        return [Ask("may-forget"), Do("forget")] if goal == "cancel" and old_serves else [Refuse("removed")]
    ends = goal in ("finish", "cancel")
    if facts.missing and not (ends and facts.missing == "spare"):
        return [Refuse("hosts")]
    if facts.old in ("silent", "locked") and not ends:
        return [Refuse("old-server")]
    if state in ("swapping", "returning") and not migration.copied:
        possible = goal == "cut-over" or (goal == "back" and not facts.no_way_back)
        return _settle(state, facts) if possible else [Refuse("state")]
    if facts.new in ("down", "deposed") and migration.phase == "moved" and not is_reshaped(facts):
        return [Refuse("no-primary")]
    first: Route = []
    if migration.copied and state == "swapping" and _keeps_old(goal):
        first.append(Do("unfence"))  # applications wait for this
    if facts.new in ("down", "deposed") and migration.node in facts.to_recreate:
        first.append(Do("recreate-new"))
    if facts.new in ("down", "deposed") or (facts.nodes_down and not facts.alone and is_reshaped(facts)):
        first.append(Do("start-nodes"))
    if goal == "back" and state in ("stale", "following") and not migration.copied:
        first.append(Do("restore-old"))
    if state in ("moved", "moved-final", "both-writable"):
        first.append(Look("late-writes"))
    elif state != "finishing":
        first.append(Look("lost-keys"))
    if facts.to_recreate and state in ("stale", "following", "cancelling"):
        first.append(Do("recreate-servers"))
    steps = {"finish": _finish, "cancel": _cancel}.get(goal, _change_roles)
    return [*first, *steps(request, state, facts)]


def _readdress(request: Request, facts: Facts) -> Route:
    """Nothing is stored, and no proxy is led there, until the server has turned out to be the old one."""
    migration = facts.migration
    if facts.missing and request.goal != "abandon":
        return [Refuse("removed" if facts.missing == "removed" else "hosts")]
    if request.accept_loss:
        return [Do("readdress")]
    # Before the cutover, the copy shows which keys the old server had.
    if migration.phase != "following" or migration.ending or facts.missing:
        return [Refuse("other-server") if facts.named == "unknown" else Do("readdress")]
    first: Route = []
    if facts.new in ("down", "deposed"):
        first += [Do("recreate-new")] * (migration.node in facts.to_recreate) + [Do("start-nodes")]
    return [*first, Look("lost-keys"), Refuse("other-server") if facts.found.loss else Do("readdress")]


def _settle(state: State, facts: Facts) -> Route:
    """An interrupted swap is completed if the replica was promoted, and is undone otherwise."""
    if facts.new == "deposed":
        name = "elect"
    elif facts.new == "down":
        name = "start-new"
    elif state == "swapping":
        name = "complete-swap" if facts.new == "primary" else "keep-old"
    else:
        name = "keep-new" if facts.old == "replica" else "complete-return"
    return [Wait("swap-script"), Do(name)]


def _change_roles(request: Request, state: State, facts: Facts) -> Route:
    """For the first step, --cut-over and --back."""
    goal, copied = request.goal, facts.migration.copied
    if state in ("moved", "moved-final") and goal == "cut-over":
        return [Do("fence-again"), Do("verify")] if copied else [Do("verify")]
    if state == "moved" and goal == "back":
        return [Do("compare-back"), Ask("may-return"), Do("swap-back")]
    if state == "both-writable" and goal == "cut-over" and copied:
        unaccepted = facts.found.late_writes and not request.accept_loss
        return [Do("fence-again"), Refuse("late-writes") if unaccepted else Do("verify")]
    if state == "source-lost":  # the old server answers, but has lost keys
        state = state_of(replace(facts, found=replace(facts.found, only_in_copy=False)))
    if state not in ("stale", "following") and not (state == "swapping" and copied and goal != "start"):
        return [Refuse("late-writes" if facts.found.late_writes else "state")]
    if facts.found.loss and not request.accept_loss:
        return [Refuse("lost-keys")]
    return _towards_cutover(request, facts)


def _towards_cutover(request: Request, facts: Facts) -> Route:
    copied = facts.migration.copied
    if request.goal == "back":
        return [Do("unfence" if copied else "restore-old"), Do("follow-again")]
    if request.goal == "cut-over":
        # Each is one step from the moment at which writes stop: observing in between would lengthen the pause.
        return [Do("last-copy")] if copied else [Do("compare"), Ask("may-swap"), Do("swap")]
    if request.by_copy and not copied:
        return [Refuse("needs-new-start")] if facts.cluster else [Look("requirements"), Do("change-to-copy")]
    return [Look("requirements"), Do("first-copy")]


def _finish(request: Request, state: State, facts: Facts) -> Route:
    migration, found = facts.migration, facts.found
    if state == "finishing":
        replicated = not migration.copied
        if migration.ending == "keep":
            return [Do("fence-old"), Do("open-new"), Do("leave-old"), Do("forget")]
        return [Do("detach-old" if replicated else "fence-old"), Do("leave-old"), Do("forget")]
    if facts.old == "locked" and (state == "source-lost" or not request.accept_loss):
        return [Refuse("old-server")]  # it might still accept writes
    if state == "source-lost":
        if facts.linked and facts.old == "silent":
            return [Refuse("still-runs")]
        if found.copy_keys is not None and found.copy_keys * 2 < migration.keys and not request.accept_loss:
            return [Refuse("small-copy")]
        return [Ask("may-keep-copy"), Do("begin-keep")]
    if state in ("abandoning", "abandoned") and request.accept_loss:
        return [Ask("may-keep-copy"), Do("begin-keep")]
    if state not in ("moved", "moved-final", "both-writable"):
        return [Refuse("state")]
    if found.late_writes and not request.accept_loss:
        return [Refuse("late-writes")]
    settled = migration.phase == "moved" and facts.new == "primary" and not facts.closed
    return [Ask("may-finish"), Do("begin-finish" if settled else "begin-keep")]


def _cancel(request: Request, state: State, facts: Facts) -> Route:
    migration = facts.migration
    if state == "source-lost":
        old_was_primary = migration.phase == "following" or migration.copied or migration.ending
        if not (request.accept_loss and old_was_primary) or migration.ending == "abandon":
            reasons: dict[str, Reason] = {"locked": "old-server", "silent": "only-copy"}
            return [Refuse(reasons.get(facts.old, "lost-keys"))]
    elif state not in ("stale", "following", "source-replaced", "swapping", "cancelling", "abandoned"):
        return [Refuse("state")]
    delete: Route = [] if migration.ending == "leave" else [Do("delete-copy")]
    return [Ask("may-cancel"), Do("begin-cancel"), Do("restore-old"), *delete, Do("open-new"), Do("forget")]


def _abandon(state: State, facts: Facts) -> Route:
    """Needs the old server, and none of the deployment's hosts."""
    if facts.old in ("silent", "locked"):
        return [Refuse("old-server")]
    if state == "source-lost":
        return _abandon(state_of(replace(facts, found=replace(facts.found, only_in_copy=False))), facts)
    before_cutover = state in ("stale", "following", "source-replaced", "cancelling")
    if (
        before_cutover and facts.missing != "all"
    ):  # without hosts, the record is a copy that can be out of date
        return [Refuse("state")]
    return [Wait("swap-script"), Ask("may-abandon"), Do("begin-abandon"), Do("close-new"), Do("open-old")]
