"""Who holds a host's memory, as ``hostscripts/lib/programs.sh`` prints it."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from redkeep.messages.lists import listed
from redkeep.model.typed.sizes import human
from redkeep.model.values import Value

#: What the kernel of a small host takes from MemTotal.
KERNEL_BYTES = 106 << 20
_ENGINES = ("redis-server", "valkey-server")


class Programs(Value):
    """Sizes are in bytes. All are 0 on a host without systemd, where Redkeep cannot tell its own processes."""

    available: int = 0
    #: all servers and Sentinels of Redkeep's deployments, and the largest one
    servers: int = 0
    largest_server: int = 0
    #: all programs that are not Redkeep's, the system's services included
    others: int = 0
    #: the largest of those, with their names
    largest: tuple[tuple[str, int], ...] = ()
    #: at most this is held by saves, backups and jobs
    passing: int = 0

    @property
    def names(self) -> str:
        """Leaves out what is small beside the first."""
        return listed(
            f"{name} {human(size)}" for name, size in self.largest if size * 5 >= self.largest[0][1]
        )

    def with_old_servers(self) -> Programs:
        """For a takeover, which replaces the host's servers: they are no other programs."""
        old = sum(size for name, size in self.largest if name in _ENGINES)
        largest = tuple(each for each in self.largest if each[0] not in _ENGINES)
        return replace(self, others=max(0, self.others - old) if largest else 0, largest=largest)


def parse_programs(lines: Iterable[str]) -> Programs:
    rows = [words for line in lines if (words := line.split())]
    sizes = {row[0]: [int(word) << 10 for word in row[1:]] for row in rows if row[0] != "program"}
    if "others" not in sizes:
        return Programs()
    largest = tuple((row[1], int(row[2]) << 10) for row in rows if row[0] == "program")
    return Programs(
        sizes["available"][0],
        sizes["servers"][0],
        sizes["servers"][1],
        sizes["others"][0],
        largest,
        sizes["passing"][0],
    )
