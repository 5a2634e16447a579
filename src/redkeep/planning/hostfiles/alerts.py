"""The settings of ``hostscripts/alerts``. They follow the members and passwords, so they are files of the plan.

The recipients are not among them: ``alerts/setup.py`` stores those at the end of ``apply``.
"""

from __future__ import annotations

import itertools
import shlex
from collections.abc import Sequence
from dataclasses import field
from functools import cache

from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.slots import SLOTS, key_slot
from redkeep.model.troubles import shell_limits
from redkeep.model.values import Value
from redkeep.planning.hostfiles.acl import PROBE, WATCH
from redkeep.planning.hostfiles.gate import shell_variables
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.memory.budget import shell_sizes
from redkeep.planning.network.addresses import AddressPlan
from redkeep.planning.placement.assignment import PlacedNode

#: A full sync can fill a thin link, and a TLS handshake then takes seconds.
_QUERY_SECONDS = 6
#: One hash slot in this many has a key for test writes. A primary with none of these slots gets no test write.
_SLOTS_PER_KEY = 64


class LookSettings(Value):
    spec: Spec
    layout: Layout
    deployment_id: str
    nodes: Sequence[PlacedNode]
    addresses: AddressPlan
    #: of the user ``watch``
    password: str = field(repr=False)
    cli: str | None
    tls: bool
    systemd: bool


def work_folder(layout: Layout, *, systemd: bool) -> str:
    return f"/run/redkeep-{layout.name}-alerts" if systemd else f"{layout.base}/alerts/work"


def alerts_settings(settings: LookSettings, host: str) -> str:
    """The text contains a password. ``alerts/settings.py`` reads it too."""
    spec, layout = settings.spec, settings.layout
    nodes = sorted(settings.nodes, key=lambda node: (node.host != host, node.name))
    return shell_variables(
        {
            "NAME": spec.name,
            "ID": settings.deployment_id,
            "MODE": spec.mode,
            "CACHE": "yes" if spec.is_cache else "",
            "HOST": host,
            "NODES": " ".join(_node_word(settings, node, host) for node in nodes),
            "PROBE_KEYS": _probe_keys() if spec.mode == "cluster" else "",
            # These two have the names that lib/client.sh reads.
            "GATE_USER": WATCH,
            "GATE_PASSWORD": settings.password,
            "CLI": settings.cli or "",
            "TLS_CA": layout.ca if settings.tls else "",
            "QUERY_SECONDS": _QUERY_SECONDS,
            "SERVICE_USER": layout.user,
            "BACKUP_EVERY": (settings.systemd and spec.backup and spec.backup.every) or 0,
            "WORK": work_folder(layout, systemd=settings.systemd),
            **({"PAUSED_UNTIL": spec.alerts_paused_until} if spec.alerts_paused_until else {}),
            **shell_limits(),
            **shell_sizes(),
        }
    )


def _node_word(settings: LookSettings, node: PlacedNode, host: str) -> str:
    """Returns NAME=SHARD=ADDRESS=|ALIAS|...|. The shard is "-" for a Sentinel, and 0 without a Cluster."""
    addresses = settings.addresses[node.host]
    shard = "-" if node.kind == "sentinel" else (node.shard or 0) + (settings.spec.mode == "cluster")
    address = "127.0.0.1" if node.host == host else addresses.announce
    names = sorted({addresses.announce, addresses.client_announce} - {""})
    aliases = "".join(f"|{name},{port}" for name in names for port in node.ports)
    return f"{node.name}={shard}={address},{node.ports[0]}={aliases}|"


@cache
def _probe_keys() -> str:
    """Returns the number N of a key ``redkeep:probe:N`` for the slots 0, 64, 128 and so on."""
    numbers: dict[int, int] = {}
    candidates = itertools.count()
    while len(numbers) < SLOTS // _SLOTS_PER_KEY:
        number = next(candidates)
        if (slot := key_slot(f"{PROBE}:{number}".encode())) % _SLOTS_PER_KEY == 0:
            numbers.setdefault(slot, number)
    return " ".join(str(number) for _, number in sorted(numbers.items()))


def remove_alerts_script(layout: Layout, *, systemd: bool) -> str:
    """The script goes last, because the plan takes it for the sign that something is left."""
    paths = [f"{layout.base}/alerts", work_folder(layout, systemd=systemd)]
    paths += [layout.alerts_service_file] * systemd + [layout.alerts_script]
    stop = f"systemctl stop {layout.alerts_service} 2>/dev/null; " if systemd else ""
    return stop + shlex.join(["rm", "-rf", *paths])
