"""Brief scripts that begin together share one command, and each gets its own result."""

import asyncio
import shlex
from dataclasses import replace

import pytest

from redkeep.errors import HostUnreachable
from redkeep.hosts.batch import Batch
from redkeep.hosts.local import LocalHost
from redkeep.hosts.shell import TIMEOUT_STATUS, with_timeout

SCRIPTS = ["printf 'a\\0b'; exit 66", "x=1; echo no >&2; false # comment", 'exec echo "123$x"', ":"]


def counting(timeout=20):
    sent = []

    async def execute(script):
        sent.append(script)
        # As over SSH, the host ends the script, and its output so far arrives.
        result = await LocalHost().run(shlex.join(with_timeout(script, timeout)), check=False, root=False)
        return replace(result, timed_out=result.status == TIMEOUT_STATUS)

    return execute, sent


async def test_each_result_is_that_of_the_script_alone():
    execute, sent = counting()
    together = await asyncio.gather(*map(Batch(execute).run, SCRIPTS))
    assert len(sent) == 1
    assert together == [await execute(script) for script in SCRIPTS]


async def test_a_script_that_hangs_fails_alone():
    execute, _ = counting(timeout=3)
    results = await asyncio.gather(*map(Batch(execute).run, ["echo 1", "sleep 100", "echo 3"]))
    assert [(r.timed_out, r.stdout) for r in results] == [(False, "1\n"), (True, ""), (False, "3\n")]


async def test_a_cancelled_caller_leaves_the_others_their_results():
    first, second = map(asyncio.create_task, map(Batch(counting()[0]).run, ["echo 1", "echo 2"]))
    await asyncio.sleep(0)
    first.cancel()
    assert (await second).stdout == "2\n"


async def test_a_lost_session_reaches_all_callers():
    async def execute(_):
        raise HostUnreachable("lost")

    for task in list(map(asyncio.create_task, map(Batch(execute).run, SCRIPTS))):
        with pytest.raises(HostUnreachable):
            await task
