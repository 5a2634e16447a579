"""The packages of the stand-ins for the makers' repositories (makers.py). They hold conda-forge's servers.

Names, versions, dependencies and paths follow valkey-io/valkey-release-automation, redis/redis-debian and
redis/redis-rpm on GitHub.
"""

from __future__ import annotations

import gzip
import hashlib
import shlex
import shutil
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.lab.errors import output_of

from .bases import bundled_server, fetched, image_of, run_over
from .cache import built_once
from .debs import build_deb
from .versionstamp import stamped

#: Path in a package -> the file's content, or the target of a link.
Files = dict[str, bytes | Path]

_FILES = Path(__file__).with_name("makersfiles")
_MAINTAINERS = {
    "valkey": "Evgeniy Patlan <evgeniy.patlan@percona.com>",
    "redis": "Redis Ltd. <redis@redis.io>",
}

#: conda-forge's builds cannot notify systemd, so the unit lacks the makers' ``Type=notify``.
_UNIT = """[Unit]
Description=Advanced key-value store
After=network.target

[Service]
ExecStart=/usr/bin/{package} /etc/{flavor}/{name}.conf --daemonize no
Restart=always
User={flavor}
Group={flavor}
RuntimeDirectory={name}

[Install]
WantedBy=multi-user.target
Alias={name}.service
"""


@dataclass(frozen=True, slots=True)
class Build:
    """One version of a server. If it is ``broken``, it prints its version, and does not start."""

    flavor: str
    version: str
    broken: bool

    @property
    def series(self) -> str:
        return self.version.rpartition(".")[0]


def debs_of(build: Build, codename: str) -> Path:
    """Returns a folder with the packages for one release of Debian or Ubuntu."""
    make = _valkey_debs if build.flavor == "valkey" else _redis_debs
    return built_once(_key(build, codename), lambda into: make(build, codename, into))


def rpms_of(build: Build) -> Path:
    """Returns a folder with the unsigned package for Rocky Linux 8."""
    return built_once(_key(build, "el8"), lambda into: _build_rpm(build, into))


def build_foreign_deb(flavor: str, into: Path) -> None:
    """Builds an empty ``sudo`` that is newer than that of any distribution."""
    _pack(flavor, "sudo", "99.0-1", "Architecture: amd64\n", {}, into)


def _key(build: Build, platform: str) -> str:
    sources = [Path(__file__).with_name(name) for name in ("makerspackages.py", "versionstamp.py", "debs.py")]
    texts = [file.read_text() for file in (*sources, *sorted(_FILES.iterdir()))]
    digest = hashlib.sha256(repr((texts, bundled_server(build.flavor, build.series).folder, build)).encode())
    return f"makers-{build.flavor}-{build.version}-{platform}-{digest.hexdigest()[:12]}"


def _program(build: Build, command: str) -> bytes:
    """Returns the program ``server`` or ``cli``."""
    if build.broken and command == "server":
        banner = f"{build.flavor.title()} server v={build.version} sha=00000000:0 malloc=libc bits=64 build=0"
        return f'#!/bin/sh\n[ "$1" = --version ] && echo "{banner}"\n'.encode()
    real = bundled_server(build.flavor, build.series)
    with TemporaryDirectory(prefix="redkeep-strip-") as scratch:
        output_of(["strip", "-o", f"{scratch}/program", f"{fetched(real)}/bin/{build.flavor}-{command}"])
        return stamped(Path(scratch, "program").read_bytes(), real.version, build.version)


def _valkey_debs(build: Build, codename: str, into: Path) -> None:
    """The server's program is in valkey-server."""
    version, to_server = f"{build.version}-1.{codename}", Path("valkey-server")
    tools, libraries = _tools(build, codename)
    libraries += ", libjemalloc2, liblzf1"
    tools |= {"usr/bin/valkey-check-aof": to_server, "usr/bin/valkey-check-rdb": to_server}
    server = _service("valkey", "server") | {"usr/bin/valkey-server": _program(build, "server")}
    sentinel = _service("valkey", "sentinel") | {"usr/bin/valkey-sentinel": to_server}
    commands = ("server", "cli", "sentinel", "check-aof", "check-rdb")
    links: Files = {f"usr/bin/redis-{name}": Path(f"valkey-{name}") for name in commands}
    service = f"Architecture: amd64\nDepends: valkey-tools (= {version}), lsb-base (>= 3.2-14)"
    older = "redis-server (<< 7.4~), redis-tools (<< 7.4~)"
    compat = f"Architecture: all\nDepends: valkey-server (>= {version}), valkey-tools (>= {version})\n"
    compat += f"Conflicts: {older}\nReplaces: {older}\nProvides: redis-server, redis-tools\n"
    for package, fields, files in (
        ("valkey-tools", f"Architecture: amd64\nDepends: adduser, {libraries}\n", tools),
        ("valkey-server", f"{service}, {libraries}\nProvides: valkey\n", server),
        ("valkey-sentinel", f"{service}\n", sentinel),
        ("valkey-compat-redis", compat, links),
    ):
        _pack("valkey", package, version, fields, files, into)


