"""An application host with the deployment's endpoint, and applications that run there."""

from __future__ import annotations

import itertools
import shlex
import threading
import time
from collections.abc import Callable, Collection
from typing import Any

from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.lab.site import Site
from tests.live.writer import Writer

HOST = "a20"

#: One session for each request, as PHP's handler stores it: with a new connection, and without retries.
_PHP = r"""<?php
set_error_handler(function ($level, $text) { throw new Exception($text); });
for ($n = 1; !file_exists("/tmp/stop-$argv[1]"); $n++) {
    try {
        session_id("$argv[1]-$n");
        session_start(["use_cookies" => 0, "cache_limiter" => ""]);
        $_SESSION["n"] = $n;
        session_write_close();
        $line = "ok $n " . microtime(true);
    } catch (Throwable $error) {
        try { session_abort(); } catch (Throwable $ignored) {}
        $line = "error " . strtr($error->getMessage(), "\n", " ");
    }
    file_put_contents("/tmp/log-$argv[1]", "$line\n", FILE_APPEND);
    usleep(20000);
}
"""


def write_file(site: Site, text: str, servers: Collection[str], proxies: Collection[str] = (HOST,)) -> None:
    entries = ", ".join(f"{{name: {name}, ssh: {site.lab[name].ssh}}}" for name in proxies)
    site.write(f"{text}\nendpoint: {{port: 6400, hosts: [{entries}]}}" if proxies else text, only=servers)


def one_address(password: str | None) -> Redis:
    """Call it in the application host's network."""
    return Redis(
        "127.0.0.1",
        6400,
        password=password,
        retry=Retry(NoBackoff(), 0),
        decode_responses=True,
        socket_timeout=60,
    )


class HostWriter(Writer):
    """A writer in the network of the application host."""

    def __init__(self, site: Site, connect: Callable[[], Any]) -> None:
        super().__init__(connect, interval=0.02)
        self._inside = lambda: site.lab.inside(HOST)

    def _write(self, tag: str) -> None:
        with self._inside():
            super()._write(tag)

    def lost(self) -> list[str]:
        with self._inside():
            return super().lost()


class Sessions:
    """PHP on the application host, with the methods of ``Writer``. The lab needs the layer ``php``."""

    def __init__(self, site: Site, password: str) -> None:
        self._lab, self._password, self._id = site.lab, password, f"s{time.time_ns()}"
        self._tmp = site.lab.root_of(HOST) / "srv"
        (self._tmp / "sessions.php").write_text(_PHP.replace("/tmp/", "/srv/"))
        path = f'session.save_path="tcp://127.0.0.1:6400?auth={password}"'
        command = shlex.join(
            ["php", "-d", "session.save_handler=redis", "-d", path, "/srv/sessions.php", self._id]
        )
        self._thread = threading.Thread(target=site.lab.exec, args=(HOST, command), kwargs={"timeout": 900})

    def __enter__(self) -> Sessions:
        self._thread.start()
        self.wait_for_writes(1)
        return self

    def __exit__(self, *_: object) -> None:
        (self._tmp / f"stop-{self._id}").touch()
        self._thread.join()

    def _lines(self, kind: str) -> list[str]:
        log = self._tmp / f"log-{self._id}"
        lines = log.read_text().split("\n")[:-1] if log.exists() else []
        return [line.removeprefix(f"{kind} ") for line in lines if line.startswith(kind)]

    @property
    def errors(self) -> list[str]:
        return self._lines("error")

    def count(self) -> int:
        return len(self._lines("ok"))

    def wait_for_writes(self, writes: int) -> None:
        wanted, deadline = self.count() + writes, time.monotonic() + 60
        while self.count() < wanted:
            assert time.monotonic() < deadline, self.errors[-3:]
            time.sleep(0.05)

    def longest_gap(self) -> float:
        times = [float(line.split()[1]) for line in self._lines("ok")]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def lost(self) -> list[str]:
        numbers = [line.split()[0] for line in self._lines("ok")]
        with self._lab.inside(HOST), one_address(self._password) as client:
            values = client.mget([f"PHPREDIS_SESSION:{self._id}-{n}" for n in numbers])
        return [n for n, value in zip(numbers, values, strict=True) if value != f"n|i:{n};"]
