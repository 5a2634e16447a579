"""What a command asks for beyond the deployment file. ``derive.py`` turns both into the desired state."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from redkeep.model.values import Value
from redkeep.planning.engine.option import Option
from redkeep.planning.engine.record import EngineRecord


class Request(Value):
    """``Request()`` asks for the deployment file alone. A command that learns more makes a new request."""

    #: hosts that the operator declared permanently lost (--lost)
    lost: frozenset[str] = frozenset()
    #: hosts that are not in the deployment file, and whose removal the operator confirmed (--remove or --lost)
    removed: frozenset[str] = frozenset()
    #: the unreachable hosts that this ``apply`` works without
    left_out: frozenset[str] = frozenset()
    #: node -> run ID of its process, or host -> its boot ID; it is restarted if it still has this ID
    to_restart: Mapping[str, str] = field(default_factory=dict)
    #: removed hosts whose old servers this command has stopped, and that the hosts are to forget
    cleaned: frozenset[str] = frozenset()
    #: whether the servers were set up by hand, and are to be taken over (``takeover/plan.py``)
    takes_over: bool = False
    #: the engine that ``plan`` or ``apply`` has settled on, and what the hosts are to record about it
    engine: Option | None = None
    engine_record: EngineRecord | None = None
    #: for ``update``: host -> the version of the package that it is to get; and whether outdated proxies restart
    packages: Mapping[str, str] = field(default_factory=dict)
    renews_proxies: bool = False
    #: whether settings are to change, so that an observation asks the engine about them where that is needed
    tries_settings: bool = False
    #: false to close the firewalls to the other deployment of a migration
    admits_partner: bool = True
    #: for judging health: the limit that ``maxmemory: auto`` stands for (``health/keptlimit.py``); 0 to compute it
    maxmemory: int = 0
    #: host -> the new reserve for its other programs, which the operator has accepted (``memory/reserve.py``)
    reserves: Mapping[str, int] = field(default_factory=dict)
