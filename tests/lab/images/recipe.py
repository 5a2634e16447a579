"""The content of the host images: distributions, packages and layers.

The cache is keyed by a hash of these values, so changing a value rebuilds the images that depend on it.
"""

from __future__ import annotations

import hashlib
import os
from dataclasses import dataclass, field
from pathlib import Path

from .ubuntureleases import PACKAGES, RELEASES, system_script

RPM_FILES = Path(__file__).with_name("rpm")

REPOSITORY_URL = "http://198.51.100.250"
"""Where the hosts find packages: the package server on the lab's internet (see facts.PACKAGE_SERVER)."""

BASE_PACKAGES = (
    "systemd",
    "systemd-sysv",
    "dbus",
    "libpam-systemd",
    "openssh-server",
    "python3",
    "python3-apt",
    "sudo",
    "bash",
    "iproute2",
    "iputils-ping",
    "ca-certificates",
    "procps",
    "nftables",
)

LAYERS: dict[str, tuple[str, ...]] = {
    "builder": ("gcc", "make", "libc6-dev", "libssl-dev", "libsystemd-dev", "pkg-config"),
    "redis": ("redis-server", "redis-tools", "redis-sentinel"),
    "web": ("nginx", "mariadb-server"),
    "valkey": ("valkey-server", "valkey-tools", "valkey-sentinel"),
}
"""Package groups. Hosts can install them with apt, or start with them preinstalled as an image layer."""

IN_EVERY_REPOSITORY = ("haproxy", "curl")


@dataclass(frozen=True, slots=True)
class Extra:
    """A layer that any distribution can have. It is downloaded when a test first asks for it."""

    packages: tuple[str, ...]
    #: runs in the image after the installation
    script: str


_FIREWALLD_OFF = "systemctl disable firewalld.service"

#: Ubuntu 26.04 keeps GNU's cp, mv and rm.
_USE_RUST = """
for program in /usr/lib/cargo/bin/coreutils/*; do
    name=${program##*/}
    case $name in cp | mv | rm) continue ;; esac
    [ ! -e "/usr/bin/$name" ] || "${program%/*}/ln" -sf "$program" "/usr/bin/$name"
done
ln -sf sudo-rs /usr/bin/sudo
tail --version | grep -q uutils && sudo --version 2>&1 | grep -q sudo-rs
"""


def _ubuntu(name: str, packages: tuple[str, ...] = (), script: str = "") -> Extra:
    return Extra((*PACKAGES, *packages), system_script(RELEASES[name], f"{REPOSITORY_URL}/{name}") + script)


EXTRAS: dict[str, Extra] = {
    "ubuntu22": _ubuntu("ubuntu22"),
    "ubuntu24": _ubuntu("ubuntu24"),
    "ubuntu26": _ubuntu("ubuntu26", ("rust-coreutils", "sudo-rs"), _USE_RUST),
    "chinese": Extra(("locales",), "localedef -i zh_CN -f UTF-8 zh_CN.UTF-8"),
    "ufw": Extra(("ufw", "iptables"), "systemctl disable ufw.service"),
    "firewalld": Extra(("firewalld", "iptables"), _FIREWALLD_OFF),
    "docker": Extra(
        ("docker.io", "docker-compose", "iptables"),
        "systemctl disable docker.service docker.socket containerd.service",
    ),
    "mariadb": Extra(("mariadb-server",), "systemctl disable mariadb.service"),
    # One layer, because only the topmost list of users is visible.
    "tenants": Extra(
        ("docker.io", "docker-compose", "iptables", "mariadb-server"),
        "systemctl disable docker.service docker.socket containerd.service mariadb.service",
    ),
    "kernel": Extra(("user-mode-linux", "kmod"), "true"),
    "selinux": Extra(
        ("selinux-policy-default", "policycoreutils-python-utils"),
        "sed -i s/^SELINUX=.*/SELINUX=enforcing/ /etc/selinux/config",
    ),
    "php": Extra(("php-cli", "php-redis"), "true"),
    "needrestart": Extra(("needrestart",), "true"),
    "dnf": Extra(
        ("dnf", "rpm", "createrepo-c", "firewalld", "iptables", "curl"),
        f"{_FIREWALLD_OFF}\nURL={REPOSITORY_URL}/rocky8\n{(RPM_FILES / 'system.sh').read_text()}",
    ),
}
"""They are installed, and not in use: ``lab.setup`` turns them on. Distributions use "dnf" and "ubuntu.."."""


