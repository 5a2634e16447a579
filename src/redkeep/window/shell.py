"""Runs commands on this host without what ``hostscripts/alerts/python.sh`` has set for Python and the messages."""

from __future__ import annotations

from pathlib import Path

from redkeep.hosts.local import LocalHost
from redkeep.hosts.result import Result
from redkeep.planning.hostfiles.layout import Layout

#: dnf and apt's hooks are written in Python too.
_FOR_PYTHON = "PYTHONPATH SSL_CERT_FILE REQUESTS_CA_BUNDLE"
#: A cloud's private mirror cannot be reached through a proxy outside it.
_FOR_PROXY = "http_proxy https_proxy no_proxy HTTP_PROXY HTTPS_PROXY NO_PROXY"


class OwnShell(LocalHost):
    def __init__(self, name: str, layout: Layout) -> None:
        super().__init__(name, sudo=False)
        # Without the key http_proxy, these variables are the system's own.
        self._foreign = f"{_FOR_PYTHON} {_FOR_PROXY if Path(layout.http_proxy).exists() else ''}"

    async def _execute(self, script: str, *, stdin: bytes | Path, timeout: float, root: bool) -> Result:
        return await super()._execute(
            f"unset {self._foreign}\n{script}", stdin=stdin, timeout=timeout, root=root
        )
