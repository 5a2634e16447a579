"""Backups and alerts, as ``plan`` and ``apply`` get them."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec
    from redkeep.usecases.apply.services import Service


def services_of(spec: Spec) -> list[Service]:
    """Backups also without that key, because their set-up removes the timers. A step removes the alerts."""
    from redkeep.backup.setup import BACKUPS

    if not spec.hosts_alert:
        return [BACKUPS]
    from redkeep.watch.hosts.setup import ALERTS

    return [BACKUPS, ALERTS]
