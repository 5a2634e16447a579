"""Runs a proof as systemd runs the real work: without the login's environment, and in a unit's sandbox."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence

from redkeep.hostscripts import LAUNCHER, script

#: From systemd 242 to 247. An older one ignores them in a unit's file, but refuses them in systemd-run.
_NEWER = ("ProtectProc", "ProtectClock", "ProtectKernelLogs", "ProtectHostname", "RestrictSUIDSGID")


def as_unit(command: Sequence[str], *, seconds: float, properties: Sequence[str] = ()) -> tuple[str, ...]:
    """Returns the command line for a host with systemd. Further arguments can follow it, but none with ``$``."""

    def options(chosen: Iterable[str]) -> list[str]:
        return [f"--property={each}" for each in (f"RuntimeMaxSec={seconds:.0f}", *chosen)]

    variables = {
        "OPTIONS": options(properties),
        "OLDER_OPTIONS": options(each for each in properties if not each.startswith(_NEWER)),
        "IN_UNIT": [LAUNCHER, *(word.replace("$", "$$") for word in command)],  # systemd expands variables
        "PLAIN": command,
    }
    lines = (f"{name}={shlex.quote(shlex.join(words))}\n" for name, words in variables.items())
    return "sh", "-c", "".join(lines) + script("asunit"), "sh"
