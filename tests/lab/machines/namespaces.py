"""Runs a command or a thread in a lab's namespaces, which the keeper process holds (see keeper.py)."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Thread

#: Run in a namespace, it gives those that are made from there the TCP hash table of a small server (Linux 6.1 and later).
#: Otherwise they share this machine's large table, which each reader of /proc/net/tcp scans whole.
SMALL_TCP_TABLES = "sysctl -eqw net.ipv4.tcp_child_ehash_entries=8192"

_CLONE_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)


def network_path(keeper_pid: int, name: str) -> Path:
    """Returns the path under which processes outside the lab find one of its network namespaces."""
    return Path(f"/proc/{keeper_pid}/root/run/netns/{name}")


def within_lab(keeper_pid: int, *argv: str) -> list[str]:
    """A command line that runs in the mounts and the process namespace of the lab."""
    return ["nsenter", "--target", str(keeper_pid), "--mount", "--pid", "--", *argv]


def within_network(keeper_pid: int, name: str, *argv: str) -> list[str]:
    """A command line that uses this machine's files and processes, but the lab's network namespace ``name``."""
    return ["nsenter", f"--net={network_path(keeper_pid, name)}", "--", *argv]


@contextmanager
def network(path: Path) -> Iterator[None]:
    """Moves the calling thread into a network namespace. Sockets created there stay in it."""
    original = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    try:
        target = os.open(path, os.O_RDONLY)
        try:
            _set_network(target)
        finally:
            os.close(target)
        try:
            yield
        finally:
            _set_network(original)
    finally:
        os.close(original)


def call_in_network[T](path: Path, function: Callable[[], T]) -> T:
    """Calls the function on a new thread in a network namespace, and passes on its result or exception."""
    results: list[T] = []
    failures: list[BaseException] = []

    def body() -> None:
        try:
            with network(path):
                results.append(function())
        except BaseException as failure:
            failures.append(failure)

    thread = Thread(target=body, name=f"in {path.name}")
    thread.start()
    thread.join()
    if failures:
        raise failures[0]
    return results[0]


def _set_network(descriptor: int) -> None:
    if _libc.setns(descriptor, _CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "setns")
