"""What a host needs for its servers, in memory and on disk. docs/size.md explains the numbers.

``maxmemory: auto``, ``plan``, ``size``, ``check``, backups and restores all count with these functions.
"""

from __future__ import annotations

from collections.abc import Sequence

from redkeep.model.memory.otherdeployments import Neighbour
from redkeep.model.memory.otherprograms import KERNEL_BYTES, Programs
from redkeep.model.values import Value

_MIB = 1 << 20
#: The system's services, and a Sentinel.
SERVICES_BYTES = 170 * _MIB
#: The part of that which shows as the memory of programs.
SYSTEM_PROGRAMS_BYTES = SERVICES_BYTES - KERNEL_BYTES
#: Other programs get room to grow by this fraction.
MARGIN = 0.2
#: With less than this for each server, ``auto`` refuses a host that other programs have filled.
MIN_AUTO_BYTES = 64 * _MIB
#: rclone, the engine's checker, and the job of a restore.
TOOLS_BYTES = 130 * _MIB
#: The server software, logs, and small data.
MIN_DISK_BYTES = 256 * _MIB
#: Allocator overhead, as a fraction of the data.
FRAGMENTATION = 0.1
#: The fraction of a server's pages that the kernel copies while a fork saves them. Each access to a key changes its page.
#: So a busy server with small keys copies all, and no limit should assume less than a quiet one copies.
BUSY, QUIET = 1.0, 0.25
#: The memory of a temporary server, in percent of what the keys used where they came from.
LOAD_PERCENT = 125
#: ``auto`` is a multiple of this, so that the few kilobytes by which kernels differ rarely change it.
_AUTO_STEP_BYTES = 16 * _MIB


class Needs(Value):
    #: bytes of MemTotal
    memory: int
    disk: int


def copies_on_disk(persistence: str) -> int:
    """A server writes a new snapshot or append-only file while the old ones exist."""
    return 3 if "aof" in persistence else 2 if "rdb" in persistence else 0


def host_needs(data: int, *, persistence: str = "rdb+aof") -> Needs:
    """``data`` is the sum of maxmemory of a host's servers."""
    memory = SERVICES_BYTES + TOOLS_BYTES + data * (1 + FRAGMENTATION + QUIET)
    return Needs(int(memory), MIN_DISK_BYTES + copies_on_disk(persistence) * data)


def room_for_data(memory: int, copied: float = QUIET) -> int:
    """The inverse of ``host_needs``: the largest sum of maxmemory for a host with this MemTotal."""
    return int(max(0, memory - host_needs(0).memory) / (1 + FRAGMENTATION + max(copied, QUIET)))


def auto_limit(memory: int, servers: int, neighbours: Sequence[Neighbour] = ()) -> int:
    """The maxmemory with which all servers of a host can save and be backed up at once, under any load.

    Other deployments keep their fixed limits. Those with ``auto`` share the rest, whichever was applied first.
    """
    room = room_for_data(memory, BUSY) - sum(sum(other.limits) for other in neighbours if not other.is_auto)
    servers += sum(len(other.limits) for other in neighbours if other.is_auto)
    return max(1, room // servers // _AUTO_STEP_BYTES) * _AUTO_STEP_BYTES


def held_by_others(others: int) -> int:
    """``others`` is ``Programs.others``. Returns what ``host_needs`` does not count."""
    return max(0, others - SYSTEM_PROGRAMS_BYTES)


def reserve_for(others: int) -> int:
    """What ``auto`` leaves to other programs."""
    return -(-held_by_others(int(others * (1 + MARGIN))) // _AUTO_STEP_BYTES) * _AUTO_STEP_BYTES


def room_for_saves(memory: int, programs: Programs) -> int:
    """What is free while no save and no backup runs. ``judge_host_memory`` in alerts/limits.sh has the same."""
    room = max(0, memory - KERNEL_BYTES - programs.others - programs.servers)
    # No process shows what a tmpfs or a busy kernel holds.
    return min(room, programs.available + programs.passing) if programs.available else room


def save_needs(server: int) -> int:
    return TOOLS_BYTES + int(server * QUIET)


def has_room_to_grow(memory: int, programs: Programs) -> bool:
    """Whether the servers of a host can hold a tenth more."""
    growth = programs.servers // 10
    return not growth or room_for_saves(memory, programs) >= growth + save_needs(programs.servers + growth)


def shell_sizes() -> dict[str, int]:
    return {
        "KERNEL_KB": KERNEL_BYTES >> 10,
        "SYSTEM_PROGRAMS_KB": SYSTEM_PROGRAMS_BYTES >> 10,
        "TOOLS_KB": TOOLS_BYTES >> 10,
        "COPIED_PERCENT": int(QUIET * 100),
    }


def load_needs(data: int) -> int:
    """The available memory that a temporary server needs. ``has_memory_for`` in backup/reserve.sh is the same rule."""
    return data * LOAD_PERCENT // 100 + TOOLS_BYTES
