"""Root file systems: a base for each distribution, and layers of preinstalled packages above it."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from tests.lab.errors import LabError, output_of

from .cache import built_once, cache_directory
from .mirror import debian_mirror, fetch_packages, proxy_environment
from .recipe import (
    BASE_PACKAGES,
    DISTRIBUTIONS,
    EXTRAS,
    IN_EVERY_REPOSITORY,
    LAYERS,
    RPM_FILES,
    Distribution,
    base_key,
    extra_key,
    finish_script,
    layer_key,
    repository_key,
    rpm_repository_key,
)

if TYPE_CHECKING:
    from redkeep.install.condaforge import Program

_SCRIPTS = Path("/usr/share/debootstrap/scripts")


def base_of(name: str) -> Path:
    """Returns the base image of a distribution, similar to a cloud image after the first login."""
    distribution = DISTRIBUTIONS[name]
    return built_once(base_key(distribution), lambda into: _bootstrap(distribution, into))


def repository_of(name: str) -> Path:
    """The packages of a distribution that hosts can install, as a flat apt repository."""
    distribution = DISTRIBUTIONS[name]
    base = base_of(name)
    groups = [*(LAYERS[group] for group in distribution.groups), IN_EVERY_REPOSITORY]
    return built_once(
        repository_key(distribution), lambda into: fetch_packages(distribution, base, groups, into)
    )


def layer_of(name: str, layer: str) -> Path:
    """A group of packages installed on top of the base, as one more lower directory for an overlay."""
    distribution = DISTRIBUTIONS[name]
    if layer in EXTRAS:
        return built_once(extra_key(distribution, layer), lambda into: _build_extra(name, layer, into))
    if layer not in distribution.groups:
        raise LabError(f"{name} has no layer {layer!r}, only {', '.join(distribution.groups)}")
    base, packages = base_of(name), repository_of(name)
    return built_once(
        layer_key(distribution, layer), lambda into: _install(base, packages, LAYERS[layer], into)
    )


def image_of(name: str, layers: Iterable[str]) -> list[Path]:
    """The lower directories of a host's disk, the topmost first."""
    # The extras are below the other layers, because only the topmost list of installed packages is visible.
    names = sorted(layers, key=lambda layer: layer not in EXTRAS)
    if DISTRIBUTIONS[name].dnf:
        if {"redis", "web"} & set(names):
            raise LabError(f"{name} has no layers with servers: install them with dnf")
        names.append("dnf")
    if DISTRIBUTIONS[name].ubuntu:
        if {"redis", "valkey"} & set(names):
            raise LabError(f"{name} has no layers with servers: install them with apt")
        names.insert(0, name)
    return [*(layer_of(name, layer) for layer in reversed(names)), base_of(name)]


def served_to(name: str) -> Path:
    """The repository that the hosts of this distribution install from."""
    distribution = DISTRIBUTIONS[name]
    if distribution.ubuntu:
        from .ubuntuarchive import archive_of  # late, because it imports this module

        return archive_of(name)
    if not distribution.dnf:
        return repository_of(name)
    server = bundled_server("redis", "6.2")
    image = image_of(name, ())
    return built_once(
        rpm_repository_key(distribution, server.folder), lambda into: _build_rpms(image, server, into)
    )


def bundled_server(flavor: str, series: str) -> Program:
    """Returns conda-forge's build of a series, as Redkeep pins it."""
    from redkeep.install import condaforge  # late, because tests/histories imports nothing of Redkeep

    for program in condaforge.pinned("x86_64"):
        if program.name == f"{flavor}-server" and program.version.startswith(f"{series}."):
            return program
    raise LabError(f"Redkeep bundles no {flavor} {series}")


def fetched(program: Program) -> Path:
    """Downloads a build of conda-forge unless it is cached. Returns its folder, with bin/ and lib/."""
    from redkeep.install.condaforge import fetch

    with ThreadPoolExecutor(1) as pool:  # the caller's thread might run an event loop
        return pool.submit(asyncio.run, fetch(program, lambda _: None)).result()


