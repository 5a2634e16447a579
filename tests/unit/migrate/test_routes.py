"""The steps of a migration if a host, a server or keys are missing. ``test_migration_model.py`` has the usual ways."""

from dataclasses import replace

from tests.unit.gate.gateworld import table
from tests.unit.migrate.test_migrate_guards import MIGRATION

from redkeep.planning.migrate.facts import Facts, Found
from redkeep.planning.migrate.next import Refuse, Request, next_step, route, ways_out
from redkeep.planning.migrate.states import is_reshaped, old_server_may_follow, state_of


def facts_of(fields):
    """Each field belongs to the record, to the facts, or to what was found."""

    def of(kind):
        return {name: value for name, value in fields.items() if name in kind.__annotations__}

    usual = {"old": "primary", "new": "replica", "linked": True}
    return Facts(replace(MIGRATION, **of(type(MIGRATION))), **usual | of(Facts), found=Found(**of(Found)))


MOVED = {"phase": "moved", "old": "replica", "new": "primary"}
COPIED = {"copied": True, "new": "primary", "linked": False}
LATE = MOVED | COPIED | {"old": "fenced", "late_writes": "late"}
LOST, GONE = {"loss": "lost", "only_in_copy": True}, {"old": "silent", "linked": False, "keys": 100}
DOWN, NO_FILES = {"new": "down", "linked": False}, {"to_recreate": (MIGRATION.node,)}
CUTOVER, KEEP = "lost-keys compare may-swap swap", "lost-keys may-keep-copy begin-keep"


@table(("goal", "fields", "expected"), [
    ("all is well", "cut-over", {}, CUTOVER),
    ("a spare host is off", "cut-over", {"missing": "spare"}, "!hosts"),
    ("an end needs no spare host", "finish", MOVED | {"missing": "spare"}, "late-writes may-finish begin-finish"),
    ("but the others", "finish", MOVED | {"missing": "needed"}, "!hosts"),
    ("the new server was removed", "cancel", {"missing": "removed"}, "may-forget forget"),
    ("and cannot take over", "cut-over", {"missing": "removed"}, "!removed"),
    ("removed after the cutover", "cancel", MOVED | {"missing": "removed"}, "!removed"),
    ("the new server is down", "cut-over", DOWN, f"start-nodes {CUTOVER}"),
    ("without its files", "cut-over", DOWN | NO_FILES,
     "recreate-new start-nodes lost-keys recreate-servers compare may-swap swap"),
    ("it runs without its files", "cut-over", NO_FILES, "lost-keys recreate-servers compare may-swap swap"),
    ("another node is down", "cut-over", {"nodes_down": True}, f"start-nodes {CUTOVER}"),
    ("it is not needed yet", "cut-over", {"nodes_down": True, "alone": True}, CUTOVER),
    ("no primary after the cutover", "finish", MOVED | DOWN, "!no-primary"),
    ("apply cannot start it", "finish", MOVED | DOWN | {"alone": True}, "start-nodes late-writes may-finish begin-keep"),
    ("down during the swap", "cut-over", DOWN | {"phase": "cut-over"}, "swap-script start-new"),
    ("deposed during the swap", "cut-over", {"phase": "cut-over", "new": "deposed"}, "swap-script elect"),
    ("the old server has lost keys", "cut-over", LOST, "lost-keys !lost-keys"),
    ("the loss is accepted", "cut-over!", LOST, CUTOVER),
    ("late writes", "cut-over", LATE, "late-writes fence-again !late-writes"),
    ("they are given up", "cut-over!", LATE, "late-writes fence-again verify"),
    ("only the fence is gone", "cut-over", LATE | {"late_writes": "", "old": "primary", "settings": {"a": "b"}},
     "late-writes fence-again verify"),
    ("late writes to a replica", "finish", MOVED | {"late_writes": "late"}, "late-writes !late-writes"),
    ("no way back with them", "back", MOVED | {"late_writes": "late"}, "late-writes !late-writes"),
    ("two primaries in a swap", "back", {"phase": "cut-over", "new": "primary"}, "late-writes !state"),
    ("to a copy", "start+", {}, "lost-keys requirements change-to-copy"),
    ("not in a Cluster", "start+", {"cluster": True}, "lost-keys !needs-new-start"),
    ("it is a copy already", "start+", COPIED, "lost-keys requirements first-copy"),
    ("the old server is gone", "finish", GONE | {"copy_keys": 50}, KEEP),
    ("the copy has less than half", "finish", GONE | {"copy_keys": 49}, "lost-keys !small-copy"),
    ("that is accepted", "finish!", GONE | {"copy_keys": 49}, KEEP),
    ("its replica still hears it", "finish!", GONE | {"linked": True}, "lost-keys !still-runs"),
    ("it answers, but has lost keys", "finish", LOST, KEEP),
    ("it refuses the login", "finish!", GONE | {"old": "locked"}, "lost-keys !old-server"),
    ("after the cutover", "finish", MOVED | {"old": "locked"}, "late-writes !old-server"),
    ("accepted after the cutover", "finish!", MOVED | {"old": "locked"}, "late-writes may-finish begin-finish"),
    ("an interrupted keep", "finish", MOVED | {"ending": "keep"}, "fence-old open-new leave-old forget"),
    ("nothing to abandon", "abandon", LOST, "!state"),
    ("another address", "start", {"named": "unknown"}, "lost-keys readdress"),
    ("it lacks keys", "start", LOST | {"named": "known"}, "lost-keys !other-server"),
    ("that is accepted too", "start!", LOST | {"named": "unknown"}, "readdress"),
    ("the copy cannot be compared", "start", DOWN | NO_FILES | {"named": "known"},
     "recreate-new start-nodes lost-keys readdress"),
    ("a host is off", "start!", {"named": "known", "missing": "spare"}, "!hosts"),
    ("all are off", "abandon", {"named": "unknown", "missing": "all"}, "!other-server"),
    ("a known server after the cutover", "finish", MOVED | {"named": "known"}, "readdress"),
    ("an unknown one", "finish", MOVED | {"named": "unknown"}, "!other-server"),
    ("an unknown one during an end", "cancel", {"named": "unknown", "ending": "cancel"}, "!other-server"),
])  # fmt: skip
def test_the_steps_of_a_request(goal, fields, expected):
    """``!`` after a goal is --accept-loss, and ``+`` is --copy. ``!`` before a word is a refusal."""
    steps = route(Request(goal.rstrip("!+"), "!" in goal, "+" in goal), facts_of(fields))
    assert (
        " ".join(f"!{step.reason}" if isinstance(step, Refuse) else step.name for step in steps) == expected
    )


