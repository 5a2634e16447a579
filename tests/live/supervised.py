"""A simple supervisor like runit, which restarts its server whenever the server exits."""

from __future__ import annotations

import shlex
from dataclasses import replace
from pathlib import Path

from tests.live.servers import Binary

_SCRIPT = """\
#!/bin/sh
# The server exits with this script, even if the script is killed.
trap 'kill "$child" 2>/dev/null; wait; exit' TERM
while :; do
    {start} "$@" &
    child=$!
    wait "$child"
    sleep 0.1
done
"""


def supervised(binary: Binary, folder: Path) -> Binary:
    """Returns a binary that runs the server under a script named ``runsv``."""
    return _script_as_binary(
        binary, folder / "runsv", _SCRIPT.format(start=f"setpriv --pdeathsig KILL {shlex.quote(binary.path)}")
    )


def with_file_limit(binary: Binary, folder: Path, files: int) -> Binary:
    """Returns a binary that runs the server with a hard limit of ``files`` open files."""
    start = f"#!/bin/sh\nulimit -n {files}\n"
    drop = "--bounding-set -sys_resource --inh-caps -sys_resource"
    return _script_as_binary(
        binary, folder / "limited", f'{start}exec setpriv {drop} {shlex.quote(binary.path)} "$@"\n'
    )


def _script_as_binary(binary: Binary, script: Path, text: str) -> Binary:
    script.parent.mkdir(parents=True, exist_ok=True)
    script.write_text(text)
    script.chmod(0o755)
    return replace(binary, path=str(script))
