"""The loop of ``redkeep watch`` and its status page, including faults of the machine that runs them."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import Any, cast

import pytest

from redkeep.watch import clock, service
from redkeep.watch.alerts.incidents import Incident, Outage
from redkeep.watch.alerts.texts import Texts
from redkeep.watch.deployments import WatchedDeployment
from redkeep.watch.history import store as history
from redkeep.watch.history.store import database_path
from redkeep.watch.monitor import Watch, failover_possible
from redkeep.watch.page.content import StatusPage
from redkeep.watch.probes.connections import Changes, DeploymentInfo
from redkeep.watch.probes.probe import Probe


@pytest.mark.parametrize("evicts", [False, True])
def test_memory_forecast_warns_only_without_eviction(tmp_path: Path, evicts: bool) -> None:
    file = tmp_path / "redkeep.yaml"
    printed = list[str]()

    async def run() -> None:
        watch = Watch(WatchedDeployment("shop", file), printed.append)
        probe = watch._probes[0] = Probe(0)
        probe.maxmemory, probe.evicts = 1000, evicts
        for hour in range(8):
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(history, "now", partial(float, clock.now() - 3600 * (7 - hour)))
                watch._history.save_minute(0, 0, 0, 100 * hour)
        watch._forecast_memory(clock.now())
        await asyncio.gather(*watch._tasks)
        watch._history.close()

    asyncio.run(run())
    assert len(printed) == (0 if evicts else 1)


def test_watch_survives_a_damaged_history_and_a_clock_set_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file, heartbeats, printed = tmp_path / "redkeep.yaml", asyncio.Queue[str](), list[str]()
    damaged = database_path(file, "shop")
    damaged.parent.mkdir(parents=True)
    damaged.write_bytes(b"not a database" * 1000)
    page = StatusPage("shop", file)
    monkeypatch.setattr(service, "notify", heartbeats.put_nowait)
    monkeypatch.setattr(clock, "_offset", clock._offset + 3600)  # until the first heartbeat

    async def unchanged() -> Changes:
        return Changes()

    async def run() -> None:
        watch = Watch(WatchedDeployment("shop", file), printed.append, page=page)
        watch._probes[0] = Probe(0)
        async with asyncio.timeout(30):
            loop = asyncio.create_task(
                watch._until_changed(DeploymentInfo("Valkey 9", "standalone", unchanged))
            )
            for _ in range(2):
                await heartbeats.get()
            loop.cancel()
            state = json.loads(json.dumps(page.current_state()))
            assert (state["state"], state["incidents"]) == ("ok", [])
            assert state["notices"][0]["zh"].startswith("无法写入历史记录")
            assert "redkeep_shard_writable" in page.metrics()
            page.state["looked"] -= 60
            assert "redkeep_shard_writable" not in page.metrics()

    asyncio.run(run())
    assert len(printed) == 1
    assert "the history cannot be written" in printed[0]


@pytest.mark.parametrize("works", [False, True], ids=["still down", "works again"])
def test_restarted_watch_continues_an_open_outage(tmp_path: Path, works: bool) -> None:
    file, now = tmp_path / "redkeep.yaml", clock.now()
    old_history = history.History(file, "shop")
    old_history.save(Incident(now - 30, outages=[Outage(0, now - 30, "a:1")], announced=["no writes"]))
    old_history.save_alive(now - 10)
    old_history.close()

    watch = Watch(WatchedDeployment("shop", file), print)
    probe = watch._probes[0] = Probe(0)
    probe.primary = "b:1"
    outage = Outage(0, now - 3, "")
    if not works:
        probe.outages.append(outage)

    async def resume() -> None:
        watch._resume()

    asyncio.run(resume())
    outage.ended, outage.primary_after = now, "b:1"
    assert probe.outages == []
    events = [event for at in (now, now + 30) for event in watch._incidents.update(at, [], {})]
    ((incident, event),) = events
    watch._history.save(incident)
    watch._history.close()
    assert event == "recovered"
    (saved,), _ = history.read(file, "shop", 0)
    outage_seconds = 20 if works else 30
    assert saved.ended == now - 30 + outage_seconds
    assert saved.without_writes(now + 60) == {0: pytest.approx(outage_seconds)}


STOPPED, UNREACHABLE, READ_ONLY = "no server listens", "host: no route", "READONLY"


@pytest.mark.parametrize(
    ("errors", "no_replica", "expected"),
    [
        ((STOPPED, READ_ONLY, READ_ONLY), False, True),
        ((UNREACHABLE, READ_ONLY, READ_ONLY), False, True),
        ((STOPPED, READ_ONLY, READ_ONLY), True, False),
        ((STOPPED, STOPPED, STOPPED), False, False),
        ((UNREACHABLE, UNREACHABLE, READ_ONLY), False, False),
    ],
    ids=["stopped", "cut off", "no replica in sync", "no replica runs", "1 of 3 Sentinels"],
)
def test_message_predicts_a_failover_only_if_one_is_possible(
    errors: tuple[str, ...], no_replica: bool, expected: bool
) -> None:
    probe, unused = Probe(0), cast("Any", None)
    probe.nodes, probe.primary = ("a:1", "b:1", "c:1"), "a:1"
    probe.no_replica_since = 1.0 if no_replica else None
    outage = probe._outage = Outage(0, clock.now(), "a:1", errors=dict(zip(probe.nodes, errors, strict=True)))
    probe._errors = outage.errors
    possible = failover_possible({0: probe}, DeploymentInfo("Valkey 9", "sentinel", unused, ("a", "b", "c")))
    assert possible == expected
    _, text = Texts().message(
        "shop", Incident(1.0, outages=[outage], failover_possible=possible), "no writes", ""
    )
    assert ("A replica should take over by itself" in text) == expected


def test_cluster_failover_needs_a_majority_of_the_primaries() -> None:
    probes, info = (
        {n: Probe(n) for n in (1, 2, 3)},
        DeploymentInfo("Valkey 9", "cluster", cast("Any", None)),
    )
    for number, probe in probes.items():
        probe.nodes, probe.primary = (f"p{number}:1", f"r{number}:1"), f"p{number}:1"
    for number, expected in ((1, True), (2, False)):
        probe = probes[number]
        probe._outage = Outage(number, 1.0, probe.primary)
        probe._errors = {probe.primary: STOPPED, f"r{number}:1": "it is a replica"}
        assert failover_possible(probes, info) == expected


def test_page_drops_findings_of_a_check_that_outlasted_its_incident(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "redkeep.yaml"
    finding = {
        "rule": "host-down",
        "severity": "error",
        "subject": "sz-1",
        "evidence": "",
        "why": "",
        "fix": "",
    }
    check = tmp_path / "check"
    check.write_text(f"#!/bin/sh\nsleep 0.5\necho '{json.dumps({'findings': [finding]})}'\n")
    check.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(check))

    async def run() -> None:
        watch = Watch(WatchedDeployment("shop", file), print, page=(page := StatusPage("shop", file)))
        await watch._examiner.run_check(watch.deployment)
        assert page.findings
        late_check = asyncio.create_task(watch._examiner.run_check(watch.deployment))
        await asyncio.sleep(0.1)
        watch._examiner.forget()
        await late_check
        assert page.findings is None

    asyncio.run(run())


def test_page_says_why_the_check_failed(tmp_path: Path) -> None:
    file = tmp_path / "missing.yaml"
    page = StatusPage("shop", file)
    watch = Watch(WatchedDeployment("shop", file, arguments=("-f", str(file))), print, page=page)
    page.findings = []
    asyncio.run(watch._examiner.run_check(watch.deployment))
    state = page.current_state()
    assert state["findings"] is None
    assert state["findings_error"].startswith("redkeep check failed: ")


def test_page_does_not_show_an_unreadable_history_as_empty(tmp_path: Path) -> None:
    damaged = database_path(file := tmp_path / "redkeep.yaml", "shop")
    damaged.parent.mkdir(parents=True)
    damaged.write_bytes(b"not a database" * 1000)
    assert "the history cannot be used" in StatusPage("shop", file).current_state()["incidents_error"]


def test_page_tells_the_last_interruption_from_the_sum(tmp_path: Path) -> None:
    stored, began = history.History(file := tmp_path / "redkeep.yaml", "shop"), clock.now() - 100
    outages = [
        Outage(0, began + at, "a:1", began + at + length, "a:1") for at, length in ((0, 15), (20, 6.5))
    ]
    stored.save(Incident(began, began + 30, outages))
    stored.save_alive(clock.now())
    stored.close()
    (incident,) = StatusPage("shop", file).current_state()["incidents"]
    assert incident["last_outage"] == {"began": began + 20, "length": {"en": "6.5 s", "zh": "6.5 秒"}}
    assert incident["text"]["en"] == "The primary took no writes for 21.5 s in total (2 interruptions)"


def test_chart_shows_an_outage_that_began_before_its_range(tmp_path: Path) -> None:
    stored, began = history.History(file := tmp_path / "redkeep.yaml", "shop"), clock.now() - 7200
    stored.save(Incident(began, outages=[Outage(0, began, "a:1")]))
    stored.save_alive(clock.now())
    stored.close()
    assert len(json.loads(StatusPage("shop", file).chart(1))["outages"]) == 1


def test_page_drops_findings_when_a_replica_is_back(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file, heartbeats = tmp_path / "redkeep.yaml", asyncio.Queue[str]()
    monkeypatch.setattr(service, "notify", heartbeats.put_nowait)

    async def unchanged() -> Changes:
        return Changes()

    async def run() -> None:
        watch = Watch(WatchedDeployment("shop", file), print, page=(page := StatusPage("shop", file)))
        probe = watch._probes[0] = Probe(0)
        probe.missing_replicas, page.findings = 1, [{"severity": "warning"}]
        async with asyncio.timeout(30):
            loop = asyncio.create_task(
                watch._until_changed(DeploymentInfo("Valkey 9", "standalone", unchanged))
            )
            await heartbeats.get()
            before, probe.missing_replicas = page.findings, 0
            assert before
            while page.findings:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
            loop.cancel()
        watch._history.close()

    asyncio.run(run())


def test_watch_does_not_import_pydantic() -> None:
    modules = "sys, redkeep.cli.commands.watch, redkeep.hosts.ssh.host, redkeep.watch.monitor, redkeep.watch.page.webserver"
    subprocess.run(
        [sys.executable, "-c", f"import {modules}; assert 'pydantic' not in sys.modules"], check=True
    )


def test_memory_forecast_waits_for_the_pattern_that_grew(tmp_path: Path, monkeypatch) -> None:
    file, printed = tmp_path / "redkeep.yaml", list[str]()
    sizes = {"product:*": 5 * 2**20, "cart:*\n<b>": 3 * 2**20}
    patterns = [
        {"pattern": name, "bytes": size, "keys": 9, "without_expiry": 9} for name, size in sizes.items()
    ]

    async def keys(*_, **__):
        return {"patterns": patterns, "process": None}

    async def run() -> None:
        watch = Watch(WatchedDeployment("shop", file), printed.append)
        watch._announcer.texts = Texts("en", memory_cause=watch._usage.cause)
        probe = watch._probes[0] = Probe(0)
        probe.maxmemory = 1000
        for hour in range(8):
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(history, "now", partial(float, clock.now() - 3600 * (7 - hour)))
                watch._history.save_minute(0, 0, 0, 100 * hour)
                if hour == 0:
                    watch._history.save_patterns({"product:*": 5 * 2**20, "cart:*\n<b>": 2**20})
        watch._usage._keys.forget(settled=True)
        (work,) = watch._usage.due(watch.deployment, [probe])
        watch._forecast_memory(clock.now())
        assert not printed
        await work
        watch._history.close()

    monkeypatch.setattr("redkeep.watch.health.checkups.run_redkeep", keys)
    asyncio.run(run())
    assert (
        "The keys cart:*\\n<b> grew by 2.0 MiB in 7.0 h, to 3.0 MiB, and they never expire.\n" in printed[0]
    )