@table(("goal", "fields", "goes_on"), [
    ("before the cutover", "start", {}, True), ("after it", "start", MOVED, False), ("to finish", "finish", MOVED, True),
])  # fmt: skip
def test_a_new_address_begins_no_copy_after_the_cutover(goal, fields, goes_on):
    assert bool(next_step(Request(goal), facts_of(fields), frozenset(["readdress"]))) == goes_on


@table(("fields", "wish", "first"), [
    ("both have writes", LATE, None, "finish"),
    ("the user wants the old server", LATE, "cancel", "abandon"),
    ("keys are lost", LOST, "cut-over", "finish"),
    ("they might be deletions", LOST | {"might_be_writes": True}, "cut-over", "cut-over"),
])  # fmt: skip
def test_the_first_advice_keeps_the_side_with_the_data(fields, wish, first):
    assert ways_out(facts_of(fields), wish)[0].goal == first


@table(("fields", "state", "reshaped", "may_follow"), [
    ("it follows", {}, "following", True, False),
    ("moved", MOVED, "moved", False, True),
    ("late writes", MOVED | {"late_writes": "late"}, "both-writable", True, True),
    ("and a host is off", MOVED | {"late_writes": "late", "missing": "spare"}, "both-writable", False, True),
    ("and a failover", MOVED | {"late_writes": "late", "new": "deposed"}, "both-writable", False, True),
    ("a copy is cancelled", COPIED | {"ending": "cancel"}, "cancelling", False, False),
    ("a copy is abandoned", COPIED | {"ending": "abandon", "phase": "moved"}, "abandoning", True, False),
    ("a copy in its cutover", COPIED | {"phase": "cut-over"}, "swapping", False, False),
    ("an unrecorded swap", {"old": "replica", "new": "primary"}, "swapping", True, True),
])  # fmt: skip
def test_when_apply_would_undo_a_migration(fields, state, reshaped, may_follow):
    facts = facts_of(fields)
    assert (state_of(facts), is_reshaped(facts), old_server_may_follow(facts)) == (
        state,
        reshaped,
        may_follow,
    )
