"""The wheel, installed with the newest libraries that it allows, deploys over SSH. ``make test-wheel`` runs this."""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path

from tests.lab.conftest import LabFactory
from tests.lab.site import Site
from tests.releases.installed import Installed


def test_the_wheel_deploys_with_and_without_the_program_ssh(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab(["a11", "a12"]), tmp_path)
    site.run = Installed.of(site.run, "wheel", tmp_path / "installed")
    programs = tmp_path / "without-ssh"
    programs.mkdir()
    for program in Path("/usr/bin").iterdir():
        if not program.name.startswith("ssh"):
            (programs / program.name).symlink_to(program)

    for path, setting in ((str(programs), "hz: 20"), (os.environ["PATH"], "hz: 30")):
        site.run.environment = {**site.run.environment, "PATH": path}
        site.write(
            "mode: standalone\nreplicas: 1\nengine: {flavor: redis, source: package}\nclients: public\n"
            f"tls: true\naccept_risk: true\nsettings: {{{setting}}}"
        )
        applied = site.apply()
        assert applied["steps"]
        assert applied["verified"]["ok"]
        assert site.status()["state"] == "ok"
        with site.lab.inside("cli"), closing(site.client()) as client:
            assert client.set("key", setting)
