"""Fake servers that send the replies that a test defines, and record the requests."""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

#: Maps a request to its reply, or to ``None`` for no reply.
Answer = Callable[[bytes], bytes | None]


@dataclass
class FakeServer:
    host: str
    port: int
    received: list[bytes] = field(default_factory=list)

    @property
    def received_bytes(self) -> bytes:
        return b"".join(self.received)


@contextmanager
def fake_server(answer: Answer, *, host: str = "127.0.0.1") -> Iterator[FakeServer]:
    """Runs a fake server, with a thread for each connection, until the block ends."""
    stop = threading.Event()
    with socket.create_server((host, 0)) as listener:
        listener.settimeout(0.1)
        server = FakeServer(host, listener.getsockname()[1])

        def handle(connection: socket.socket) -> None:
            with connection, contextlib.suppress(OSError):
                connection.settimeout(0.1)
                while not stop.is_set():
                    try:
                        data = connection.recv(1 << 16)
                    except TimeoutError:
                        continue
                    if not data:
                        return
                    server.received.append(data)
                    if (reply := answer(data)) is not None:
                        connection.sendall(reply)

        def serve() -> None:
            while not stop.is_set():
                with contextlib.suppress(TimeoutError):
                    thread = threading.Thread(target=handle, args=(listener.accept()[0],))
                    threads.append(thread)
                    thread.start()

        threads = [threading.Thread(target=serve)]
        threads[0].start()
        try:
            yield server
        finally:
            stop.set()
            for thread in list(threads):
                thread.join(5)


def count_commands(data: bytes) -> int:
    """Returns the number of commands in a request. Our client sends one array per command."""
    return sum(1 for line in data.split(b"\r\n") if line.startswith(b"*"))


def fixed_reply(reply: bytes) -> Answer:
    return lambda data: reply * count_commands(data)
