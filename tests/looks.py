"""Does at once what the hosts' timers do within a minute. A test waits for a timer only if that timer is its subject."""

from __future__ import annotations

import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Literal


def look_here(base: Path, *arguments: str | Path) -> None:
    """Runs ``keep`` of the local deployment in the folder ``base``: for all servers, or for a server's folder."""
    subprocess.run([base / "bin/keep", *arguments], check=True, timeout=120)


def look_in_lab(lab, hosts: Iterable[str], name: str, timer: Literal["keep", "backup-writes"]) -> None:
    """Starts the timer's service twice, because the first start can join a run that had begun earlier."""
    for host in [*filter(lab.is_on, hosts)] * 2:
        lab.exec(host, f"systemctl start redkeep-{name}-{timer}.service", check=False, timeout=600)
