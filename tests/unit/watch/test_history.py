"""The stored history of ``redkeep watch`` and its report, including times when the watch did not run."""

from __future__ import annotations

import os
import textwrap
from pathlib import Path

import pytest

from redkeep.errors import RefusedError
from redkeep.watch.alerts.incidents import Incident, Outage
from redkeep.watch.alerts.texts import Texts, incident_json, wrap_with_units
from redkeep.watch.clock import now
from redkeep.watch.history.report import gaps, history_text
from redkeep.watch.history.store import SUMMARY_STEP_S, History, database_path, read, read_metrics, watch_lock


def test_summary_keeps_means_and_maximums(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    history = History(file := tmp_path / "redkeep.yaml", "shop")
    monkeypatch.setattr("redkeep.watch.history.store.now", iter([0, 60, 120, SUMMARY_STEP_S]).__next__)
    for values in ((10, 1, 5), (20, 900, 7), (60, 2, 6), (1, 1, 1)):
        history.save_minute(1, *values)
    history.close()
    assert read_metrics(file, "shop", 0, SUMMARY_STEP_S) == {1: [(0, 30, 900, 7), (SUMMARY_STEP_S, 1, 1, 1)]}


def test_unknown_metrics_are_neither_zero_nor_spoil_the_summary(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    history = History(file := tmp_path / "redkeep.yaml", "shop")
    monkeypatch.setattr("redkeep.watch.history.store.now", iter([0, 60, 120, 180]).__next__)
    for values in ((None, None, None), (10, 1, 5), (None, 7, None), (30, 2, 6)):
        history.save_minute(1, *values)
    history.close()
    assert read_metrics(file, "shop", 0, 60)[1][0] == (0, None, None, None)
    assert read_metrics(file, "shop", 0, SUMMARY_STEP_S) == {1: [(0, 20, 7, 6)]}


def test_no_incidents_is_said_only_of_the_time_that_was_watched() -> None:
    text = history_text("shop", [], [(now() - 600, now())], 30)
    assert "The watch ran for only 10 min of that time." in text


def test_lines_do_not_break_between_a_number_and_its_unit() -> None:
    assert (
        wrap_with_units("took 6.5 s, 2 shards", lambda text: textwrap.fill(text, 8))
        == "took\n6.5 s, 2\nshards"
    )


def test_unwatched_time_is_reported_only_within_the_requested_period(tmp_path: Path) -> None:
    history, at = History(file := tmp_path / "redkeep.yaml", "shop"), now()
    history.save_alive(at - 9000)
    history.save_alive(at)
    history.close()
    assert gaps(read(file, "shop", at - 1000)[1], at - 1000) == [(at - 1000, at)]


def test_one_warning_names_several_nodes() -> None:
    finding = {"rule": "certificate-expiring", "evidence": "ends", "fix": "redkeep apply"}
    title, text = Texts("zh").warning([finding | {"subject": node} for node in "ab"])
    assert title.startswith("证书")
    assert text == "a: ends\nb: ends\n处理方法：redkeep apply"


def test_report_lists_incidents_changes_and_gaps(tmp_path: Path) -> None:
    file, began = tmp_path / "redkeep.yaml", now() - 3000
    history = History(file, "shop")
    fault = Outage(2, began, "a:1", began + 8, "b:1", {"a:1": "OOM command not allowed"})
    change = Outage(1, began + 100, "c:1", began + 100.4, "d:1")
    history.save(Incident(began, began + 12, [fault], log=[(began, "a:1", "was killed (SIGKILL)")]))
    history.save(Incident(began + 100, began + 101, [change], planned="redkeep switchover by anna@laptop"))
    for at in (began - 10, began + 10, began + 110, began + 2990):
        assert history.save_alive(at) == ""
    history.close()

    incidents, watched = read(file, "shop", began - 1000)
    text = history_text("shop", incidents, watched, 30)
    assert text.startswith(
        "shop: 1 incident in the last 30 days.\nShard 2 took no writes for 8.0 s in total."
    )
    assert "b:1 took over from a:1" in text
    assert "Cause: the memory of a:1 is full" in text
    assert "a:1: was killed (SIGKILL)" in text
    assert "redkeep switchover by anna@laptop: Shard 1 took no writes for 0.4 s" in text
    assert text.count(" to ") == 2, "there are two gaps of more than a minute"
    assert [incident_json(i)["kind"] for i in incidents] == ["incident", "change"]


def test_unfinished_incident_counts_only_until_the_watch_stopped(tmp_path: Path) -> None:
    file, began = tmp_path / "redkeep.yaml", now() - 3000
    history = History(file, "shop")
    history.save_alive(began)
    history.save(Incident(began, outages=[Outage(0, began, "a:1")]))
    history.save_alive(began + 20)
    history.close()
    (incident,), _ = read(file, "shop", 0)
    assert incident.without_writes(now()) == {0: 20.0}
    assert Texts().headline(incident) == "The primary took no writes for at least 20.0 s"
    assert Texts().outcome(incident) == "The watch stopped before this ended."
    assert incident_json(incident)["end_unknown"]


def test_incident_is_saved_when_the_history_works_again(tmp_path: Path) -> None:
    damaged = database_path(file := tmp_path / "redkeep.yaml", "shop")
    damaged.parent.mkdir(parents=True)
    damaged.write_bytes(b"not a database" * 1000)
    history, incident = History(file, "shop"), Incident(now() - 20, now() - 10)
    history.save(incident)
    assert history.save_alive(now())  # returns the text of the error
    damaged.unlink()
    assert history.save_alive(now()) == ""
    history.close()
    assert read(file, "shop", 0)[0] == [incident]


def test_second_watch_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "redkeep.yaml"
    with watch_lock(file, "shop"):
        with watch_lock(file, "other"):
            pass
        with pytest.raises(RefusedError, match="already watches shop") as refused, watch_lock(file, "shop"):
            pass
        assert refused.value.next == f"stop it first: kill {os.getpid()}"
    with watch_lock(file, "shop"):
        pass
