"""Signed stand-ins for the package repositories of Valkey and Redis, which the hosts reach at their real URLs.

The layouts follow scripts/publish-to-s3.sh in valkey-io/valkey-release-automation, and the workflows of
redis/redis-debian and redis/redis-rpm, on GitHub. The packages are from makerspackages.py, the signatures from
makerskeys.py, and makersserver.py serves them.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from email.utils import formatdate
from functools import cached_property
from pathlib import Path

from tests.lab.errors import LabError
from tests.lab.facts import INTERNET, MAKERS_SERVER, PACKAGE_SERVER, Host
from tests.lab.machines.namespaces import within_lab
from tests.lab.machines.network import Network

from . import makersserver
from .debs import scan, wait_until_older, write_list, write_release
from .makerskeys import SigningKey, make_certificates
from .makerspackages import Build, build_foreign_deb, debs_of, rpms_of
from .ubuntureleases import RELEASES

_NAMES = ("download.valkey.io", "packages.redis.io")
_KEY_FILES = ("packaging/GPG-KEY-valkey.asc", "gpg", "keys/deb", "keys/rpm")
#: Codename -> Valkey's name for it. Valkey builds nothing for Ubuntu 26.04.
_VALKEY_PLATFORMS = {
    "bullseye": "debian11",
    "bookworm": "debian12",
    "trixie": "debian13",
    "jammy": "ubuntu2204",
    "noble": "ubuntu2404",
}
_REDIS_CODENAMES = ("bookworm", "trixie", "jammy", "noble", "resolute")


class Makers:
    """``lab.makers``. It builds and starts nothing until it is used."""

    url, redis_url = f"https://{_NAMES[0]}/packaging", f"https://{_NAMES[1]}"
    #: the same files without TLS, on the distributions' package server. ``block`` and ``throttle`` do not affect it.
    mirror, redis_mirror = f"http://{PACKAGE_SERVER}/packaging", f"http://{PACKAGE_SERVER}/redis"

    def __init__(
        self,
        directory: Path,
        keeper: int,
        network: Network,
        hosts: Mapping[str, Host],
        root_of: Callable[[str], Path],
        children: ExitStack,
    ) -> None:
        self._lab_directory, self._folder = directory, directory / "makers"
        self._keeper, self._network, self._children = keeper, network, children
        self._hosts, self._root_of = hosts, root_of
        self._tree = self._folder / "www"
        self._old_layout = False
        #: folder with packages -> flavor
        self._listed: dict[Path, str] = {}

    @property
    def fingerprint(self) -> str:
        """The fingerprint of the key that signs now: 40 hexadecimal digits in upper case."""
        return self._key.fingerprint

    def publish(
        self,
        version: str,
        *,
        flavor: str = "valkey",
        broken: bool = False,
        foreign: bool = False,
        old_layout: bool = False,
    ) -> None:
        """Adds a version of a series that Redkeep bundles, for the distributions of this lab's hosts.

        The server of a ``broken`` version prints its version, and does not start. ``foreign`` adds a newer ``sudo``.
        With ``old_layout``, Valkey's list for apt has only the newest version, and file names like ``./NAME.deb``.
        """
        self._start()
        build, self._old_layout = Build(flavor, version, broken), old_layout
        wait_until_older([*self._tree.rglob("InRelease"), *self._tree.rglob("repomd.xml")])
        for distribution in {host.distribution for host in self._hosts.values()}:
            codename = RELEASES[distribution].codename if distribution in RELEASES else distribution
            folder = self._folder_for(build, codename)
            if folder is None:
                continue
            packages = rpms_of(build) if codename == "rocky8" else debs_of(build, codename)
            shutil.copytree(packages, folder, dirs_exist_ok=True)
            if foreign and codename != "rocky8":
                build_foreign_deb(flavor, folder)
            self._listed[folder] = flavor
            self._list_and_sign(folder, [file.name for file in packages.glob("*.rpm")])

    def change_key(self) -> None:
        """Signs everything with another key, and serves that key."""
        self._start()
        wait_until_older(self._tree.rglob("*"))
        self._key = self._new_key()
        for folder in self._listed:
            self._list_and_sign(folder, [file.name for file in folder.glob("*.rpm")])

    def block(self) -> None:
        """Drops all packets to and from the server, without an answer."""
        self._start()
        self._network.nft(INTERNET, f"add element inet makers blocked {{ {MAKERS_SERVER} }}")

    def throttle(self, bytes_per_second: int) -> None:
        """Limits the speed of each download, also of those that have begun."""
        self._start()
        (self._folder / "rate.new").write_text(str(int(bytes_per_second)))
        (self._folder / "rate.new").replace(self._folder / "rate")

    def unblock(self) -> None:
        """Ends ``block`` and ``throttle``."""
        self.throttle(0)
        self._network.nft(INTERNET, "flush set inet makers blocked")

    def introduce_to(self, name: str) -> None:
        """Gives a host the server's address and its certificate authority, if the server runs."""
        if not self._folder.exists():
            return
        authority = (self._folder / "ca.crt").read_text()
        additions = {
            "etc/hosts": f"{MAKERS_SERVER} {' '.join(_NAMES)}\n",
            "etc/ssl/certs/ca-certificates.crt": authority,
            "usr/local/share/ca-certificates/lab.crt": authority,  # for update-ca-certificates
        }
        for path, text in additions.items():
            with (self._root_of(name) / path).open("a+") as file:
                file.seek(0)
                if text not in file.read():
                    file.write(text)
                    file.flush()
                    os.fsync(file.fileno())

    @cached_property
    def _key(self) -> SigningKey:
        self._start()
        return self._new_key()

    def _new_key(self) -> SigningKey:
        key = SigningKey(self._folder / "key")
        for path in _KEY_FILES:
            (self._tree / path).parent.mkdir(exist_ok=True)
            (self._tree / path).write_text(key.public)
        return key

    def _folder_for(self, build: Build, codename: str) -> Path | None:
        """Returns where the makers put the packages for a system, or ``None`` if they build none."""
        if build.flavor == "redis":
            folders = {name: f"deb/pool/{name}/r/re" for name in _REDIS_CODENAMES}
            folders["rocky8"] = "rpm/rockylinux8"
        else:
            series = f"packaging/valkey-{build.series}"
            folders = {name: f"{series}/deb/{platform}/amd64" for name, platform in _VALKEY_PLATFORMS.items()}
            folders["rocky8"] = f"{series}/rpm/rocky8/x86_64"
        return self._tree / folders[codename] if codename in folders else None

    def _list_and_sign(self, folder: Path, rpms: list[str]) -> None:
        """Lists the packages of a folder. For dnf, ``rpms`` are the packages that need a signature."""
        is_valkey, date = self._listed[folder] == "valkey", formatdate().replace("-0000", "+0000")
        if rpms:
            self._key.sign_rpms(folder, rpms, and_list=is_valkey)
            return
        if is_valkey:
            old = self._old_layout
            write_list(folder, scan(folder, ".", all_versions=False) if old else scan(folder.parent, "amd64"))
            fields = "Archive: stable\nComponent: main\nArchitecture: amd64\n"
        else:
            codename = folder.parents[1].name
            folder = self._tree / "deb/dists" / codename
            write_list(folder / "main/binary-amd64", scan(self._tree / "deb", f"pool/{codename}"))
            fields = f"Codename: {codename}\nOrigin: {_NAMES[1]}\nSuite: {codename}\n"
            fields += "Architectures: amd64\nComponents: main\n"
        write_release(folder, f"{fields}Date: {date}\n")
        self._key.sign_release(folder)

    def _start(self) -> None:
        """Starts the server, unless it runs. The server ends with the lab."""
        if self._folder.exists():
            return
        self._tree.mkdir(parents=True)
        (self._lab_directory / "www/packaging").symlink_to(self._tree / "packaging")
        (self._lab_directory / "www/redis").symlink_to(self._tree)
        (self._folder / "rate").write_text("0")
        make_certificates(_NAMES, self._folder)
        self._network.ip(INTERNET, [f"address add {MAKERS_SERVER}/24 dev br0"])
        rules = """
table inet makers {
  set blocked { type ipv4_addr; }
  chain input { type filter hook input priority filter; ip daddr @blocked drop; }
  chain output { type filter hook output priority filter; ip saddr @blocked drop; }
}
"""
        self._network.nft(INTERNET, rules)
        serve = [sys.executable, "-I", makersserver.__file__, MAKERS_SERVER, str(self._folder)]
        server = subprocess.Popen(
            within_lab(self._keeper, "ip", "netns", "exec", INTERNET, *serve),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
        )
        self._children.enter_context(server)
        assert server.stdout is not None
        if not server.stdout.readline():
            raise LabError("the server of the makers' repositories does not start")
        for name in self._hosts:
            self.introduce_to(name)
