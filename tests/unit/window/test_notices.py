"""What hosts tell each other in a window, what they remember, and what the owner hears."""

import json
import re
from dataclasses import replace
from types import SimpleNamespace as Stub

import pytest

from redkeep.model.engine.endoflife import VULNERABILITIES
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.window.due import Policy, Signs, due_on
from redkeep.planning.window.turns import Notice, Outcome
from redkeep.watch.alerts.texts import Texts
from redkeep.window import reports
from redkeep.window.board import encoded, heard_in
from redkeep.window.memory import Memory, Opening, Report, Turn

KEY = b"key"
INSTALLED, REBOOTED = "installed redis-server 7.0-2 in place of 7.0-1", "rebooted the system"
RESTARTED = "restarted the nodes that ran the old {}".format
NOTICE = Notice(True, due=["a reboot is due"], last=Outcome("a/1", ["rebooted"]))


@pytest.fixture
def settings(tmp_path):
    (tmp_path / "window").mkdir()
    return Stub(layout=Layout(str(tmp_path), "shop"), hosts=["a", "b"], paused_until=0)


def line(number, name, idle=0, user="gate"):
    return f"id={number} addr=10.0.0.1:1 name={name} age=9 idle={idle} user={user}"


def test_only_the_newest_signed_notice_of_a_host_counts():
    forged = encoded(b"guess", "b", NOTICE)
    lines = [line(9, encoded(KEY, "a", NOTICE), 1), line(3, encoded(KEY, "a", Notice())), line(4, forged)]
    lines += [line(10, encoded(KEY, "c", NOTICE), user="default"), line(11, "redkeep:window:?"), line(12, "")]
    assert heard_in(KEY, "\n".join(lines)) == {"a": (1, NOTICE)}


def test_the_memory_survives_and_a_damaged_one_starts_anew(settings):
    outcome = Outcome("a/1", ["rebooted"])
    memory = Memory(Opening(1, 2, last=outcome, outcomes=[outcome]), "a/1", "reboot", Turn(outcome, "boot"))
    memory.reports.append(Report("key", "title", ["line"], "success", 1.0))
    memory.save(settings.layout)
    assert Memory.load(settings.layout) == memory
    with open(settings.layout.window_memory, "w") as file:  # noqa: PTH123
        file.write("{")
    assert Memory.load(settings.layout) == Memory()


def test_all_hosts_write_one_report_with_one_key(settings):
    outcomes = [Outcome("a/1", ["rebooted"]), Outcome("b/2", ["rebooted"])]
    memories = [Memory(Opening(outcomes=outcomes[::order])) for order in (1, -1)]
    for memory in memories * 2:
        reports.end_round(settings, memory)
    (first,), (second,) = (memory.reports for memory in memories)
    assert (first.key, first.title, first.lines[:1]) == (
        second.key,
        "the window has updated a, b",
        ["a, b: rebooted"],
    )


def test_a_round_gives_one_message_in_the_order_of_the_steps(settings):
    outcomes = [
        Outcome("a1/1", [INSTALLED, RESTARTED("redis-server"), REBOOTED]),
        Outcome("a2/2", [INSTALLED, RESTARTED("libssl.so.3"), REBOOTED]),
    ]
    memory = Memory(Opening(outcomes=outcomes))
    reports.end_round(settings, memory)
    reports.end_window(settings, memory)
    (report,) = memory.reports
    assert report.lines[:4] == [
        f"a1, a2: {INSTALLED}",
        f"a1: {RESTARTED('redis-server')}",
        f"a2: {RESTARTED('libssl.so.3')}",
        f"a1, a2: {REBOOTED}",
    ]
    chinese = " ".join(Texts("zh").quoted(line) for line in (report.title, *report.lines))
    assert set(re.findall("[a-z]+", chinese)) == {"a", "redis", "server", "libssl", "so"}


def test_what_is_due_and_what_is_left_can_be_translated(settings):
    signs = Signs(replaced={"a:1": ("libssl.so.3",), "a:2": ("libssl.so.3",)}, wants_reboot=True)
    work = "; ".join(due_on(signs, Policy(may_reboot=True), ()).work)
    assert Texts("zh").quoted(work).endswith("仍在运行旧代码；主机需要重启")
    left = due_on(replace(signs, lasting_sign="/run/x"), Policy(may_reboot=True), ()).left
    memory = Memory(Opening(left={"a": json.loads(json.dumps(left))}))
    reports.end_round(settings, memory)
    assert re.findall("[a-z]+", Texts("zh").quoted(memory.reports[0].lines[0])) == ["a", "run", "x"]


def test_a_host_whose_lists_lack_the_fix_is_named(settings):
    nothing, outcome = {"a": [], "b": [], "c": []}, Outcome("a/1", [INSTALLED], previous="7.0-1")
    installed = {"a": "7.0-2", "b": "7.0-1", "c": "8.0-1"}
    memory = Memory(Opening(outcomes=[outcome], left=nothing, due=nothing, installed=installed))
    reports.end_round(settings, memory)
    assert memory.reports[0].lines[-1] == "The package lists of b lack that fix."


def test_a_flaw_that_needs_no_password_is_named_first(settings):
    worst = [flaw.id for flaw in VULNERABILITIES if flaw.pre_auth][-1]
    flaws = {"a": [flaw.id for flaw in VULNERABILITIES if not flaw.pre_auth], "b": [worst]}
    memory = Memory(Opening(outcomes=[Outcome("a/1", [REBOOTED])], flaws=flaws))
    reports.end_round(settings, memory)
    assert memory.reports[0].lines[-1].startswith(f"Known flaws remain: {worst}, ")


def test_what_is_left_to_the_owner_is_told_once_while_it_lasts(settings):
    memory = Memory()
    for left, count in ((["x"], 1), (["x"], 1), ([], 1), (["x"], 2)):
        memory.opening = Opening(left={"a": left, "b": []})
        reports.end_window(settings, memory)
        assert len(memory.reports) == count


def test_each_second_missed_window_in_a_row_gives_a_report(settings):
    memory, counts = Memory(), []
    for start, obstacle in enumerate(["b is off", "", "b is off", "b is off", "b is off", "b is off"]):
        memory.opening = Opening(start, obstacle=obstacle)
        reports.end_window(settings, memory)
        counts.append(len(memory.reports))
    assert counts == [0, 0, 0, 1, 1, 2]
    assert memory.reports[0].title == "2 windows in a row were missed: b is off"
