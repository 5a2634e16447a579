"""The trust policy for SSH host keys, independent of the SSH library.

A key is trusted if it is in a ``known_hosts`` file, if the deployment file has its fingerprint, or if the operator
accepted it on first use. Accepted keys are stored in the local state. A changed key is always refused, without a
prompt.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from redkeep.errors import RefusedError

#: Asks the operator about unknown keys. Takes host name -> fingerprint, and returns true to trust all these keys.
Accept = Callable[[Mapping[str, str]], Awaitable[bool]]
#: Seconds to wait for the keys of other hosts, so that one prompt covers all of them.
_BATCH_SECONDS = 0.5


async def refuse(keys: Mapping[str, str]) -> bool:
    """Refuses all unknown keys. This is the ``Accept`` function for non-interactive use."""
    return False


def ssh_options(known_hosts: Path) -> tuple[str, ...]:
    """Returns options that make ``ssh`` trust the keys in this file, in addition to the user's own file."""
    if not known_hosts.exists():
        return ()
    shortest_path = min(os.path.relpath(known_hosts), str(known_hosts), key=len)
    return "-o", f"GlobalKnownHostsFile={shortest_path}"


@dataclass
class HostKeys:
    """The two ``known_hosts`` files that decide which host keys are trusted.

    ``own`` is Redkeep's file, which stores accepted keys. ``user`` is the user's file, which Redkeep only reads.
    """

    own: Path
    accept: Accept = refuse
    user: Path = field(default_factory=lambda: Path("~/.ssh/known_hosts").expanduser())
    _prompt_lock: asyncio.Lock = field(default_factory=asyncio.Lock, repr=False)
    #: known_hosts line -> (host, fingerprint), for keys that wait for the prompt
    _unknown: dict[str, tuple[str, str]] = field(default_factory=dict, repr=False)
    _rejected: set[str] = field(default_factory=set, repr=False)

    def lines(self) -> list[str]:
        """The lines of both files, in the format of ``known_hosts``; a missing file counts as empty."""
        entries: list[str] = []
        for path in (self.user, self.own):
            with suppress(FileNotFoundError):
                entries += path.read_text(errors="replace").splitlines()
        return entries

    async def first_use(self, host: str, label: str, key: str, fingerprint: str) -> bool:
        """Asks the operator whether to trust an unknown key, and returns the answer. Stores an accepted key.

        One prompt covers the keys of all hosts that are connecting at the same time. ``label`` is the host in
        ``known_hosts`` format (``[name]:port`` unless the port is 22). ``key`` is the public key in OpenSSH format.
        """
        line = f"{label} {' '.join(key.split()[:2])}"
        if line in self.lines():
            return True
        self._unknown[line] = host, fingerprint
        async with self._prompt_lock:
            if line in self._unknown:  # otherwise the prompt for another host has already covered this key
                await asyncio.sleep(_BATCH_SECONDS)
                batch = dict(self._unknown)
                try:
                    accepted = await self.accept(dict(batch.values()))
                except RefusedError:
                    del self._unknown[line]
                    await self.accept({host: fingerprint})  # ask again, to get an error about this host alone
                    raise
                for entry in batch:
                    del self._unknown[entry]
                    if accepted:
                        self.own.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                        self.own.touch(mode=0o600)
                        with self.own.open("a") as stream:
                            stream.write(entry + "\n")
                    else:
                        self._rejected.add(entry)
        return line not in self._rejected
