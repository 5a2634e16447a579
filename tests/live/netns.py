"""An isolated network namespace for one test, in which this machine has public addresses.

def test_x(binary, tmp_path):
    def body():
        with running(...): ...
    in_public_network(body)
"""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.lab.machines.namespaces import call_in_network

#: Addresses from a range reserved for documentation, on the namespace's loopback interface.
PUBLIC, ALSO_PUBLIC = "203.0.113.11", "203.0.113.12"

needs_network = pytest.mark.skipif(
    os.geteuid() != 0 or not all(map(shutil.which, ("unshare", "nsenter", "ip"))),
    reason="needs root, unshare, nsenter and ip",
)


def in_public_network[T](body: Callable[[], T], *addresses: str) -> T:
    """Calls ``body`` in a new network namespace, which child processes inherit. It has ``addresses``, if given."""
    sleeper = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
    try:
        _wait_for_namespace(sleeper.pid)
        for command in (
            ["link", "set", "lo", "up"],
            *(
                ["addr", "add", f"{address}/32", "dev", "lo"]
                for address in addresses or (PUBLIC, ALSO_PUBLIC)
            ),
        ):
            subprocess.run(
                ["nsenter", f"--net=/proc/{sleeper.pid}/ns/net", "ip", *command], check=True, timeout=60
            )
        return call_in_network(Path(f"/proc/{sleeper.pid}/ns/net"), body)
    finally:
        sleeper.kill()
        sleeper.wait()


#: Addresses of the two ends of the veth pair that ``neighbour`` creates: this machine's end, and the other's.
NEAR, FAR = "10.99.0.1", "10.99.0.2"


@contextmanager
def neighbour(*addresses: str) -> Iterator[Path]:
    """Yields the path of a network namespace that simulates another machine, reachable only at ``FAR``.

    ``addresses`` are added to its loopback interface. Call this inside ``in_public_network``, because it adds an
    interface to the caller's network.
    """
    sleeper = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
    path = Path(f"/proc/{sleeper.pid}/ns/net")
    try:
        _wait_for_namespace(sleeper.pid)
        _ip("link", "add", "near", "type", "veth", "peer", "name", "far", "netns", str(sleeper.pid))
        _ip("addr", "add", f"{NEAR}/24", "dev", "near")
        _ip("link", "set", "near", "up")
        _ip("addr", "add", f"{FAR}/24", "dev", "far", network=path)
        for device in ("lo", "far"):
            _ip("link", "set", device, "up", network=path)
        for address in addresses:
            _ip("addr", "add", f"{address}/32", "dev", "lo", network=path)
        yield path
    finally:
        sleeper.kill()
        sleeper.wait()


def _ip(*words: str, network: Path | None = None) -> None:
    nsenter = ["nsenter", f"--net={network}"] if network else []
    subprocess.run([*nsenter, "ip", *words], check=True, timeout=60)


def _wait_for_namespace(pid: int) -> None:
    """``unshare`` enters its new namespace shortly after it starts."""
    own_namespace = Path("/proc/thread-self/ns/net").stat().st_ino
    deadline = time.monotonic() + 60
    while Path(f"/proc/{pid}/ns/net").stat().st_ino == own_namespace:
        assert time.monotonic() < deadline, "unshare did not enter a new network namespace"
        time.sleep(0.01)