def _redis_debs(build: Build, codename: str, into: Path) -> None:
    """As in Redis 8.8, each package has its own copy of the server's program."""
    version, program = f"6:{build.version}-1rl1~{codename}1", _program(build, "server")
    tools, libraries = _tools(build, codename)
    tools |= {"usr/bin/redis-check-rdb": program, "usr/bin/redis-check-aof": Path("redis-check-rdb")}
    service = f"Architecture: amd64\nDepends: redis-tools (= {version})\n"
    meta = f"Architecture: all\nDepends: redis-server (<< {version}.1~), redis-server (>= {version})\n"
    for package, fields, files in (
        ("redis-tools", f"Architecture: amd64\nDepends: adduser, {libraries}\n", tools),
        ("redis-server", service, _service("redis", "server") | {"usr/bin/redis-server": program}),
        ("redis-sentinel", service, _service("redis", "sentinel") | {"usr/bin/redis-sentinel": program}),
        ("redis", meta, {}),
    ):
        _pack("redis", package, version, fields, files, into)


def _tools(build: Build, codename: str) -> tuple[Files, str]:
    """Returns the files that both flavors have in FLAVOR-tools, and the libraries that the programs depend on."""
    files: Files = {
        "DEBIAN/postinst": (_FILES / "user.sh").read_bytes(),
        f"usr/bin/{build.flavor}-cli": _program(build, "cli"),
    }
    if codename != "bullseye":
        return files, "libc6, libssl3"
    openssl = fetched(bundled_server(build.flavor, build.series)) / "lib"  # Debian 11 has no OpenSSL 3
    return files | {f"usr/lib/{file.name}": file.read_bytes() for file in openssl.iterdir()}, "libc6"


def _service(flavor: str, command: str) -> Files:
    """Returns the files of the package ``server`` or ``sentinel``, except its program."""
    package, name = f"{flavor}-{command}", flavor if command == "server" else command
    settings = "bind 127.0.0.1 -::1\nport 6379\n" if command == "server" else "port 26379\n"
    settings += f"dir /var/lib/{flavor}\nlogfile /var/log/{flavor}/{package}.log\n"
    script = (_FILES / "service.sh").read_bytes()
    return {
        **{f"DEBIAN/{when}": script for when in ("postinst", "prerm", "postrm")},
        "DEBIAN/conffiles": f"/etc/{flavor}/{name}.conf\n".encode(),
        f"etc/{flavor}/{name}.conf": settings.encode(),
        f"lib/systemd/system/{package}.service": _UNIT.format(
            flavor=flavor, package=package, name=name
        ).encode(),
    }


def _pack(
    flavor: str, package: str, version: str, fields: str, files: Mapping[str, bytes | Path], into: Path
) -> None:
    control = (
        f"Package: {package}\nSource: {flavor}\nVersion: {version}\nMaintainer: {_MAINTAINERS[flavor]}\n"
    )
    control += f"{fields}Section: database\nPriority: optional\nHomepage: https://{flavor}.io\n"
    control += "Description: Persistent key-value database with network interface\n"
    changelog = gzip.compress(f"{flavor} ({version})\n\n  * Automated build\n".encode(), mtime=0)
    common = {"DEBIAN/control": control.encode(), f"usr/share/doc/{package}/changelog.Debian.gz": changelog}
    with TemporaryDirectory(prefix="redkeep-deb-") as scratch:
        tree = Path(scratch, "tree")
        for name, content in {**common, **files}.items():
            file = tree / name
            file.parent.mkdir(parents=True, exist_ok=True)
            if isinstance(content, Path):
                file.symlink_to(content)
            else:
                file.write_bytes(content)
                file.chmod(0o755 if content.startswith((b"#!", b"\x7fELF")) else 0o644)
        build_deb(tree, into)


def _build_rpm(build: Build, into: Path) -> None:
    with TemporaryDirectory(prefix="redkeep-rpm-") as scratch:
        shutil.copy(_FILES / f"{build.flavor}.spec", f"{scratch}/spec")
        Path(scratch, "bin").mkdir()
        for command in ("server", "cli"):
            file = Path(scratch, "bin", f"{build.flavor}-{command}")
            file.write_bytes(_program(build, command))
            file.chmod(0o755)
        script = f"""
cp -a {shlex.quote(scratch)} /mnt/root/build
mount --rbind /dev /mnt/root/dev
chroot /mnt/root rpmbuild --quiet -bb --define '_topdir /build/top' --define 'server {build.version}' /build/spec
cp /mnt/root/build/top/RPMS/x86_64/*.rpm {shlex.quote(str(into))}
"""
        run_over(image_of("rocky8", ()), script)
