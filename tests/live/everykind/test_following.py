"""After each write command of an engine, the copy becomes equal, or Redkeep notices that it has missed a change."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from redkeep.keys.primaries import primaries_at_url
from redkeep.migrate.copy.changes import MissedChanges
from redkeep.migrate.copy.mirror import open_mirror
from redkeep.model.events import ignore
from redkeep.model.typed.targets import Access
from tests.everykind import command_table, commands, differences, read, session
from tests.live.everykind.engines import DEPLOYED_BUILDS, Build, server

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

NEED_A_FULL_PASS = {"FLUSHDB", "SWAPDB", "XSETID", "XCFGSET", "XIDMPRECORD", "ARSEEK"}


@pytest.mark.parametrize("build", DEPLOYED_BUILDS, ids=str)
async def test_every_write_command_is_followed(build: Build, tmp_path: Path) -> None:
    with server(build, tmp_path / "old") as old, server(build, tmp_path / "new") as new, session(old) as call:
        connect = [partial(primaries_at_url, f"127.0.0.1:{side.ports[0]}", Access()) for side in (old, new)]
        lines, missed, wrong = commands(set(command_table(old))), set(), []
        while True:
            async with open_mirror(*connect, ignore, accept_loss=True) as mirror:
                await mirror.update()
                assert mirror.follows
                for words in lines:
                    call(*words)
                    try:
                        assert not (await mirror.copy_changes()).different, words
                    except MissedChanges:
                        missed.add(words[0])
                        break
                    # No command lists the IDs of idempotent producers, so Redkeep does not compare them.
                    if differences(read(old), read(new), ignore=["iids-tracked"]):
                        wrong.append(words)
                        break
                else:
                    break
        assert wrong == []
        assert missed <= NEED_A_FULL_PASS