def prepare(distributions: Iterable[str]) -> None:
    """Builds the images and repositories of these distributions in parallel."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(served_to, set(distributions)))


def is_prepared(distributions: Iterable[str] = DISTRIBUTIONS) -> bool:
    """Whether hosts of these distributions can start without building anything first."""
    return all((cache_directory() / repository_key(DISTRIBUTIONS[name])).is_dir() for name in distributions)


def _bootstrap(distribution: Distribution, into: Path) -> None:
    """Runs debootstrap in new namespaces, so that it leaves no mounts or processes if it is killed.

    The local debootstrap has no script for newer releases, but all releases use the script of Debian unstable (sid).
    """
    script = _SCRIPTS / distribution.suite
    argv = ["debootstrap", "--variant=minbase", f"--include={','.join(BASE_PACKAGES)}"]
    argv += [distribution.suite, str(into), debian_mirror()]
    argv += [] if script.exists() else [str(_SCRIPTS / "sid")]
    run_isolated(argv, timeout=1800)
    run_isolated(["chroot", str(into), "sh", "-c", finish_script(distribution)])


def _build_extra(name: str, layer: str, into: Path) -> None:
    base, extra = base_of(name), EXTRAS[layer]
    with TemporaryDirectory(prefix="redkeep-extra-") as packages:
        fetch_packages(DISTRIBUTIONS[name], base, [extra.packages], Path(packages))
        _install(base, Path(packages), extra.packages, into, extra.script)


def _build_rpms(image: Iterable[Path], server: Program, into: Path) -> None:
    programs = fetched(server) / "bin"
    script = f"""
cp -r {shlex.quote(str(RPM_FILES))} /mnt/root/build
cp -r {shlex.quote(str(programs))} /mnt/root/build/bin
mount -t proc proc /mnt/root/proc
mount --rbind /dev /mnt/root/dev
chroot /mnt/root sh /build/repository.sh {shlex.quote(server.version)}
cp -r /mnt/root/build/repository/. {shlex.quote(str(into))}
"""
    run_over(image, script, timeout=600)


def _install(base: Path, packages: Path, names: Iterable[str], into: Path, then: str = "true") -> None:
    """Installs packages in a temporary overlay over the base, and keeps the changed files.

    The changes are copied from memory, because the cache might be on an overlay, which cannot be an upper directory.
    """
    script = f"""
mkdir /mnt/root/packages
mount --bind {shlex.quote(str(packages))} /mnt/root/packages
mount -t proc proc /mnt/root/proc
printf '#!/bin/sh\\nexit 101\\n' > /mnt/root/usr/sbin/policy-rc.d
chmod 0755 /mnt/root/usr/sbin/policy-rc.d
echo 'deb [trusted=yes] file:/packages ./' > /mnt/root/etc/apt/sources.list.d/layer.list
apt() {{ DEBIAN_FRONTEND=noninteractive chroot /mnt/root apt-get -q -y \
    -o Dir::Etc::SourceList=/etc/apt/sources.list.d/layer.list -o APT::Sandbox::User=root "$@"; }}
apt update
apt install --no-install-recommends {shlex.join(names)}
apt clean
chroot /mnt/root sh -ec {shlex.quote(then)}
umount /mnt/root/proc /mnt/root/packages
rmdir /mnt/root/packages
rm -rf /mnt/root/usr/sbin/policy-rc.d /mnt/root/etc/apt/sources.list.d/layer.list /mnt/root/var/lib/apt/lists
umount /mnt/root
cp -a /mnt/up/. {shlex.quote(str(into))}
"""
    run_over([base], script, timeout=600)


def run_over(lower: Iterable[Path], script: str, timeout: float = 300) -> None:
    """Runs a shell script with an overlay of ``lower`` at /mnt/root. Changes to the overlay go to /mnt/up."""
    options = f"lowerdir={':'.join(map(str, lower))},upperdir=/mnt/up,workdir=/mnt/work"
    full_script = f"""
set -e
mount -t tmpfs tmpfs /mnt
mkdir /mnt/up /mnt/work /mnt/root
mount -t overlay overlay -o {shlex.quote(options)} /mnt/root
{script}"""
    run_isolated(["sh", "-c", full_script], timeout)


def run_isolated(argv: list[str], timeout: float = 300) -> None:
    """Runs a command as PID 1 of new mount and PID namespaces, which end when the command ends."""
    unshare = [
        "unshare",
        "--mount",
        "--propagation=private",
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
    ]
    output_of([*unshare, *argv], timeout=timeout, env=proxy_environment())
