"""The real planner of ``migrate``, over every reachable state, request and method, interrupted after each effect."""

import ast
from collections import defaultdict
from functools import cache
from pathlib import Path
from typing import get_args

import pytest
from tests.unit.migrate.migrationmodel import World, events, facts, mended, request_of, run

import redkeep
from redkeep.messages.text import commands_of
from redkeep.migrate.command import ACTIONS
from redkeep.planning.migrate.facts import Found
from redkeep.planning.migrate.next import Goal, Request, Step, route, ways_out
from redkeep.planning.migrate.states import State, state_of
from redkeep.planning.migrate.texts import advice, status_of

pytestmark = pytest.mark.hosts

REQUESTS = [
    *(Request(goal, loss) for goal in get_args(Goal) for loss in (False, True)),
    Request("start", by_copy=True),
]


@cache
def worlds():
    todo = [
        World(shape, copied, too_old=too_old)
        for shape in ("single", "replicas", "cluster")
        for copied, too_old in ((False, False), (False, True), (True, False))
    ]
    seen = dict.fromkeys(todo)
    for world in todo:
        following = [effect.after for request in REQUESTS for effect in run(world, request)[0]]
        for other in (*following, *(events(world) if world.phase else ())):
            if other not in seen and other.ending != "ended":
                seen[other] = None
                todo.append(other)
    return todo


def commands():
    return ((world, request, *run(world, request)) for world in worlds() for request in REQUESTS)


def end_of(world, request):
    trace = run(world, request)[0]
    return trace[-1].after if trace else world


@pytest.mark.timeout(1800)
def test_the_model_reaches_every_state_and_step():
    assert {state_of(facts(world, Found())) for world in worlds()} == set(get_args(State))
    routes = (route(request, facts(world, Found())) for world in worlds() for request in REQUESTS)
    names = {step.name for steps in routes for step in steps if isinstance(step, Step)}
    assert names | {effect.step for *_, trace, _ in namings("new") for effect in trace} == set(ACTIONS)


def namings(names):
    """The commands that name an address, while the old server is not at its stored one."""
    requests = [request for request in REQUESTS if request.goal in ("start", "abandon")]
    moved = (
        world for world in worlds() if world.at_address == "other" or (world.at_address and names == "new")
    )
    return ((world, request, *run(world, request, names)[:2]) for world in moved for request in requests)


def test_a_migration_goes_on_at_the_new_address():
    tried = [each for each in namings("new") if each[1] == Request("start") and not each[0].emptied]
    assert tried
    for world, request, trace, refusal in tried:
        assert trace[0].step == "readdress", world
        assert not trace[-1].after.at_address, world
        at_home = run(world._replace(at_address=""), request)
        assert not refusal or refusal == at_home[1], world
        assert at_home[1] or trace[-1].after == (at_home[0][-1].after if at_home[0] else trace[0].after), (
            world
        )


def test_a_second_server_is_taken_only_with_accept_loss():
    for world, request, trace, refusal in namings("other"):
        assert request.accept_loss or (refusal.reason, trace) == ("other-server", []), (world, request)


def test_no_step_changes_the_server_at_a_former_address():
    for world, request, trace, _, _ in commands():
        for step, before, after, _ in trace if world.at_address else ():
            assert after.old == before.old, (world, request, step)
            assert step not in ("first-copy", "compare", "last-copy", "swap"), (world, request)


def test_no_step_makes_a_second_writer():
    for world, request, trace, _, _ in commands():
        for step, before, after, _ in trace:
            # A server that crashed as a writer starts as one, as it would without Redkeep.
            assert after.writers < 2 or before._replace(new_down=False).writers == 2, (world, request, step)


def test_the_only_copy_is_not_deleted_unasked():
    for world, request, trace, _, _ in commands():
        for step, before, after, asked in trace:
            old_follows = after.old == "replica" and after.new == "primary" and after.linked
            if old_follows and before.only_old and not before.linked:
                assert request.accept_loss, (world, request, step)
            if before.only_new and not after.only_new and not old_follows:
                given_up = before.phase == "moved" and before.ending == "cancel" and not before.emptied
                assert request.accept_loss or (given_up and asked), (world, request, step)
            if step == "delete-copy":
                assert asked
                assert request.accept_loss or not (before.old_away or before.at_address), (world, request)


def test_the_advice_of_every_refusal_is_accepted():
    for world, request, _, refusal, seen in commands():
        if not refusal:
            continue
        assert refusal.reason != "no-effect", (world, request)
        now = end_of(world, request)
        assert ways_out(seen, request.goal) or now != mended(now), (world, request)
        for way in ways_out(seen, request.goal):
            assert_accepted(now, way, seen)


def test_the_advice_of_status_and_of_the_door_is_accepted():
    for world in worlds():
        seen = facts(world, Found())
        for _, command in commands_of(status_of(seen, running=False).line + " " + advice(seen)):
            if command.command == "migrate" and "HOST" not in str(command):
                assert_accepted(world, request_of(command), seen)


def assert_accepted(world, request, seen):
    """Only a fact that the adviser could not see may refuse it: one that needs a server's start, or reading keys."""
    _, refusal, later = run(world, request)
    assert not refusal or later.found != seen.found or (world.new_down and later.new != seen.new), (
        world,
        request,
    )


def test_the_advice_leads_to_an_end():
    leads_to, ends = defaultdict(list), []
    for world in worlds():
        ways = ways_out(facts(world, Found()))
        ways += [
            way
            for first in ways
            for way in ways_out(run(world, first)[2], first.goal)
            if run(world, first)[1]
        ]
        for other in (mended(world), *(end_of(world, way) for way in ways)):
            leads_to[other].append(world)
            ends += [other] * (other.ending == "ended")
    reached = set(ends)
    while ends:
        new = set(leads_to[ends.pop()]) - reached
        reached |= new
        ends += new
    assert [world for world in worlds() if world not in reached] == []


def test_the_old_server_can_be_used_again_without_the_new_hosts():
    for world in worlds():
        if (
            world.missing
            and world.old != "primary"
            and world.phase != "following"
            and world.ending != "cancel"
        ):
            assert end_of(world, Request("abandon")).old == "primary", world


def test_only_the_planner_reads_the_phase():
    source = Path(redkeep.__file__).parent
    readers = {
        str(path.relative_to(source))
        for path in source.rglob("*.py")
        if "phase" in (text := path.read_text()) and "igrat" in text and "planning/migrate" not in str(path)
        for node in ast.walk(ast.parse(text))
        if (isinstance(node, ast.Attribute) and node.attr == "phase" and ast.unparse(node.value) != "result")
        or (isinstance(node, ast.Constant) and node.value == "phase")
    }
    assert readers == {"state/hostrecords.py"}  # it checks the types of the record
