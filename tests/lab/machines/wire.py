"""Adds latency and packet loss in a network namespace. Usage: python wire.py NEAR FAR ONE_WAY_MS LOSS_PERCENT

Creates two TAP devices and forwards frames between them after the delay, like netem, which not every kernel has.
Prints "up" when the devices exist.
"""

from __future__ import annotations

import fcntl
import os
import random
import select
import struct
import sys
import time
from collections import deque

_TUNSETIFF, _IFF_TAP, _IFF_NO_PI = 0x400454CA, 0x0002, 0x1000
_MAX_FRAMES_PER_READ = 64


def main() -> None:
    near, far = _open_tap(sys.argv[1]), _open_tap(sys.argv[2])
    delay, loss = float(sys.argv[3]) / 1e3, float(sys.argv[4]) / 100
    peer = {near: far, far: near}
    in_flight: deque[tuple[float, int, bytes]] = deque()
    poll = select.epoll()
    for tap in peer:
        poll.register(tap, select.EPOLLIN)
    print("up", flush=True)
    while True:
        pause = max(0.0, in_flight[0][0] - time.monotonic()) if in_flight else None
        for tap, _ in poll.poll(pause):
            arrival = time.monotonic() + delay
            in_flight.extend((arrival, peer[tap], f) for f in _read_frames(tap) if random.random() >= loss)
        now = time.monotonic()
        while in_flight and in_flight[0][0] <= now:
            _, tap, frame = in_flight.popleft()
            _send(tap, frame)


def _open_tap(name: str) -> int:
    tap = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(tap, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TAP | _IFF_NO_PI))
    return tap


def _read_frames(tap: int) -> list[bytes]:
    frames: list[bytes] = []
    try:
        while len(frames) < _MAX_FRAMES_PER_READ:
            frames.append(os.read(tap, 65536))
    except OSError:  # nothing more for now, or the device is not up yet
        pass
    return frames


def _send(tap: int, frame: bytes) -> None:
    try:
        os.write(tap, frame)
    except OSError:  # the device is full or down: drop the frame, as a real link would
        pass


if __name__ == "__main__":
    main()
