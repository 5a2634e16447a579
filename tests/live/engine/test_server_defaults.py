"""``model/engine/serverdefaults.json`` has what the servers report. As a program, this file writes the table."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from collections import defaultdict
from pathlib import Path

import pytest
from redis import Redis

from redkeep.model.engine import serverdefaults
from redkeep.model.engine.serverdefaults import defaults_of, series_of, with_usual_names
from redkeep.model.engine.versions import Engine
from tests.live.servers import downloaded, until

pytestmark = pytest.mark.live

TABLE = Path(serverdefaults.__file__).with_suffix(".json")
#: The values that depend on how the server is started here.
KNOWN = {"port": "6379", "unixsocket": "", "dir": "", "maxclients": "10000"}


def measure(program: str) -> tuple[Engine, dict[str, str]]:
    with tempfile.TemporaryDirectory() as folder:
        socket = Path(folder, "socket")
        argv = [program, "--port", "0", "--unixsocket", str(socket)]
        with subprocess.Popen(argv, cwd=folder, stdout=subprocess.DEVNULL) as server:
            try:
                until(socket.exists, seconds=60)
                with Redis(unix_socket_path=str(socket), decode_responses=True, protocol=2) as client:
                    info = {key: str(value) for key, value in client.info().items()}
                    return Engine.from_info(info), with_usual_names(client.config_get("*")) | KNOWN
            finally:
                server.kill()


def test_the_table_has_the_defaults_of_the_bundled_server() -> None:
    engine, settings = measure(downloaded("valkey"))
    assert defaults_of(engine) == settings


def write_table(programs: list[str]) -> None:
    by_series: dict[str, dict[str, str]] = defaultdict(dict)
    for name, values in json.loads(TABLE.read_text()).items():
        for value, names in values.items():
            for series in names.split():
                by_series[series][name] = value
    by_series |= {series_of(engine): settings for engine, settings in map(measure, programs)}
    table: dict[str, dict[str, str]] = defaultdict(dict)
    for series, settings in sorted(by_series.items()):
        for name, value in settings.items():
            table[name][value] = f"{table[name].get(value, '')} {series}".strip()
    lines = (f"{json.dumps(name)}: {json.dumps(values)}" for name, values in sorted(table.items()))
    TABLE.write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    write_table(sys.argv[1:])
