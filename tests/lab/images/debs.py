"""Builds Debian packages and the files that list them."""

from __future__ import annotations

import gzip
import hashlib
import time
from collections.abc import Iterable
from pathlib import Path

from tests.lab.errors import output_of

_HASHES = {"MD5Sum": "md5", "SHA1": "sha1", "SHA256": "sha256"}


def build_deb(tree: Path, into: Path) -> None:
    """Packs a folder that has DEBIAN/control. The file in ``into`` gets the usual name."""
    files = (file for file in sorted(tree.glob("usr/**/*")) if file.is_file() and not file.is_symlink())
    sums = (f"{hashlib.md5(file.read_bytes()).hexdigest()}  {file.relative_to(tree)}\n" for file in files)
    (tree / "DEBIAN/md5sums").write_text("".join(sums))
    into.mkdir(parents=True, exist_ok=True)
    output_of(["dpkg-deb", "-Zgzip", "-z1", "--build", str(tree), str(into)])


def scan(root: Path, folder: str, *, all_versions: bool = True) -> str:
    """Returns the list of the packages in a folder of ``root``. Its file names are relative to ``root``."""
    options = ["--multiversion"] * all_versions
    return output_of(["env", "-C", str(root), "dpkg-scanpackages", *options, folder])


def write_list(folder: Path, packages: str) -> None:
    """Writes Packages and Packages.gz."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "Packages").write_text(packages)
    (folder / "Packages.gz").write_bytes(gzip.compress(packages.encode(), mtime=0))


def write_release(folder: Path, fields: str) -> None:
    """Writes Release: these fields, and the checksums of all lists in the folder."""
    lists = {file.relative_to(folder): file.read_bytes() for file in sorted(folder.rglob("Packages*"))}
    for title, algorithm in _HASHES.items():
        fields += f"{title}:\n"
        for name, content in lists.items():
            fields += f" {hashlib.new(algorithm, content).hexdigest()} {len(content):16} {name}\n"
    (folder / "Release").write_text(fields)


def wait_until_older(files: Iterable[Path]) -> None:
    """HTTP compares times in whole seconds, so apt would miss a second change within one second."""
    newest = max((file.stat().st_mtime for file in files), default=0)
    time.sleep(max(0, int(newest) + 1.02 - time.time()))
