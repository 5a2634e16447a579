"""What a server did between two readings of its counters. ``observe/usage/`` collects and interprets these values."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import field

from redkeep.model.values import Value

#: One line of CLIENT LIST: field -> value.
Connection = Mapping[str, str]

#: Redkeep's connections have names that begin like this. What they send is never counted as the application's.
OWN_NAME = "redkeep-"


def counter(info: Mapping[str, str], name: str, part: str = "") -> float:
    """Returns a number of INFO; 0 if it is missing or invalid.

    Of a value such as ``calls=3,usec=70``, returns the named ``part``, by default the first.
    """
    text = info.get(name, "")
    if "=" in text:
        text = f",{text}".partition(f",{part}=" if part else "=")[2].partition(",")[0]
    try:
        value = float(text or 0)
    except ValueError:
        return 0.0
    return value if math.isfinite(value) and abs(value) < 2**64 else 0.0


class KeyUse(Value):
    """A key that clients use."""

    name: bytes
    #: the command that showed the key, such as ``SLOWLOG``
    source: str
    type: str = ""
    #: bytes in memory, or of one reply; ``None`` if unknown
    size: int | None = None
    #: the key's fraction of all accesses to keys of its server; ``None`` if unknown
    share: float | None = None
    #: the clients that were seen to use it; empty if unknown
    clients: str = ""

    @property
    def key(self) -> str:
        return self.name.decode("utf-8", "backslashreplace")


class CrowdedSlot(Value):
    """The hash slot that has a large part of a shard's keys."""

    slot: int
    keys: int
    #: the hash tag of its keys, with the braces; empty if they have none in common
    tag: str = ""


class HostPressure(Value):
    """Why a server's process did not run, measured on its host. Shares are fractions of the measured time."""

    #: the process was ready to run, and waited for a processor
    waiting: float = 0.0
    #: the CPU limit of its control group stopped it
    throttled: float = 0.0
    #: that limit, in processors; 0 if there is none
    limit: float = 0.0
    #: the hypervisor ran other virtual machines
    stolen: float = 0.0
    #: pages per second that the process had to read from swap or disk
    page_faults: float = 0.0
    #: the other process that used most processor time
    neighbour: str = ""
    #: whether a signal had stopped the process
    stopped: bool = False


class Usage(Value):
    """Two readings of a server's INFO ALL, and what Redkeep saw between and after them."""

    first: Mapping[str, str] = field(repr=False)
    second: Mapping[str, str] = field(repr=False)
    #: the time between the readings; 0 if there was only one, and all rates are then 0
    seconds: float = 0.0
    #: for each probe between the readings: the seconds until the server ran it, without the network's delay
    waits: tuple[float, ...] = ()
    #: the median round trip of the probes, in seconds
    round_trip: float = 0.0
    #: command, as in INFO commandstats -> the number of calls by this measurement
    own_calls: Mapping[str, int] = field(default_factory=dict)
    #: the commands that other Redkeep processes might have sent
    own_commands: frozenset[str] = frozenset()
    #: the connections that were opened after the first reading, as far as Redkeep saw them
    new_clients: tuple[Connection, ...] = ()
    #: the bytes of the replies to this measurement
    own_bytes: int = 0
    #: user -> the commands of its connections that were still open at the second reading; empty if they are not counted
    calls_by_user: Mapping[str, int] = field(default_factory=dict)
    #: the keys that are used most often, the hottest first
    hot_keys: tuple[KeyUse, ...] = ()
    #: the keys of large replies, then the largest keys in use
    large_keys: tuple[KeyUse, ...] = ()
    #: the keys of the slow log, with their sizes
    slow_keys: Mapping[bytes, KeyUse] = field(default_factory=dict)
    #: (channel, number of subscribers), the largest first; read only if the server publishes much
    channels: tuple[tuple[str, int], ...] = ()
    #: the most common pattern among the names of channels; read only if a client has very many subscriptions
    channel_pattern: str = ""
    #: patterns of the keys that expire within a minute; read only if expiry takes much time
    expiring: tuple[str, ...] = ()
    crowded_slot: CrowdedSlot | None = None
    pressure: HostPressure | None = None
    #: what could not be seen -> why
    not_seen: Mapping[str, str] = field(default_factory=dict)
    #: whether only some of the keys were searched for hot keys
    partly_searched: bool = False

    def now(self, name: str, part: str = "") -> float:
        return counter(self.second, name, part)

    def rise(self, name: str, part: str = "") -> float:
        """Returns how much a counter rose: ``evicted_keys``, ``errorstat_OOM``, ``cmdstat_flushdb``."""
        return max(0.0, counter(self.second, name, part) - counter(self.first, name, part))

    def rate(self, name: str, part: str = "") -> float:
        """Returns the rise per second."""
        return self.rise(name, part) / self.seconds if self.seconds else 0.0
