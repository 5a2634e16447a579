"""Changes the archive of the Ubuntu hosts in a running lab."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from pathlib import Path

from tests.lab.errors import LabError

from .debs import wait_until_older
from .ubuntuarchive import add_server, known_flaws, list_pocket
from .ubuntureleases import RELEASES, SECURITY


class Ubuntu:
    """``lab.ubuntu``. ``www`` is the folder of the lab's package server."""

    def __init__(self, www: Path) -> None:
        self._www = www
        self._newest: dict[tuple[str, str], str] = {}

    def publish_fix(self, distribution: str, flavor: str, fixes: Sequence[str] | None = None) -> str:
        """Publishes the next revision of a server in CODENAME-security, and returns its version.

        Its changelog lists ``fixes``, by default all flaws that Redkeep lists for its version. The hosts' package
        lists stay as they are.
        """
        archive, release = self._www / distribution, RELEASES[distribution]
        if flavor not in release.servers or not archive.exists():
            raise LabError(f"this lab has no {distribution} with {flavor}")
        if archive.is_symlink():  # it points into the cache
            cached = archive.readlink()
            archive.unlink()
            shutil.copytree(cached / "dists", archive / "dists")
            shutil.copytree(cached / "pool", archive / "pool", copy_function=_link)
        *_, newest = release.servers[flavor].versions.values()
        stem, _, number = self._newest.get((distribution, flavor), newest).rpartition(".")
        version = self._newest[distribution, flavor] = f"{stem}.{int(number) + 1}"
        fixes = known_flaws(flavor, version) if fixes is None else fixes
        add_server(distribution, flavor, version, SECURITY, fixes, archive)
        wait_until_older(archive.glob("dists/*/Release"))
        list_pocket(distribution, SECURITY, archive)
        return version


def _link(target: str, link: str) -> None:
    Path(link).symlink_to(target)
