"""The relay that leads to an old server's container during a migration (``migrate/container/``)."""

from __future__ import annotations

from dataclasses import field

from redkeep.model.topology import Address
from redkeep.model.values import Value


class Relay(Value):
    #: the container's host, as the user or the deployment file names it
    host: str
    #: ``Container.lasting_name``, and the name of its Compose service
    container: str
    service: str
    #: where the deployment's hosts and the proxies reach the relay
    ip: str
    port: int
    folder: str
    token: str = field(repr=False)
    tls: bool = False

    @property
    def address(self) -> Address:
        return Address(self.ip, self.port)

    @property
    def url(self) -> str:
        return f"{'rediss' if self.tls else 'redis'}://{self.address}"
