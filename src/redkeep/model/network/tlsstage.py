"""The forms of a deployment that gets TLS while it runs. ``planning/growth/tls.py`` plans the way between them.

A server has one clear port and one TLS port. Applications use both for a while, so TLS gets a new port, and keeps it.
The names of the nodes and the folders of the servers keep the number of the clear port.
"""

from __future__ import annotations

from typing import Literal

#: - "": each node has one port, with or without TLS, as the first ``apply`` decided
#: - "added": the servers also have a TLS port, but the nodes use the clear ports
#: - "both": the nodes use the TLS ports, and the clear ports stay open for applications
#: - "only": the clear ports are closed
TlsStage = Literal["", "added", "both", "only"]
TLS_STAGES: tuple[TlsStage, ...] = ("", "added", "both", "only")

#: TLS port = the clear port + this offset.
TLS_OFFSET = 1000
#: The offsets of a node's open ports. The nodes and Redkeep use the first one.
PORT_OFFSETS: dict[TlsStage, tuple[int, ...]] = {
    "": (0,),
    "added": (0, TLS_OFFSET),
    "both": (TLS_OFFSET, 0),
    "only": (TLS_OFFSET,),
}
TWO_PORTS: tuple[TlsStage, ...] = ("added", "both")
ENCRYPTED: tuple[TlsStage, ...] = ("both", "only")

#: The quorum of a frozen Sentinel, which only tells clients one fixed address.
FROZEN_QUORUM = 9999
