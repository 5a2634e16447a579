"""The order of problems, and the one next step."""

import pytest

from redkeep.model.advice import Run
from redkeep.model.checkup import BackupTimes
from redkeep.model.health import MATCHES_FILE, NODES_ANSWER, NOT_REPLACED, Condition
from redkeep.planning.health.backups import last_backup_condition
from redkeep.run.health.causes import by_cause
from redkeep.run.health.postponed import Postponing
from redkeep.run.health.verdict import verdict

OPEN = Postponing({}, None, repairs=False)
NO_MAJORITY = Postponing({}, None, False, ("a", "b"), has_majority=False, applies_without=False)


def problem(topic, name, *command, **more):
    run = Run(*command or ["check"])
    return Condition(topic, name, more.pop("answer", "no"), f"{name}: " + run, run, **more)


def problems():
    return {
        "off": problem("nodes", NODES_ANSWER, answer="unknown", by_hand=True, stops=frozenset("a")),
        "stopped": problem("nodes", NODES_ANSWER, "apply", stops=frozenset("c")),
        "unlinked": problem("nodes", "unlinked"),
        "votes": problem("failover", "votes", "apply", follows=NODES_ANSWER),
        "promote": problem("writes", "promote", "promote", "c", follows=NODES_ANSWER),
        "expired": problem("deployment", "expired", "apply", stops=frozenset("c")),
        "silent": problem("nodes", NODES_ANSWER, stops=frozenset("c")),
        "differs": problem("deployment", MATCHES_FILE, "apply"),
        "overdue": problem("backups", "overdue", "backup now"),
        "full": problem("writes", "full", by_hand=True),
        "replaced": problem("writes", NOT_REPLACED, by_hand=True),
    }


@pytest.mark.parametrize(
    ("given", "door", "order", "step"),
    [
        (
            "unlinked votes promote off overdue",
            NO_MAJORITY,
            "off -promote -votes -unlinked overdue",
            "promote c",
        ),
        ("unlinked votes off overdue", NO_MAJORITY, "off -votes -unlinked overdue", None),
        ("off overdue differs", OPEN, "off overdue differs", None),
        ("off stopped unlinked", OPEN, "stopped off -unlinked", "apply"),
        ("promote stopped", OPEN, "stopped -promote", "apply"),
        ("unlinked silent expired", OPEN, "expired -silent -unlinked", "apply"),
        ("overdue unlinked differs", OPEN, "differs -unlinked overdue", "apply"),
        ("overdue unlinked", OPEN, "unlinked overdue", "check"),
        ("votes", OPEN, "votes", "apply"),
        ("overdue full differs", OPEN, "full overdue differs", None),
        ("stopped replaced", OPEN, "replaced stopped", None),
        ("overdue", OPEN, "overdue", "backup now"),
        ("", OPEN, "", None),
    ],
)
def test_the_cause_comes_first_and_has_the_next_step(given, door, order, step):
    known = problems()
    health = verdict([known[name] for name in given.split()], door)
    names = {(c.name, c.answer, c.stops): name for name, c in known.items() if name in given.split()}
    shown = ["-" * bool(p.follows) + names[p.name, p.answer, p.stops] for p in health.problems]
    assert (" ".join(shown), health.next) == (order, step and f"redkeep {step}")


def test_a_refused_command_says_which_hosts_it_waits_for():
    (votes,) = verdict([problems()["votes"]], NO_MAJORITY).problems
    assert (votes.text, votes.command) == ("votes: apply (once a, b can be reached)", "redkeep status")


def test_there_is_no_step_while_another_command_runs():
    assert verdict([problems()["stopped"]], OPEN, is_locked=True).next is None


def test_a_change_by_hand_is_undone_before_a_failed_backup_is_repeated():
    failed = last_backup_condition(BackupTimes(1, problem="h1: appendonly is off on h1:6379"))
    drift = Condition("deployment", MATCHES_FILE, "no", "it differs", Run("apply"))
    assert [c.command for c in by_cause([failed, drift])] == [Run("apply"), Run("backup now")]
