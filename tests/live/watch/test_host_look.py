"""The hosts' look and their marks, against each engine."""

import asyncio
import re
import subprocess
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from redkeep.alerts.ledger import Trouble
from redkeep.alerts.marks import Marks
from redkeep.alerts.relay import Relay
from redkeep.alerts.settings import Settings
from tests.live.receiver import Receiver
from tests.live.servers import available
from tests.live.site import Site
from tests.pairing import paired


def raw_look(base):
    command = f"{base}/bin/alerts --servers '' 3<{base}/alerts/settings"
    done = subprocess.run(["bash", "-c", command], capture_output=True, text=True, check=True)
    assert not done.stderr
    return done.stdout


def look(base):
    return [line.split() for line in raw_look(base).splitlines() if not line.startswith(("data", "note-"))]


async def check_marks(settings):
    began, ended = Trouble("node-down", "a:1"), Trouble("node-down", "a:1", ended=1)
    with closing(await Marks.open(settings, ())) as one, closing(await Marks.open(settings, ())) as other:
        assert sorted(await asyncio.gather(one.take_turn("TO"), other.take_turn("TO"))) == [False, True]
        assert not await other.was_sent("TO", began)
        await one.note_sent("TO", [began])
        assert await other.was_sent("TO", began)
        assert not await other.was_sent("TO", ended)
        assert not await other.was_sent("ELSEWHERE", began)
        await one.note_sent("TO", [ended])
        assert not await other.was_sent("TO", began)


async def check_relay(settings, base):
    disk = Trouble("disk-full", "elsewhere", ["1", "100"], owed=["TO"], host="elsewhere")
    with closing(await Marks.open(settings, ())) as marks:
        here = Relay(settings, marks)
        with closing(Relay(replace(settings, host="elsewhere"), marks)) as there:
            await there.offer("TO", [disk])
            assert (await here.offered("TO"), await here.offered("ELSEWHERE")) == ([disk], [])
            assert await Relay(replace(settings, id="forged"), marks).offered("TO") == []
            assert "note-offers" in await asyncio.to_thread(raw_look, base)
        assert "note-offers" not in await asyncio.to_thread(raw_look, base)


@pytest.mark.parametrize(("mode", "binary"), paired(["sentinel", "cluster"], available()), ids=str)
def test_look_and_marks_work_with_full_memory(tmp_path, binary, mode):
    more = "shards: 3\nreplicas: 0\n" if mode == "cluster" else ""
    site = Site(tmp_path, mode, 3, engine=binary)
    site.write(more + "alerts: {to: [{env: TO}], from: hosts}\n")
    with closing(Receiver()) as receiver:
        try:
            site.run("apply", "--yes", env={"TO": receiver.url}).ok()
            assert site.apply() == []
            assert len(receiver.messages) == 1
            with site.admin(site.port) as server:
                base = Path(server.config_get("dir")["dir"]).parents[1]
                errors = server.info("errorstats")
                assert [line[0] for line in look(base)] == ["primary"] * (3 if mode == "cluster" else 1)
                assert server.info("errorstats") == errors
                server.config_set("maxmemory", 1000)
                found = {line[0]: line[2:] for line in look(base)}
                assert found.keys() == {"primary", "memory-full", "no-writes"}
                assert found["no-writes"] == [f"local:{site.port}", "OOM"]
                assert re.search(rf"local:{site.port} .* PROBLEM: takes no writes", site.run("status").stdout)
                asyncio.run(check_marks(Settings.read(base / "alerts")))
                asyncio.run(check_relay(Settings.read(base / "alerts"), base))
        finally:
            site.destroy()
