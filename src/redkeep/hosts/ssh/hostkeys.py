"""The trust policy for SSH host keys, independent of the SSH library.

A key is trusted if it is in a ``known_hosts`` file, if the deployment file has its fingerprint, or if the operator
accepted it on first use. Accepted keys are stored for all folders of this user, and in the local state. A changed key
is always refused, without a prompt.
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


def _shared_file() -> Path:
    return Path(os.environ.get("XDG_STATE_HOME") or "~/.local/state").expanduser() / "redkeep/known_hosts"


def _lines(path: Path) -> list[str]:
    try:
        return path.read_text(errors="replace").splitlines()
    except FileNotFoundError, NotADirectoryError:
        return []


@dataclass
class HostKeys:
    """The ``known_hosts`` files that decide which host keys are trusted.

    Accepted keys are stored in ``own`` and in ``shared``. ``user`` is the user's file, which Redkeep only reads.
    ``shared`` counts only for hosts that the other two files do not have.
    """

    own: Path
    accept: Accept = refuse
    user: Path = field(default_factory=lambda: Path("~/.ssh/known_hosts").expanduser())
    shared: Path | None = None
    _prompt_lock: asyncio.Lock = field(default_factory=asyncio.Lock, repr=False)
    #: known_hosts line -> (host, fingerprint), for keys that wait for the prompt
    _unknown: dict[str, tuple[str, str]] = field(default_factory=dict, repr=False)
    _rejected: set[str] = field(default_factory=set, repr=False)

    @classmethod
    def of(cls, folder: Path | None, accept: Accept = refuse) -> HostKeys:
        """``folder`` is the folder of a deployment's local state, if the command has a deployment."""
        shared = _shared_file()
        return cls(folder / "known_hosts", accept, shared=shared) if folder else cls(shared, accept)

    @property
    def ssh_options(self) -> tuple[str, ...]:
        """Options that make ``ssh`` trust the accepted keys, in addition to the user's own file."""
        files = [file for file in (self.own, self.shared) if file and os.access(file, os.R_OK)]
        paths = (min(os.path.relpath(file), str(file), key=len) for file in files)
        value = " ".join(f'"{path}"' if " " in path else path for path in paths)
        return ("-o", f"GlobalKnownHostsFile={value}") if files else ()

    def lines(self) -> dict[Path, list[str]]:
        """The lines of each file, in the format of ``known_hosts``; a missing file counts as empty."""
        lines = {path: _lines(path) for path in (self.user, self.own)}
        if self.shared:
            with suppress(OSError):
                lines[self.shared] = _lines(self.shared)
        return lines

    async def first_use(self, host: str, label: str, key: str, fingerprint: str) -> bool:
        """Asks the operator whether to trust an unknown key, and returns the answer. Stores an accepted key.

        One prompt covers the keys of all hosts that are connecting at the same time. ``label`` is the host in
        ``known_hosts`` format (``[name]:port`` unless the port is 22). ``key`` is the public key in OpenSSH format.
        """
        line = f"{label} {' '.join(key.split()[:2])}"
        if any(line in lines for lines in self.lines().values()):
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
                        _append(self.own, entry)
                        if self.shared:
                            with suppress(OSError):  # the home folder might be read-only
                                _append(self.shared, entry)
                    else:
                        self._rejected.add(entry)
        return line not in self._rejected


def _append(file: Path, line: str) -> None:
    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    file.touch(mode=0o600)
    with file.open("a") as stream:
        stream.write(line + "\n")
