"""A server that was set up by hand has the same data of every kind after it is taken over."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.everykind import Servers, differences, read, write
from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually
from tests.live.everykind.engines import DEBIAN, REDIS, REDIS_6_2, VALKEY, VALKEY_9_0, Build

pytestmark = [pytest.mark.timeout(900)]

PASSWORD = "a-password-that-was-set-by-hand"


@pytest.mark.parametrize("build", [VALKEY, VALKEY_9_0, REDIS, REDIS_6_2, DEBIAN], ids=str)
def test_takeover_keeps_every_kind_of_data(build: Build, fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab({"a11": "bookworm"}, layers=["redis"])
    root, program = lab.root_of("a11"), "/usr/bin/redis-server"
    if build != DEBIAN:
        shutil.copytree(Path(build.binary.path).parents[1], root / "opt/by-hand", symlinks=True)
        program = f"/opt/by-hand/bin/{Path(build.binary.path).name}"
    (root / "srv/data").mkdir(parents=True)
    (root / "srv/server.conf").write_text(f"bind 0.0.0.0\ndir /srv/data\nrequirepass {PASSWORD}\n")
    (root / "etc/systemd/system/by-hand.service").write_text(
        f"[Service]\nExecStart={program} /srv/server.conf\n[Install]\nWantedBy=multi-user.target\n"
    )
    lab.exec("a11", "systemctl disable --now redis-server redis-sentinel; systemctl enable --now by-hand")
    servers, run = Servers([6379], password=PASSWORD, host=lab["a11"].public), Site.at(lab, tmp_path).run
    with lab.inside("cli"):
        eventually(lambda: read(servers))
        write(servers)
        expected = read(servers)
    login = {"REDKEEP_PASSWORD": PASSWORD}
    run("init", f"--from={servers.host}", "--allow-clear-text", env=login).ok()
    run.write(run.file.read_text() + "accept_risk: true\n")
    applied = run("apply", "--yes", "--applications-ready", "--json", env=login).ok().json
    assert "take-over" in [step["action"] for step in applied["steps"]]
    with lab.inside("cli"):
        assert differences(expected, read(servers)) == []
