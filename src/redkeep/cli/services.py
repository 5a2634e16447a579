"""Backups and alerts, as ``plan`` and ``apply`` get them."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec
    from redkeep.model.events import Approve, Emit
    from redkeep.usecases.apply.services import Service
    from redkeep.usecases.apply.survivingdata import Store


def services_of(spec: Spec, approve: Approve, emit: Emit) -> tuple[list[Service], Store]:
    """The proxy and backups also without their keys, because their set-up removes them. A step removes the alerts."""
    from redkeep.backup import refill, setup
    from redkeep.model.backup.sftpaddress import SftpAddress
    from redkeep.usecases.apply.httpproxy import HTTP_PROXY
    from redkeep.usecases.apply.survivingdata import Store

    services, store = (
        [HTTP_PROXY, setup.BACKUPS],
        Store(refill.look, refill.fetch, refill.stage, setup.renew_for_modules),
    )
    if spec.backup and (address := SftpAddress.parse(spec.backup.to)):
        from redkeep.backup.sftp.service import SftpBackups

        backups = SftpBackups(address, approve, emit)
        services, store.prepare = [HTTP_PROXY, backups.service], backups.prepare
    if spec.hosts_alert:
        from redkeep.alerts.setup import ALERTS

        services.append(ALERTS)
    return services, store
