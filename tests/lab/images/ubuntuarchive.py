"""Builds an apt repository in the shape of Ubuntu's archive from Debian's packages. ubuntureleases.py has the facts.

pool/debian/ has Debian's unchanged packages. pool/SUITE/COMPONENT/ has Redis and Valkey under Ubuntu's versions.
"""

from __future__ import annotations

import gzip
import hashlib
import re
from collections.abc import Sequence
from email.utils import formatdate
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.lab.errors import output_of

from .bases import base_of, repository_of
from .cache import built_once
from .debs import build_deb, scan, write_list, write_release
from .mirror import fetch_packages
from .recipe import DISTRIBUTIONS, LAYERS, base_key, repository_key
from .ubuntureleases import COMPONENTS, MAINTAINER, POCKETS, RELEASE, RELEASES, UPDATES
from .versionstamp import stamped

_SOURCES = ("ubuntuarchive.py", "ubuntureleases.py", "versionstamp.py", "debs.py")


def archive_of(name: str) -> Path:
    """Returns the archive of one of the lab's Ubuntu releases."""
    servers = RELEASES[name].servers
    parts = [Path(__file__).with_name(file).read_text() for file in _SOURCES]
    parts += [
        repository_key(DISTRIBUTIONS[each]) for each in (name, *(s.made_from for s in servers.values()))
    ]
    for flavor, server in servers.items():
        parts += [flaw for version in server.versions.values() for flaw in known_flaws(flavor, version)]
    digest = hashlib.sha256(repr(parts).encode()).hexdigest()
    return built_once(f"archive-{name}-{digest[:12]}", lambda into: _build(name, into))


def known_flaws(flavor: str, version: str) -> list[str]:
    """Returns the flaws that Redkeep lists for the makers' release in this version of a package."""
    from redkeep.model.engine.endoflife import VULNERABILITIES  # late, as in bases.py
    from redkeep.model.engine.versions import Engine, Version

    engine = Engine(flavor, Version.parse(_upstream(version)))
    return [flaw.id for flaw in VULNERABILITIES if flaw.fixed_in(engine) is not None]


def add_server(
    name: str, flavor: str, version: str, pocket: str, fixes: Sequence[str], archive: Path
) -> None:
    """Puts a flavor's packages into the pool of a pocket, in place of those there. Their changelog lists ``fixes``."""
    release = RELEASES[name]
    pool = archive / "pool" / f"{release.codename}{pocket}" / release.servers[flavor].component
    for earlier in pool.glob(f"{flavor}-*"):
        earlier.unlink()
    for package in LAYERS[flavor]:
        (deb,) = _originals(name, flavor).glob(f"{package}_*.deb")
        _repackage(deb, version, fixes, pool)


def list_pocket(name: str, pocket: str, archive: Path, debians: str = "") -> None:
    """Writes the lists and the Release file of a pocket. ``debians`` has more entries for the component main."""
    release = RELEASES[name]
    suite = release.codename + pocket
    for component in COMPONENTS:
        pool = f"pool/{suite}/{component}"
        packages = scan(archive, pool) if (archive / pool).exists() else ""
        if component == "main":
            packages += debians
        else:
            packages = packages.replace("\nSection: ", f"\nSection: {component}/")
        write_list(archive / "dists" / suite / component / "binary-amd64", packages)
    # The date is fixed, so that a host whose clock is behind accepts the file.
    fields = f"""Origin: Ubuntu
Label: Ubuntu
Suite: {suite}
Version: {release.number}
Codename: {release.codename}
Date: {formatdate(0, usegmt=True)}
Architectures: amd64
Components: {" ".join(COMPONENTS)}
"""
    write_release(archive / "dists" / suite, fields)


def _build(name: str, into: Path) -> None:
    servers = RELEASES[name].servers
    for flavor, server in servers.items():
        for pocket, version in server.versions.items():
            is_maintained = server.component == "main" and pocket != RELEASE
            add_server(name, flavor, version, pocket, known_flaws(flavor, version) * is_maintained, into)
    debians = _debians_packages(name, into)
    for pocket in POCKETS:
        list_pocket(name, pocket, into, debians.get(pocket, ""))


def _debians_packages(name: str, archive: Path) -> dict[str, str]:
    """Links the packages that are no servers into the pool, and returns their entries by pocket.

    Updates of the base image are in -updates, so that unattended-upgrade installs only what a test publishes.
    """
    status = (base_of(name) / "var/lib/dpkg/status").read_text()
    installed, seen = set(re.findall(r"^Package: (\S+)", status, re.MULTILINE)), set()
    pool, entries = archive / "pool/debian", {RELEASE: "", UPDATES: ""}
    pool.mkdir()
    older = [flavor for flavor, server in RELEASES[name].servers.items() if server.made_from == "bullseye"]
    for folder in (repository_of(name), *(_originals(name, flavor) for flavor in older)):
        for entry in (folder / "Packages").read_text().strip().split("\n\n"):
            package, file = _field(entry, "Package"), Path(_field(entry, "Filename")).name
            if package not in seen and not package.startswith(("redis-", "valkey-")):
                seen.add(package)
                (pool / file).symlink_to(f"../../../{folder.name}/{file}")
                entry = entry.replace("\nFilename: ./", "\nFilename: pool/debian/")
                entries[UPDATES if package in installed else RELEASE] += f"{entry}\n\n"
    return entries


def _originals(name: str, flavor: str) -> Path:
    """Returns a flat repository with Debian's packages of a server, and the libraries that they need."""
    made_from = RELEASES[name].servers[flavor].made_from
    if made_from != "bullseye":
        return repository_of(made_from)
    # Only these packages, because the image of Debian 11 would take a minute to build.
    return built_once(
        f"servers-{flavor}-bullseye-{base_key(DISTRIBUTIONS[name])}",
        lambda into: fetch_packages(DISTRIBUTIONS[made_from], base_of(name), [LAYERS[flavor]], into),
    )


def _repackage(deb: Path, version: str, fixes: Sequence[str], into: Path) -> None:
    with TemporaryDirectory(prefix="redkeep-deb-") as scratch:
        tree = Path(scratch, "tree")
        output_of(["dpkg-deb", "--raw-extract", str(deb), str(tree)])
        control = (tree / "DEBIAN/control").read_text()
        package, real = _field(control, "Package"), _field(control, "Version")
        control = control.replace(real, version).replace(_field(control, "Maintainer"), MAINTAINER)
        (tree / "DEBIAN/control").write_text(control)
        for program in (tree / "usr/bin").iterdir():
            if not program.is_symlink():
                content = program.read_bytes()
                if "benchmark" not in program.name:
                    content = stamped(content, _upstream(real), _upstream(version))
                program.write_bytes(content + version.encode())  # so that each revision has other files
        changelog = f"{package.partition('-')[0]} ({version})\n\n"
        changelog += "".join(f"  * SECURITY UPDATE\n    - {flaw}\n" for flaw in fixes)
        changelog_file = tree / "usr/share/doc" / package / "changelog.Debian.gz"
        changelog_file.write_bytes(gzip.compress(changelog.encode(), mtime=0))
        build_deb(tree, into)


def _field(entry: str, name: str) -> str:
    return re.findall(rf"^{name}: (.*)", entry, re.MULTILINE)[0]


def _upstream(version: str) -> str:
    return re.findall(r"\d+\.\d+\.\d+", version)[0]
