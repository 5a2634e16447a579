"""Names and addresses of the lab: two clouds, their hosts, and the internet between them.

Addresses are fixed, because each lab has its own network namespaces. Public addresses are from a documentation range,
so leaked packets reach no real host.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Literal

from tests.lab.images.recipe import DEFAULT_DISTRIBUTION, DISTRIBUTIONS

from .errors import LabError

Cloud = Literal["a", "b"]

CLIENT = "cli"
INTERNET = "inet"
ROUTERS: dict[Cloud, str] = {"a": "rta", "b": "rtb"}
PRIVATE_NETS: dict[Cloud, str] = {"a": "10.77.0", "b": "10.88.0"}
PUBLIC_NET = "198.51.100"
ROUTER_ADDRESSES: dict[Cloud, str] = {"a": f"{PUBLIC_NET}.1", "b": f"{PUBLIC_NET}.2"}
CLIENT_ADDRESS = f"{PUBLIC_NET}.200"
PACKAGE_SERVER = f"{PUBLIC_NET}.250"
MAKERS_SERVER = f"{PUBLIC_NET}.251"

DEFAULT_HOSTS = ("a11", "a12", "a13", "a14", "a15", "a16", "b21")
_NAME = re.compile(r"([ab])(\d\d)")


@dataclass(frozen=True, slots=True)
class Host:
    """One host as a deployment file would describe it."""

    name: str
    cloud: Cloud
    distribution: str
    private: str
    public: str

    @property
    def ssh(self) -> str:
        """The SSH destination: root at the public address."""
        return f"root@{self.public}"


def hosts_of(requested: Mapping[str, str] | Iterable[str]) -> dict[str, Host]:
    """Returns hosts for ``{name: distribution}``, or for names only (with the default distribution)."""
    if not isinstance(requested, Mapping):
        requested = dict.fromkeys(requested, DEFAULT_DISTRIBUTION)
    hosts = {name: _host(name, distribution) for name, distribution in requested.items()}
    if len({host.public for host in hosts.values()}) < len(hosts):
        raise LabError("two hosts have the same number, hence the same public address")
    return hosts


def _host(name: str, distribution: str) -> Host:
    match = _NAME.fullmatch(name)
    if match is None or not 10 < int(match[2]) < 100:
        raise LabError(f"a host is named a11 to a99 or b11 to b99, not {name!r}")
    if distribution not in DISTRIBUTIONS:
        raise LabError(f"no distribution {distribution!r}, only {', '.join(DISTRIBUTIONS)}")
    cloud: Cloud = "a" if match[1] == "a" else "b"
    return Host(name, cloud, distribution, f"{PRIVATE_NETS[cloud]}.{match[2]}", f"{PUBLIC_NET}.{match[2]}")
