"""``source: repository``: where the makers publish their packages, and what a deployment has recorded about that.

Sources: scripts/publish-to-s3.sh and .github/package-platforms.json in valkey-io/valkey-release-automation, and
the pages apt.md and rpm.md in redis/docs.
"""

from __future__ import annotations

from redkeep.model.engine import pgpkey
from redkeep.model.values import Value

_URLS = {"valkey": "https://download.valkey.io/packaging", "redis": "https://packages.redis.io"}
#: The fingerprints of the makers' keys, at the date of the tables in endoflife.py.
PUBLISHED_KEYS = {
    "GPG-KEY-valkey.asc": "8A7E329444EBA7A083C8B884568774152429690D",
    "keys/deb": "7D18B3118601AE8E7164060C1DAFBC586C45B649",
    "keys/rpm": "5DAA5A7FCE7450B903D32E3729433865E9392AB4",
}
_CODENAMES = {
    "debian11": "bullseye",
    "debian12": "bookworm",
    "debian13": "trixie",
    "ubuntu2204": "jammy",
    "ubuntu2404": "noble",
    "ubuntu2604": "resolute",
}
#: Valkey builds no packages for these any more.
_DROPPED = ("debian11",)
#: The ID of os-release -> the start of Valkey's folder for it
_RPM_SYSTEMS = {"rocky": "rocky", "almalinux": "alma", "rhel": "el", "ol": "el", "centos": "el"}


def platform_of(flavor: str, system: str, version: str) -> str:
    """Returns the makers' name for a system. Empty if they are not known to publish for it."""
    major = version.partition(".")[0]
    name = system + (version.replace(".", "") if system == "ubuntu" else major)
    if name in _CODENAMES:
        return name if flavor == "valkey" else _CODENAMES[name]
    if system in _RPM_SYSTEMS and major.isdecimal() and int(major) >= 8:
        return (_RPM_SYSTEMS[system] if flavor == "valkey" else "rockylinux") + major
    return name if (flavor, name) == ("valkey", "amzn2023") else ""


def is_maintained(flavor: str, system: str, version: str) -> bool:
    """Whether the makers publish new releases for a system. A deployment that has their repository there keeps it."""
    return platform_of(flavor, system, version) not in ("", *_DROPPED)


def key_file(flavor: str, family: str) -> str:
    """Returns the path of the key below the repository's URL."""
    return "GPG-KEY-valkey.asc" if flavor == "valkey" else "keys/deb" if family == "apt" else "keys/rpm"


class Repository(Value):
    #: such as 9.1
    series: str = ""
    #: ``key_file`` and the key's packets. A host gets the key from this record, and never from the repository.
    keys: tuple[tuple[str, str], ...] = ()
    #: the platforms whose index names its files from its own folder, as Valkey's did until September 2026
    flat: tuple[str, ...] = ()
    #: from the deployment file: its name, ``engine.mirror`` and ``engine.fingerprint``
    deployment: str = ""
    mirror: str = ""
    accepted: tuple[str, ...] = ()

    def url(self, flavor: str) -> str:
        return self.mirror or _URLS[flavor]

    def key(self, flavor: str, family: str) -> str:
        """Empty before ``plan`` has read it."""
        return dict(self.keys).get(key_file(flavor, family), "")

    @property
    def fingerprints(self) -> tuple[str, ...]:
        return tuple(sorted({each for _, key in self.keys for each in pgpkey.fingerprints(key)}))
