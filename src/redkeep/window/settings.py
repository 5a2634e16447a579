"""Reads, on a host, the settings that ``planning/hostfiles/window.py`` has written."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from datetime import tzinfo
from pathlib import Path
from typing import cast

from redkeep.alerts.settings import Settings, read_variables
from redkeep.model.engine.versions import Flavor
from redkeep.model.typed.timezones import zone_of
from redkeep.model.values import Value
from redkeep.model.window.hours import Period, Window
from redkeep.planning.hostfiles.layout import Layout, NodePaths
from redkeep.planning.restarts.stopping.health import Views
from redkeep.planning.window.due import Policy
from redkeep.planning.window.failover import without_failover


class WindowSettings(Value):
    #: the members, as the alerts have them
    members: Settings
    layout: Layout
    window: Window
    zone: tzinfo
    policy: Policy
    mode: str
    flavor: Flavor
    #: ``package``; ``releases`` for a bundled or built server; anything else for the owner's own program
    source: str
    #: this host's nodes, by name
    own: Mapping[str, NodePaths]
    #: the Unix time before which no window opens
    paused_until: int
    #: a digest of all that must be equal on all hosts
    stamp: str
    #: of the user ``gate``
    password: str = field(repr=False)
    #: These matter only with ``policy.outage``. The second is the setting min-replicas-to-write.
    has_failover: bool = True
    min_replicas: int = 0
    has_aof: bool = False
    has_backup: bool = False
    #: whether the package is from the makers' repository
    has_repository: bool = field(default=False, kw_only=True)

    @classmethod
    def read(cls, base: Path) -> WindowSettings:
        members, values = Settings.read(base / "alerts"), read_variables(base / "window/settings")
        layout = Layout(str(base), members.name, values["SERVICE_USER"])
        folders = dict(word.split("=") for word in values["FOLDERS"].split())
        return cls(
            members,
            layout,
            Window.parse(values["WINDOW"]),
            zone_of(values["ZONE"]),
            Policy(
                bool(values["REBOOT"]),
                values["NO_RESTART"],
                values["NO_REBOOT"],
                values["PINNED"],
                bool(values.get("OUTAGE")),
            ),
            values["MODE"],
            cast("Flavor", values["FLAVOR"]),
            values["SOURCE"],
            {
                name: layout.node(int(folder.removeprefix("sentinel-")), sentinel="sentinel" in folder)
                for name, folder in folders.items()
            },
            int(values["PAUSED_UNTIL"]),
            values["STAMP"],
            values["PASSWORD"],
            not values.get("NO_FAILOVER"),
            int(values.get("MIN_REPLICAS", 0)),
            bool(values.get("AOF")),
            bool(values.get("BACKUP")),
            has_repository=bool(values.get("REPOSITORY")),
        )

    def with_outage(self, views: Views, *, reboots: bool = False) -> frozenset[str]:
        """Returns the primaries that may stop without a switchover."""
        if not self.policy.outage:
            return frozenset()
        return without_failover(views, has_failover=self.has_failover, rebooted=self.own if reboots else ())

    def period(self, now: float) -> Period:
        return self.window.next(now, self.zone, self.paused_until)

    @property
    def host(self) -> str:
        return self.members.host

    @property
    def hosts(self) -> list[str]:
        return self.members.hosts

    @property
    def is_current(self) -> bool:
        """False once ``apply`` has changed them."""
        try:
            return read_variables(Path(self.layout.window_settings)).get("STAMP") == self.stamp
        except FileNotFoundError:
            return False
