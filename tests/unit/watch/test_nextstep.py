"""The page and the alerts show the cause and the one command of ``redkeep status``, and no other command."""

from __future__ import annotations

import re
from pathlib import Path

from redkeep.model.health import Advice, Condition, for_the_fix
from redkeep.watch import clock
from redkeep.watch.alerts.incidents import Incident, Outage
from redkeep.watch.alerts.texts import ENGLISH, Texts
from redkeep.watch.health.checkups import HealthReport
from redkeep.watch.health.nextstep import health_warning, next_step
from redkeep.watch.page.content import StatusPage
from redkeep.watch.probes.probe import Probe

PROMOTE = "redkeep promote c:6379"
HOSTS_OFF = (
    "a:6379: the host cannot be reached",
    Advice("Start it"),
    Advice("If it is lost", "redkeep apply --lost a", "its writes are lost"),
)
NO_VOTE = "the primary a:6379 does not answer", Advice("end the outage", PROMOTE, "writes are then missing")
NO_PRIMARY = "no primary answers", for_the_fix()


def problem(topic: str, fields: tuple, follows: str | None = None) -> dict:
    return Condition(topic, topic, "no", "no-writes", fields[0], fields[1:]).as_json() | {"follows": follows}


def status(step: str | None, *problems: dict) -> dict:
    health = {"writes": "no", "failover": "no", "backups": None, "problems": problems}
    nodes = [{"name": "c:6379", "host": "c", "role": "replica", "link": "down"}]
    return {"state": "down", "health": health, "kept": [], "nodes": nodes, "next": step, "backup": None}


OUTAGE = status(
    PROMOTE,
    problem("nodes", HOSTS_OFF),
    problem("writes", NO_PRIMARY, follows="nodes"),
    problem("writes", NO_VOTE, "nodes"),
    problem("failover", NO_PRIMARY, follows="nodes"),
)


def commands_in(text: str) -> list[str]:
    return re.findall(r"redkeep [a-z].*", text)


def test_step_has_one_command_and_says_what_it_costs() -> None:
    step = next_step(ENGLISH, HealthReport.of_status(OUTAGE))
    assert commands_in(step.text) == [PROMOTE]
    assert step.cause.endswith("Start it")
    assert step.effects == ["no primary answers"]
    assert "are then missing" in step.note


def test_step_is_translated() -> None:
    step = next_step(
        Texts("zh"), HealthReport.of_status(status("redkeep check", problem("writes", NO_PRIMARY)))
    )
    assert re.findall("[a-z][a-z ]+", step.text) == ["redkeep check"]


def test_without_a_command_the_cause_says_what_a_person_must_do() -> None:
    step = next_step(ENGLISH, HealthReport.of_status(status(None, *OUTAGE["health"]["problems"][:2])))
    assert (step.advice, step.effects) == ("", ["no primary answers"])
    assert step.cause.splitlines()[1:] == [
        "Start it",
        "If it is lost: redkeep apply --lost a",
        "Cost: its writes are lost",
    ]


def test_condition_of_the_command_stays_with_it() -> None:
    fields = "a:1: no answer", Advice("Wait"), Advice("If it hangs", "redkeep restart a:1")
    health = HealthReport.of_status(status("redkeep restart a:1", problem("nodes", fields)))
    assert next_step(ENGLISH, health).text == "a:1: no answer\nWait\nIf it hangs: redkeep restart a:1"


def test_a_fact_is_never_cut_even_if_an_earlier_release_has_no_fields() -> None:
    fact = "a:1: the user redkeep cannot write. Its disk is read-only"
    new = problem("nodes", (fact,))
    for each in (new, {key: new[key] for key in new.keys() - {"kind", "fact", "advice"}}):
        assert next_step(ENGLISH, HealthReport.of_status(status("redkeep apply", each))).cause == fact


def test_a_recovery_message_names_the_log_and_does_not_quote_it() -> None:
    incident = Incident(1, 9, [Outage(0, 1, "a:1")], log=[(2, "a:1", "began a full sync")])
    _, text = ENGLISH.message("shop", incident, "recovered", "Nothing to do.")
    assert text.splitlines()[1:] == ["What the servers logged: redkeep log"]


def test_failed_status_gives_the_advice_of_its_error() -> None:
    step = next_step(ENGLISH, HealthReport.unknown("redkeep status failed: no host", "check the network"))
    assert (step.cause, step.command) == ("redkeep status failed: no host\ncheck the network", "")


def test_warning_about_backups_is_not_hidden_by_another_problem() -> None:
    backups = problem("backups", ("no backup is verified", Advice("To take one", "redkeep backup now")))
    health = HealthReport.of_status(status(None, problem("nodes", HOSTS_OFF), backups))
    assert commands_in(health_warning(ENGLISH, "backups", health)) == ["redkeep backup now"]


def test_page_shows_effects_under_their_cause_and_no_fix_beside_the_step(tmp_path: Path) -> None:
    def finding(rule: str, cause: str = "") -> dict:
        fix = "first:\n  one\n  two\nthen:\n  redkeep apply"
        return {
            "rule": rule,
            "subject": "a",
            "severity": "error",
            "evidence": rule,
            "fix": fix,
            "cause": cause,
        }

    page, probe = StatusPage("shop", tmp_path / "redkeep.yaml", managed=True), Probe(0)
    page.show_findings(
        [
            finding("sentinel-ghost", "quorum-unreachable a"),
            finding("quorum-unreachable", "host-down a"),
            finding("host-down"),
            finding("host-down") | {"subject": "b"},
        ]
    )
    page.show_inventory(OUTAGE, sentinels=0)
    page.show_health(HealthReport("ok", answers={"writes": "yes"}))
    page.show([probe], None, "Redis 7", None, "")
    cause, no_backup = page.current_state()["cards"]["en"]
    assert (cause["text"], len(cause["effects"])) == ("a: host-down\nb: host-down", 2)
    assert cause["fix"] == [["first:", "one\ntwo"], ["then:", "redkeep apply"]]
    assert no_backup["title"] == "No backups are scheduled."

    outage = probe._outage = Outage(0, clock.now(), "a:6379")
    for health, command in ((None, "redkeep status"), (HealthReport.of_status(OUTAGE), PROMOTE)):
        page.show_health(health)
        page.show([probe], Incident(outage.began, outages=[outage]), "Redis 7", None, "")
        state = page.current_state()
        assert (state["trouble"]["zh"]["command"], state["since"]) == (command, outage.began)
        assert commands_in(state["reason"]["en"]) == [command]
        assert not any(card["fix"] for card in state["cards"]["en"])
