"""Scores and optimizes the assignment of servers to hosts.

Preferences, most important first:
1. The copies of a shard (its primary and replicas) are on different hosts.
2. After the loss of any one host, the remaining primaries are a majority.
3. No host has more servers than the average (rounded up) plus one.
4. The copies of a shard are in different zones.
5. After the loss of any one zone, the remaining primaries are a majority.
6. All hosts have the same number of servers (even load).
7. Hosts without a Sentinel are used first.
8. The primaries are spread over hosts and zones.
9. The replicas of one host's primaries are spread over the other hosts.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from math import ceil

from redkeep.model.deploymentfile.spec import Spec

#: One number for each of the preferences 1 to 7, and two for preference 8 (hosts, zones). Lower is better.
Cost = tuple[int, ...]

#: A server is moved only to improve the preferences 1 to 6.
_MAIN_PREFERENCES = 6
#: Maximum number of moves and swaps to try. Only large deployments without a good arrangement reach it.
_MAX_ATTEMPTS = 1_000


@dataclass
class Assignment:
    """A server and its host. ``host`` is an index into ``Spec.data_hosts``.

    A server with a ``name`` exists already, and cannot move.
    """

    shard: int
    primary: bool
    host: int = -1
    name: str = ""


class PlacementSolver:
    """Assigns servers to hosts. It counts the servers per host and zone, and computes costs from these counters.

    Each number in a ``Cost`` is how much a server adds to a total, such as the number of pairs of copies that share a
    host. The totals depend only on the arrangement, and each move improves them, so the search cannot loop.
    """

    def __init__(self, spec: Spec, assignments: list[Assignment], sentinels: Iterable[int] = ()) -> None:
        """``sentinels`` has the host index of each existing Sentinel."""
        self.assignments = assignments
        self._sentinels = Counter(sentinels)
        self._hosts = len(spec.data_hosts)
        names = sorted({host.zone for host in spec.data_hosts if host.zone})
        # Host index -> zone number. A host without a zone gets a negative number of its own.
        self._zones = [
            names.index(host.zone) if host.zone else -1 - i for i, host in enumerate(spec.data_hosts)
        ]
        self._max_load = ceil(len(assignments) / self._hosts) + 1
        # The number of primaries that can be lost while the rest are still a majority.
        self._max_primaries = (spec.shards - 1) // 2 if spec.mode == "cluster" else spec.shards
        # With fewer than three zones, preference 5 cannot be met, so there is no limit.
        self._max_zone_primaries = self._max_primaries if len(set(self._zones)) > 2 else spec.shards
        self._max_zone_copies = ceil((1 + spec.replicas) / len(set(self._zones)))
        self._load = [0] * self._hosts
        self._primaries = [0] * self._hosts
        self._zone_primaries: Counter[int] = Counter()
        self._copies: dict[int, Counter[int]] = defaultdict(Counter)
        self._zone_copies: dict[int, Counter[int]] = defaultdict(Counter)

    def arrange(self) -> None:
        """Sets ``host`` in the assignment of each new server."""
        primary_host: dict[int, int] = {}
        # (host of a primary, host of its replica) -> the number of such pairs, for preference 9
        host_pairs: Counter[tuple[int, int]] = Counter()
        for server in self.assignments:
            if not server.name:
                start = primary_host.get(server.shard, 0)
                server.host = min(
                    range(self._hosts),
                    key=lambda h: (self._cost(server, h), host_pairs[start, h], (h - start) % self._hosts),
                )
            self._update_counters(server, 1)
            if server.primary:
                primary_host.setdefault(server.shard, server.host)
            else:
                host_pairs[primary_host.get(server.shard, -1), server.host] += 1
        self._improve()

    def _cost(self, server: Assignment, host: int) -> Cost:
        """Returns the cost of adding the server to this host. The server must not be in the counters."""
        zone, primary = self._zones[host], server.primary
        return (
            self._copies[server.shard][host],
            int(primary and self._primaries[host] >= self._max_primaries),
            int(self._load[host] >= self._max_load),
            self._zone_copies[server.shard][zone],
            int(primary and self._zone_primaries[zone] >= self._max_zone_primaries),
            self._load[host],
            self._sentinels[host],
            self._primaries[host] if primary else 0,
            self._zone_primaries[zone] if primary else 0,
        )

    def _update_counters(self, server: Assignment, delta: int) -> None:
        """Adds the server to the counters if ``delta`` is 1, or removes it if ``delta`` is -1."""
        host, zone = server.host, self._zones[server.host]
        self._load[host] += delta
        self._copies[server.shard][host] += delta
        self._zone_copies[server.shard][zone] += delta
        if server.primary:
            self._primaries[host] += delta
            self._zone_primaries[zone] += delta

    def _improve(self) -> None:
        """Moves and swaps badly placed servers until the cost stops falling."""
        attempts_left = _MAX_ATTEMPTS
        movable = [server for server in self.assignments if not server.name]
        improved = True
        while improved and attempts_left > 0:
            improved = False
            for server in movable:
                if attempts_left > 0 and self._badly_placed(server):
                    attempts_left -= self._hosts + len(movable)
                    improved |= self._move(server) or self._swap(server, movable)

    def _badly_placed(self, server: Assignment) -> bool:
        self._update_counters(server, -1)
        copies_on_host, host_risks_majority, overloaded, copies_in_zone, zone_risks_majority, load, *_ = (
            self._cost(server, server.host)
        )
        self._update_counters(server, 1)
        crowded = load > min(self._load)
        return bool(
            copies_on_host
            or host_risks_majority
            or overloaded
            or copies_in_zone >= self._max_zone_copies
            or zone_risks_majority
            or crowded
        )

    def _move(self, server: Assignment) -> bool:
        """Moves the server to the host with the lowest cost. Returns whether it moved."""
        before = server.host
        self._update_counters(server, -1)
        current_cost = self._cost(server, before)[:_MAIN_PREFERENCES]
        cost, best = min((self._cost(server, host)[:_MAIN_PREFERENCES], host) for host in range(self._hosts))
        if cost < current_cost:
            server.host = best
        self._update_counters(server, 1)
        return server.host != before

    def _swap(self, server: Assignment, others: list[Assignment]) -> bool:
        """Swaps hosts with one of ``others``, choosing the swap that lowers the cost most. Returns whether it swapped."""
        best_change: Cost = (0,) * _MAIN_PREFERENCES
        partner: Assignment | None = None
        here = server.host
        self._update_counters(server, -1)
        for other in others:
            if (there := other.host) != here:
                self._update_counters(other, -1)
                before, after = (
                    self._pair_cost(server, here, other, there),
                    self._pair_cost(server, there, other, here),
                )
                self._update_counters(other, 1)
                change = tuple(b - a for a, b in zip(before, after, strict=True))
                if change < best_change:
                    best_change, partner = change, other
        if partner:
            self._update_counters(partner, -1)
            server.host, partner.host = partner.host, here
            self._update_counters(partner, 1)
        self._update_counters(server, 1)
        return partner is not None

    def _pair_cost(self, server: Assignment, host: int, other: Assignment, other_host: int) -> Cost:
        """Returns the combined cost of two servers on these hosts. Neither may be in the counters yet."""
        before, server.host = server.host, host
        cost = self._cost(server, host)
        self._update_counters(server, 1)
        both = tuple(a + b for a, b in zip(cost, self._cost(other, other_host), strict=True))
        self._update_counters(server, -1)
        server.host = before
        return both[:_MAIN_PREFERENCES]
