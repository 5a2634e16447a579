"""What a host shows before an installation, a restart or a reboot. ``hosts/facts/upkeep.py`` reads it."""

from __future__ import annotations

from typing import Literal

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.values import Value

#: ``health`` is the health check of a container, and ``proxy`` the proxy of a deployment's ``endpoint:``.
TenantKind = Literal["service", "container", "health", "proxy"]
#: Maximum number of tenants that a message names.
MAX_NAMES = 12
#: Seconds for which a tenant must run without a new start. A program that fails at its start runs for a moment each time.
STEADY_S = 15.0


class Refusal(Value):
    reason: str
    cure: str = ""

    @property
    def sentences(self) -> list[str]:
        return [self.reason, tr("What to do: {command}", command=self.cure)] if self.cure else [self.reason]


class Tenant(Value):
    """Something that a reboot takes down, and that must run again afterwards."""

    kind: TenantKind
    name: str
    #: ``idle``: it has ended without an error, and starts again on demand
    state: Literal["running", "idle", "starting", "down"] = "down"
    #: changes with each start
    run: str = ""
    #: what would make it start at a boot; empty if it does
    cure: str = ""
    #: of a proxy: the words of ``proxy_fault`` in hostscripts/lib/proxy.sh
    fault: tuple[str, ...] = ()
    #: whether it runs, but not yet for ``STEADY_S``
    is_young: bool = False

    @property
    def key(self) -> tuple[str, str]:
        return self.kind, self.name

    @property
    def is_up(self) -> bool:
        return self.state == "running"

    @property
    def title(self) -> str:
        if self.kind == "proxy":
            if self.fault[1:]:
                return tr("the endpoint proxy of {name} at {address}", name=self.name, address=self.fault[1])
            return tr("the endpoint proxy of {name}", name=self.name)
        return self.name if self.kind == "service" else tr("the container {name}", name=self.name)

    @property
    def remedy(self) -> str:
        """How to find out, or mend, why it does not run."""
        if self.kind == "proxy":
            return Run("apply").conditional
        if self.kind == "service":
            return tr("on that host, see systemctl status {name}", name=self.name)
        return tr("on that host, see the log of the container {name}", name=self.name)


class Upkeep(Value):
    deployment: str = ""
    #: whether a package manager holds its lock
    is_installing: bool = False
    #: the version of the server's package, if the deployment has one; and whether ``apt-mark hold`` keeps it
    package: str = ""
    is_on_hold: bool = False
    #: the running unit of the distribution's own server, which an installation would restart
    own_server: str = ""
    #: whether a program blocks shutdowns. Before version 257, systemd lets root reboot in spite of that.
    is_inhibited: bool = False
    #: the other deployments with servers on this host
    neighbours: tuple[str, ...] = ()
    #: without logins, one-time jobs and services that start only on demand
    tenants: tuple[Tenant, ...] = ()
    #: why that list might be incomplete
    doubt: str = ""
    boot_id: str = ""
    #: what ran before the last reboot, until all of it has run again
    awaited: tuple[Tenant, ...] = ()
    #: the names of those that the reboot itself has removed; and the file with both lists
    gone: frozenset[str] = frozenset()
    note: str = ""

    @property
    def to_note(self) -> list[Tenant]:
        """What must run after a reboot. Our own proxy counts even if it is between two primaries now."""
        return [each for each in self.tenants if each.is_up or each.key == ("proxy", self.deployment)]

    @property
    def missing(self) -> list[Tenant]:
        present = {each.key: each for each in self.tenants}
        now = (present.get(each.key, each) for each in self.awaited)
        return [each for each in now if each.state not in ("running", "idle")]

    @property
    def wanted_back(self) -> list[Tenant]:
        """What is missing or has only just started, without what the owner has disabled or removed since."""
        wanted, awaited = (
            {each.key for each in self.tenants if not each.cure},
            {each.key for each in self.awaited},
        )
        late = self.missing + [each for each in self.tenants if each.is_young and each.key in awaited]
        return [each for each in late if each.key in wanted or each.name in self.gone or self.doubt]

    @property
    def still_missing(self) -> str:
        return listed((each.title for each in self.wanted_back), MAX_NAMES)

    @property
    def broken_proxy(self) -> Tenant | None:
        """A proxy without a primary is no fault of its host."""
        own = (each for each in self.tenants if each.key == ("proxy", self.deployment))
        return next((each for each in own if each.state == "down"), None)
