"""An application leaks connections until a server refuses all new clients, including Redkeep."""

from __future__ import annotations

import os
import selectors
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from tests.live.servers import available
from tests.live.site import Site, TlsSite

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root to close connections"),
]

LIMIT = 40


@contextmanager
def leaked(port: int, host: str = "127.0.0.1") -> Iterator[list[socket.socket]]:
    """Opens as many connections as the server accepts."""
    with ExitStack() as stack:
        connections: list[socket.socket] = []
        while True:
            connection = stack.enter_context(socket.create_connection((host, port)))
            connection.settimeout(0.05)
            with suppress(TimeoutError):
                connection.recv(100)
                break
            connections.append(connection)
        # Refusals from a busy server arrive late. It answers in order, so all earlier refusals have arrived by now.
        with selectors.DefaultSelector() as selector:
            for connection in connections:
                selector.register(connection, selectors.EVENT_READ)
            refused = {key.fileobj for key, _ in selector.select(0)}
        yield [connection for connection in connections if connection not in refused]


def server_states(site: Site) -> list[Any]:
    """Returns each server's process, role, and connections from replicas and Sentinels."""
    sentinel_connections = [
        {c["id"] for c in site.admin(port).client_list() if c["name"].startswith("sentinel-")}
        for port in site.servers
    ]
    return [*site.links(), *sentinel_connections]


@pytest.mark.parametrize(("mode", "tls"), [("sentinel", True), ("cluster", False)])
@pytest.mark.report("https://github.com/redis/node-redis/issues/1278")
def test_apply_closes_leaked_connections_but_not_those_of_replicas_or_sentinels(
    tmp_path: Path, mode: str, tls: bool
) -> None:
    binary = next(b for b in available() if b.engine.tls or not tls)
    site_class = TlsSite if tls else Site
    site = site_class(tmp_path, mode, 6 if mode == "cluster" else 2, engine=binary)
    site.write(
        f"tls: {str(tls).lower()}\naccept_risk: true\nreplicas: 1\nsettings: {{maxclients: {LIMIT}}}\n"
    )
    site.apply()
    try:
        before = server_states(site)
        (primary, *_) = (p for p in site.servers if site.admin(p).info("replication")["role"] == "master")
        with leaked(primary) as connections:
            status = site.run("status", "--json").json
            assert f"local:{primary} accepts no new client: 127.0.0.1 holds" in status["problems"][0]
            findings = site.run("check", "--json").json["findings"]
            (finding,) = [f for f in findings if f["rule"] == "maxclients-reached"]
            assert "127.0.0.1 holds" in finding["evidence"]

            (step,) = site.apply()
            assert step["id"].startswith(f"close-connections:local:{primary}")
            assert server_states(site) == before
            for connection in connections:
                connection.settimeout(60)
                with pytest.raises(ConnectionResetError):
                    connection.recv(1)
        client = site.application() if isinstance(site, TlsSite) else site.client()
        assert client.set("k", "v")
        assert site.apply() == []
    finally:
        site.destroy()
