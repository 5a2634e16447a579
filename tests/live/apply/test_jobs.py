"""A job outlives the command that started it, and its end is always known."""

import asyncio
import contextlib
import os
import platform
import signal
from datetime import UTC, datetime, timedelta
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace

import pytest

from redkeep.errors import LockedError, RedkeepError, RefusedError
from redkeep.hosts.local import LocalHost
from redkeep.hosts.logs.pastevents import events_of_deployment
from redkeep.hostscripts import script
from redkeep.install import runtime
from redkeep.model.events import Note, ignore
from redkeep.planning.hostfiles.layout import Layout
from redkeep.run.jobs.job import Job
from redkeep.run.jobs.records import JobDied, JobStopped
from redkeep.state.lock import locked

pytestmark = pytest.mark.live

WORK = """
import asyncio
from redkeep.errors import RefusedError
from redkeep.model.events import Note

async def work(request, context):
    context.emit(Note("begun"))
    context.report("waiting")
    while not (word := context.told("go")):
        await asyncio.sleep(0.02)
    if word == "refuse":
        raise RefusedError("no", where="here", next="later")
    if word == "ask late":
        context.go_on_alone()
        context.told("answer")
    return [request["secret"], word]
"""


@pytest.fixture
async def job(tmp_path, monkeypatch):
    (tmp_path / "waiting.py").write_text(WORK)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.syspath_prepend(tmp_path)
    job = Job(LocalHost(sudo=False), Layout(str(tmp_path / "a base"), "shop", ""), "wait")
    assert not (await job.look()).exists
    await start(job)
    yield job
    await job.remove()


async def start(job):
    state = SimpleNamespace(observed=SimpleNamespace(facts={"local": SimpleNamespace(root=False)}))
    deployment = SimpleNamespace(systemd=False)
    await job.start(
        deployment, state, import_module("waiting").work, {"secret": "s3"}, ignore, lock=True, about="public"
    )
    async for view in job.watch(ignore):
        if view.state:
            return


async def test_a_job_holds_the_lock_and_keeps_its_result(job):
    with pytest.raises(LockedError):
        await start(job)
    with pytest.raises(LockedError, match="a job on local"):
        async with locked([(job.host, job.layout.base)], purpose="test"):
            pass
    assert (await job.host.run(f"grep -rq secret '{job.folder}'", check=False)).status == 1
    await job.tell("go", "on")
    for _ in range(2):
        events = []
        assert await job.follow(events.append) == ["s3", "on"]
        assert events == [Note("begun")]
    assert (await job.look()).about == "public"
    async with locked([(job.host, job.layout.base)], purpose="test"):
        pass


async def test_an_error_a_stop_and_a_kill_are_told_apart(job):
    await job.tell("go", "refuse")
    with pytest.raises(RefusedError, match="no\nhere\nlater"):
        await job.follow(ignore)
    await start(job)
    await job.stop()
    with pytest.raises(JobStopped):
        await job.follow(ignore)
    await start(job)
    os.kill(int(await asyncio.to_thread(Path(job.folder, "pid").read_text)), signal.SIGKILL)
    with pytest.raises(JobDied):
        await job.follow(ignore)


async def test_no_question_can_follow_the_promise(job):
    events = []
    await job.tell("go", "ask late")
    with pytest.raises(RedkeepError, match="has said that it needs no operator"):
        await job.follow(events.append)
    assert "may go offline" in events[-1].text


@pytest.mark.parametrize(
    ("end", "logged"),
    [("on", ""), ("stop", ""), ("refuse", "no"), ("kill", "it was killed, or its host was restarted")],
)
async def test_work_that_is_given_up_is_news_until_a_command_shows_it(job, end, logged):
    async def news():
        shell = await job.host.run(f"{script('lib/jobs')}\njob_is_given_up '{job.folder}'", check=False)
        assert shell.ok == (await job.look()).is_given_up
        since, base = datetime.now(UTC) - timedelta(hours=1), job.layout.base
        found = await events_of_deployment(job.host, "a", since, deployment="shop", base=base, user="")
        return shell.ok, [event.text for event in found.own if event.kind != "booted"]

    assert await news() == (False, [])
    if end == "kill":
        os.kill(int(await asyncio.to_thread(Path(job.folder, "pid").read_text)), signal.SIGKILL)
    else:
        await (job.stop() if end == "stop" else job.tell("go", end))
    await job.look(wait=60)
    lines = [f"wait did not finish: {logged}"] if logged else []
    assert await news() == (bool(logged), lines)
    with contextlib.suppress(RedkeepError):
        await job.follow(ignore)
    assert await news() == (False, lines)
    await start(job)
    assert await news() == (False, lines)


@pytest.mark.skipif(platform.machine() != "x86_64", reason="the bundled Python is for x86_64")
async def test_the_copied_python_and_code_have_all_that_jobs_import(tmp_path, monkeypatch):
    monkeypatch.setattr(runtime, "install_folder", lambda *_: str(tmp_path / "engines"))
    host = LocalHost(sudo=False)
    host.is_local = False
    python = await runtime.install(host, SimpleNamespace(architecture="x86_64", root=True), print)
    modules = "redkeep.run.jobs.worker, redkeep.keys.direct, redkeep.keys.copying, redkeep.keys.confine"
    await host.run(f"PYTHONPATH={python.modules} {python.program} -P -c 'import {modules}'", timeout=300)
