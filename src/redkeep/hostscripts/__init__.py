"""All shell that runs on hosts. ``script`` joins a program's files, so that a host gets one file to replace atomically.

- ``gate/``, the start gate, runs before each start of a server, and delays it while that start could lose data.
- ``switchover.sh`` does a switchover before a primary stops.
- ``crashed.sh`` requests a failover after a crash.
- ``supervise.sh`` replaces systemd where there is none.
- ``backup/``, ``migrate/`` and ``drill/`` belong to the commands of these names.
- ``lib/`` has the functions that several programs use.
"""

from __future__ import annotations

import re
from functools import cache
from importlib.resources import files

_INCLUDE = re.compile(r"^#include ([\w/]+)\.sh\n", re.MULTILINE)


@cache
def script(name: str) -> str:
    """Returns ``NAME.sh`` or ``NAME/main.sh``, with each ``#include PATH`` line replaced by that file."""
    file = files(__name__).joinpath(f"{name}.sh")
    if not file.is_file():
        file = files(__name__).joinpath(name, "main.sh")
    return _INCLUDE.sub(lambda include: script(include[1]), file.read_text(encoding="utf-8"))
