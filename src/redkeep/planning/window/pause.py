"""How long writes are expected to pause, if the window stops a server that has no failover."""

from __future__ import annotations

import math
from typing import Any

from redkeep.messages import joined, tr
from redkeep.model.typed.sizes import duration
from redkeep.model.values import Value
from redkeep.model.window.lastround import LastRound
from redkeep.planning.derive import State
from redkeep.planning.hostfiles.window import allows_outage, no_failover_reason, reboot_outage_reason

#: Seconds for the hooks of a stop and a start, and the bytes of memory that a server saves, or loads, in a second.
#: ``bench/outage.py`` shows how well they fit.
_HOOKS_S, _SAVE_RATE, _LOAD_RATE = 1.0, 100 << 20, 100 << 20
#: Seconds after its start in which a primary of a Cluster refuses writes (CLUSTER_WRITABLE_DELAY in cluster.c).
_CLUSTER_S = 2.0
#: A guess at the seconds in which a cloud's host shuts down and boots.
_BOOT_S = 60.0


def restart_seconds(memory: int, last: LastRound, *, saves: int, is_cluster: bool = False) -> float:
    """``saves`` is the number of times that all data is written meanwhile. A recorded pause follows the data's size."""

    def computed(size: int) -> float:
        return _HOOKS_S + _CLUSTER_S * is_cluster + saves * size / _SAVE_RATE + size / _LOAD_RATE

    return computed(memory) * (last.pause_s / computed(last.pause_bytes) if last.pause_s else 1)


class ExpectedPause(Value):
    #: of a restart, and of a reboot; 0 if the window makes none without a switchover
    restart_s: int
    reboot_s: int
    #: whether each follows from a pause that the hosts have measured
    restart_measured: bool = False
    reboot_measured: bool = False

    @classmethod
    def of(cls, state: State, last: LastRound) -> ExpectedPause | None:
        desired, spec = state.desired, state.desired.spec
        if not (spec.updates and allows_outage(spec)):
            return None
        restarts = bool(no_failover_reason(spec, desired.nodes[0].engine))
        reboots = spec.updates.reboot and (
            restarts or any(reboot_outage_reason(state.placement.nodes, host) for host in desired.hosts)
        )
        if not (restarts or reboots):
            return None
        memory = max((view.memory for view in state.observed.views.values()), default=0)
        saves = int(spec.rdb and (not spec.aof or spec.replicas > 0))  # see hostscripts/resume/keep.sh
        if spec.aof and spec.mode == "standalone" and spec.replicas:
            saves = 2  # it also writes a new append-only file before it listens
        seconds = restart_seconds(memory, last, saves=saves, is_cluster=spec.mode == "cluster")
        return cls(
            math.ceil(seconds) * restarts,
            math.ceil(last.reboot_pause_s or seconds + _BOOT_S) * reboots,
            restarts and bool(last.pause_s),
            reboots and bool(last.reboot_pause_s),
        )

    @property
    def text(self) -> str:
        restart, reboot = duration(self.restart_s), duration(self.reboot_s)
        parts = [tr("a restart pauses writes for about {time}", time=restart)] * bool(self.restart_s)
        if self.reboot_measured:
            parts.append(tr("a reboot pauses writes for about {time}", time=reboot))
        elif self.reboot_s:
            parts.append(
                tr("a reboot pauses writes for about {time}, if the host boots in a minute", time=reboot)
            )
        return joined("; ", parts)

    def as_json(self) -> dict[str, Any]:
        return {
            "restart_seconds": self.restart_s or None,
            "reboot_seconds": self.reboot_s or None,
            **self.as_dict("restart_measured", "reboot_measured"),
        }
