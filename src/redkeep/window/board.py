"""How hosts exchange notices without SSH, a key or a port of their own: as the names of their connections.

Each host sets its name on every node once a second, and reads CLIENT LIST on one of its own nodes. The node's count of
idle seconds gives a notice's age, so no clocks are compared. Nothing stays in a server. An application can list these
connections, but it can neither forge a notice nor end a vote, which is on the voter's disk.
"""

from __future__ import annotations

import asyncio
import base64
import hmac
import json
import time
import zlib
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing, suppress

from redkeep.errors import WireError
from redkeep.model.state.formats import MALFORMED
from redkeep.planning.hostfiles.acl import GATE
from redkeep.planning.window.turns import Notice
from redkeep.window.nodes import Nodes
from redkeep.window.settings import WindowSettings
from redkeep.wire import replies

#: Seconds between two notices, and the age up to which a notice counts. A thin link or a slow disk delays one.
BEAT_S, _FRESH_S = 1.0, 12.0
#: With thousands of clients, CLIENT LIST takes the server milliseconds. It may take this share of the time.
_READING_SHARE = 0.05
_PREFIX = "redkeep:window:"


def encoded(key: bytes, host: str, notice: Notice) -> str:
    body = zlib.compress(json.dumps([host, notice], default=vars).encode())
    return _PREFIX + base64.urlsafe_b64encode(hmac.digest(key, body, "sha256") + body).decode().rstrip("=")


def heard_in(key: bytes, client_list: str) -> dict[str, tuple[int, Notice]]:
    """Returns host -> the age of its notice, and the notice. A dead connection can stay listed beside its successor."""
    found: list[tuple[int, int, str, Notice]] = []
    for fields in (replies.client_fields(line) for line in client_list.splitlines() if _PREFIX in line):
        with suppress(*MALFORMED):
            signed = base64.urlsafe_b64decode(fields["name"].removeprefix(_PREFIX) + "==")
            is_signed = hmac.compare_digest(signed[:32], hmac.digest(key, signed[32:], "sha256"))
            if is_signed and fields["user"] == GATE:
                host, document = json.loads(zlib.decompress(signed[32:]))
                found.append((int(fields["id"]), int(fields["idle"]), host, Notice.of(document)))
    return {host: (age, notice) for _, age, host, notice in sorted(found, key=lambda each: each[0])}


class Board:
    def __init__(self, settings: WindowSettings, own: Callable[[], Notice]) -> None:
        self._settings, self._own = settings, own
        self._key = f"{settings.stamp} {settings.password}".encode()
        self._began = time.monotonic()
        #: host -> when it has last spoken, and what it said
        self._heard: dict[str, tuple[float, Notice]] = {}

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        with closing(Nodes(self._settings)) as writing, closing(Nodes(self._settings)) as reading:
            work = [
                self._read(reading),
                *(self._write(writing, n.name) for n in self._settings.members.nodes),
            ]
            tasks = [asyncio.create_task(each) for each in work]
            try:
                yield
            finally:
                for task in tasks:
                    task.cancel()
                await asyncio.gather(*tasks, return_exceptions=True)

    @property
    def notices(self) -> dict[str, Notice]:
        """The fresh ones, with this host's own."""
        fresh = {host: notice for host, (_, notice) in self._heard.items() if self.silence(host) < _FRESH_S}
        return fresh | {self._settings.host: self._own()}

    def silence(self, host: str) -> float:
        """Seconds since that host has spoken, or since this run began."""
        return time.monotonic() - (self._heard[host][0] if host in self._heard else self._began)

    async def _write(self, nodes: Nodes, name: str) -> None:
        while True:
            with suppress(WireError, OSError):
                await nodes.use(
                    name,
                    lambda c: c.call(
                        "CLIENT", "SETNAME", encoded(self._key, self._settings.host, self._own())
                    ),
                )
            await asyncio.sleep(BEAT_S)

    async def _read(self, nodes: Nodes) -> None:
        own = self._settings.own
        while True:
            began = time.monotonic()
            for name in sorted(own, key=lambda name: not own[name].sentinel):
                with suppress(WireError, OSError):
                    asked = time.monotonic()
                    listing = replies.text(await nodes.use(name, lambda c: c.call("CLIENT", "LIST")))
                    for host, (age, notice) in heard_in(self._key, listing).items():
                        if age < _FRESH_S:
                            self._heard[host] = asked - age, notice
                    break
            await asyncio.sleep(min(max(BEAT_S / 2, (time.monotonic() - began) / _READING_SHARE), 4 * BEAT_S))