@dataclass(frozen=True, slots=True)
class Distribution:
    """A Debian release and its package groups (keys of ``LAYERS``). ``security`` is its suite of security updates.

    With ``dnf``, the host looks like one of the RHEL family: see the folder rpm/. With ``ubuntu``, it has the layer
    of its own name, and an archive like Ubuntu's: see ubuntureleases.py.
    """

    suite: str
    groups: tuple[str, ...]
    security: str = ""
    dnf: bool = False
    ubuntu: bool = False
    #: a suite whose packages are preferred. It is no part of the base image, so not of that image's key.
    preferred: str = field(default="", repr=False)


DISTRIBUTIONS: dict[str, Distribution] = {
    "bookworm": Distribution("bookworm", ("redis", "builder", "web"), "bookworm-security"),
    "trixie": Distribution("trixie", ("redis", "valkey", "builder"), "trixie-security"),
    "forky": Distribution("forky", ("redis", "valkey", "builder")),
    # Without bullseye-security: its index lists packages that the mirrors have deleted.
    "bullseye": Distribution("bullseye", ("redis", "builder")),
    "rocky8": Distribution("bookworm", ("redis", "builder", "web"), "bookworm-security", dnf=True),
    # With the suites and groups of their Debian releases, so that they share the cached images and downloads.
    "ubuntu22": Distribution("bookworm", ("redis", "builder", "web"), "bookworm-security", ubuntu=True),
    "ubuntu24": Distribution("trixie", ("redis", "valkey", "builder"), "trixie-security", ubuntu=True),
    "ubuntu26": Distribution("forky", ("redis", "valkey", "builder"), ubuntu=True),
    "experimental": Distribution("forky", ("redis", "builder"), preferred="experimental"),
}
DEFAULT_DISTRIBUTION = os.environ.get("REDKEEP_LAB_DISTRIBUTION") or "bookworm"

_FINISH = """
set -e
for user in ops nosudo; do
    useradd --create-home --shell /bin/bash --password '*' "$user"
done
echo 'ops ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/ops
chmod 0440 /etc/sudoers.d/ops
printf '127.0.0.1 localhost\\n::1 localhost\\n' > /etc/hosts
rm -f /etc/ssh/ssh_host_* /etc/hostname
: > /etc/machine-id
# What a login on a real host does not wait for, and what would wake up in the middle of a measurement.
systemctl mask getty.target console-getty.service systemd-logind.service systemd-networkd.service \\
    systemd-resolved.service systemd-timesyncd.service apt-daily.timer apt-daily-upgrade.timer \\
    dpkg-db-backup.timer e2scrub_all.timer systemd-tmpfiles-clean.timer > /dev/null 2>&1
rm -rf /etc/apt/sources.list.d/* /var/lib/apt/lists/* /var/cache/apt/*.bin /var/cache/apt/archives/*.deb
echo 'deb [trusted=yes] {url}/{suite} ./' > /etc/apt/sources.list
echo 'Acquire::Languages "none";' > /etc/apt/apt.conf.d/90lab
"""


def finish_script(distribution: Distribution) -> str:
    """The shell script that turns the result of debootstrap into a base image."""
    return _FINISH.replace("{url}", REPOSITORY_URL).replace("{suite}", distribution.suite)


def base_key(distribution: Distribution) -> str:
    return _key("base", distribution, BASE_PACKAGES, finish_script(distribution))


def repository_key(distribution: Distribution) -> str:
    """The downloaded packages depend on the base image, so this cache key includes the base's key."""
    groups = [*(LAYERS[group] for group in distribution.groups), IN_EVERY_REPOSITORY]
    suites = distribution.security + distribution.preferred
    return _key("repository", distribution, base_key(distribution), groups, suites)


def layer_key(distribution: Distribution, layer: str) -> str:
    return _key(f"layer-{layer}", distribution, repository_key(distribution), LAYERS[layer])


def extra_key(distribution: Distribution, name: str) -> str:
    return _key(f"extra-{name}", distribution, base_key(distribution), EXTRAS[name])


def rpm_repository_key(distribution: Distribution, server: str) -> str:
    files = [file.read_text() for file in sorted(RPM_FILES.iterdir())]
    return _key("rpms", distribution, extra_key(distribution, "dnf"), files, server)


def _key(kind: str, distribution: Distribution, *parts: object) -> str:
    digest = hashlib.sha256(repr((distribution.suite, *parts)).encode()).hexdigest()
    return f"{kind}-{distribution.suite}-{digest[:12]}"
