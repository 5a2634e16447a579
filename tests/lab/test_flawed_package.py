"""The first ``apply`` gets the package with the fix, and starts no server from a package that lacks it."""

from __future__ import annotations

from pathlib import Path

import pytest

from .conftest import LabFactory
from .site import Site

pytestmark = [pytest.mark.lab, pytest.mark.live]

FLAW = "CVE-2026-81934"
FILE = "mode: standalone\ntls: true\nengine: {source: package}\naccept_risk: [one-host%s]"
#: Repacks Debian's packages as revision 90, whose changelog lacks the fix, and as revision 91, whose changelog has it.
REPACK = f"""
set -e
apt-get update -q && mkdir -p /srv/repository /srv/90 /srv/91 && cd /srv && apt-get download -q redis-server redis-tools
for revision in 90 91; do
    for package in redis-server redis-tools; do
        rm -rf tree && dpkg-deb -R "$package"_*.deb tree && rm tree/DEBIAN/md5sums
        old=$(sed -n 's/^Version: //p' tree/DEBIAN/control)
        sed -i "s/$old/${{old%-*}}-$revision/" tree/DEBIAN/control
        if [ $revision = 91 ]; then echo {FLAW}; fi | gzip >tree/usr/share/doc/$package/changelog.Debian.gz
        deb=$package-$revision.deb
        dpkg-deb -Znone -b tree repository/$deb
        dpkg-deb -f repository/$deb >>$revision/Packages
        printf 'Filename: ./%s\\nSize: %s\\nSHA256: %s\\n\\n' $deb $(stat -c %s repository/$deb) \\
            $(sha256sum <repository/$deb | cut -c -64) >>$revision/Packages
    done
done
cp 90/Packages repository/
echo 'deb [trusted=yes] copy:/srv/repository ./' >/etc/apt/sources.list.d/own.list
apt-get update -q
"""
PUBLISH_FIX = "cat /srv/91/Packages >>/srv/repository/Packages"


def with_old_lists(fresh_lab: LabFactory, folder: Path) -> Site:
    site = Site.at(fresh_lab(["a11"]), folder)
    site.lab.exec("a11", REPACK)
    site.write(FILE % "")
    return site


def revision(site: Site) -> str:
    return site.lab.exec("a11", "dpkg-query -W -f '${Version}' redis-tools").stdout.rpartition("-")[2]


def listens(site: Site) -> bool:
    return site.lab.exec("a11", "bash -c '</dev/tcp/127.0.0.1/6379'", check=False).returncode == 0


def test_lists_are_refreshed_by_apply_and_not_by_plan(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = with_old_lists(fresh_lab, tmp_path)
    site.lab.exec("a11", PUBLISH_FIX)
    files = "find /var/lib/apt /var/cache/apt /var/tmp -type f -printf '%p %s %T@\\n' | sort"
    before = site.lab.exec("a11", files).stdout
    site.run("plan").ok()
    assert site.lab.exec("a11", files).stdout == before
    site.apply()
    assert revision(site) == "91"


def test_package_without_the_fix_is_a_risk(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = with_old_lists(fresh_lab, tmp_path)
    site.lab.exec("a11", "echo 'deb [trusted=yes] copy:/srv/gone ./' >/etc/apt/sources.list.d/gone.list")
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
