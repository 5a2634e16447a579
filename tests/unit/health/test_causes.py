"""The order of problems, and the one next step."""

import re
from pathlib import Path

import pytest

from redkeep.cli.problems import problem_forms
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import BackupTimes
from redkeep.model.health import (
    Advice,
    Condition,
)
from redkeep.model.troubles import TROUBLES
from redkeep.planning.health.backups import last_backup_condition
from redkeep.run.health.causes import by_cause
from redkeep.run.health.postponed import Postponing
from redkeep.run.health.verdict import verdict

OPEN = Postponing({}, None, repairs=False)
NO_MAJORITY = Postponing({}, None, False, ("a", "b"), has_majority=False, applies_without=False)


def problem(topic, kind, *command, answer="no", **more):
    return Condition(topic, kind, answer, kind, kind, (Advice("", Run(*command or ["check"])),), **more)


def problems():
    return {
        "off": problem("nodes", "host-down", answer="unknown", by_hand=True, stops=frozenset("a")),
        "stopped": problem("nodes", "node-down", "apply", stops=frozenset("c")),
        "unlinked": problem("nodes", "replica-unlinked"),
        "votes": problem("failover", "sentinels-down", "apply"),
        "promote": problem("writes", "promotion-needed", "promote", "c"),
        "expired": problem("deployment", "certificate-expired", "apply", stops=frozenset("c")),
        "silent": problem("nodes", "node-down", stops=frozenset("c")),
        "differs": problem("deployment", "drift", "apply"),
        "overdue": problem("backups", "backup-overdue", "backup now"),
        "full": problem("writes", "memory-full", by_hand=True),
        "proxy": problem("writes", "proxy-no-writes"),
        "replaced": problem("writes", "primary-replaced", by_hand=True),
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
        ("proxy full", OPEN, "full -proxy", None),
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
    assert (votes.text, votes.command) == (
        "sentinels-down: apply (once a, b can be reached)",
        "redkeep status",
    )
    assert votes.as_json()["advice"] == [
        {"action": "apply (once a, b can be reached)", "command": None, "cost": ""}
    ]


def test_every_kind_has_a_place_in_the_order_and_in_the_manual():
    page = (Path(__file__).parents[3] / "docs/scripting.md").read_text()
    table = page.partition("### Kinds of problems")[2].partition("\n## ")[0]
    documented = re.findall(r"`([a-z-]+)`", "".join(re.findall(r"(?m)^\|[^|]*", table)[2:]))
    assert sorted(kind for kind, row in TROUBLES.items() if not row.is_notice) == sorted(documented)


def test_there_is_no_step_while_another_command_runs():
    assert verdict([problems()["stopped"]], OPEN, is_locked=True).next is None


def test_a_change_by_hand_is_undone_before_a_failed_backup_is_repeated():
    failed = last_backup_condition(BackupTimes(1, problem="h1: appendonly is off on h1:6379"))
    drift = problems()["differs"]
    assert [c.command for c in by_cause([failed, drift])] == [Run("apply"), Run("backup now")]


def test_plain_apply_is_not_listed_before_the_one_that_gives_up_a_host():
    """As after a killed ``apply --lost``. Advice without a cost is listed first."""
    lost = Advice("To go on", Run("apply", "--lost", "a"), "writes are lost")
    removed = Condition("nodes", "removed", "no", "host-removed", "a is gone", (lost,), stops=frozenset("a"))
    found = [removed, problems()["votes"], problems()["stopped"]]
    health = verdict(found, Postponing({}, None, repairs=False, lost=("a",)))
    text = "\n".join(forms[0] for forms, _ in problem_forms(health.problems))
    assert re.findall("redkeep apply.*", text) == ["redkeep apply --lost a"]
    assert "Apply (with --lost a)" in text
