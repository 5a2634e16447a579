"""The first ``apply`` gets the package with the fix, and starts no server from a package that lacks it."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.images.repackaged import FIXED, FLAW, FLAWED, offer_flawed, publish, revision
from tests.lab.site import Site

pytestmark = [pytest.mark.lab, pytest.mark.live]

FILE = "mode: standalone\ntls: true\nengine: {source: package}\naccept_risk: [one-host%s]"


def with_old_lists(fresh_lab: LabFactory, folder: Path) -> Site:
    site = Site.at(fresh_lab(["a11"]), folder)
    offer_flawed(site.lab, ["a11"])
    site.write(FILE % "")
    return site


def listens(site: Site) -> bool:
    return site.lab.exec("a11", "bash -c '</dev/tcp/127.0.0.1/6379'", check=False).returncode == 0


def test_lists_are_refreshed_by_apply_and_not_by_plan(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = with_old_lists(fresh_lab, tmp_path)
    publish(site.lab, ["a11"], FLAWED, FIXED)
    files = "find /var/lib/apt /var/cache/apt /var/tmp -type f -printf '%p %s %T@\\n' | sort"
    before = site.lab.exec("a11", files).stdout
    site.run("plan").ok()
    assert site.lab.exec("a11", files).stdout == before
    site.apply()
    assert revision(site.lab, "a11") == FIXED


def test_package_without_the_fix_is_a_risk(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = with_old_lists(fresh_lab, tmp_path)
    site.lab.exec("a11", "echo 'deb [trusted=yes] copy:/srv/security ./' >/etc/apt/sources.list.d/gone.list")
    first = site.run("apply", "--yes")
    assert (first.status, listens(site)) == (4, False), first.transcript
    assert FLAW in first.transcript
    assert "could not be refreshed" in " ".join(first.transcript.split())
    site.run("apply", "--yes").error(4, FLAW, "engine-flaw")  # the package is installed by now
    assert not listens(site)

    site.write(FILE % ", engine-flaw")
    site.apply()
    assert listens(site)
    site.write(FILE % "" + "\nsettings: {hz: 20}")  # a refusal would not protect a server that runs
    site.apply()
