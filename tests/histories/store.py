"""Which writes the backup store has. It reads the content of the files, because their names are Redkeep's own claim."""

from __future__ import annotations

import base64
import re
from pathlib import Path

from .world import World

#: Runs on a host, with the rclone and the key that Redkeep has put there.
_DECRYPT = """
. {base}/backup/settings
[ ! -e {base}/backup/credentials ] || . {base}/backup/credentials
export RCLONE_CONFIG=/dev/null
export RCLONE_CONFIG_BACKUP_PASSWORD=$(printf %s "$BACKUP_KEY" | "$RCLONE" obscure -)
set -o pipefail
"$RCLONE" cat 'backup:{name}' | gzip -d | base64 -w 0
"""


def writes_in(content: bytes) -> set[int]:
    """Finds the keys of writes.py in commands, or in a snapshot. There, a byte with its length precedes each key."""
    numbers = set()
    for match in re.finditer(rb"one:\{t\d+\}:\d+", content):
        length = content[match.start() - 1] if content.startswith((b"REDIS", b"VALKEY")) else None
        if number := match[0][:length].partition(b"}:")[2]:
            numbers.add(int(number))
    return numbers


class Store:
    def __init__(self, world: World) -> None:
        self._world = world
        self._read: dict[Path, set[int]] = {}

    def writes(self) -> set[int] | None:
        """Those in the chains of writes. ``None`` if a fault hides the store, or if a file cannot be read."""
        world = self._world
        hosts = sorted({node.host for node in world.servers} - world.down)
        if not hosts or any(t.name in ("bad-store", "empty-store") for t in world.open_troubles):
            return None
        folder = world.place.path(hosts[0], world.file["backup"]["to"])
        found: set[int] = set()
        for file in folder.glob("**/chains/*/*/*.gz.bin"):
            if file not in self._read:
                name = "/".join(file.with_suffix("").parts[-4:])
                result = world.place.shell(hosts[0], _DECRYPT.format(base=world.place.base, name=name))
                if result.returncode:
                    world.log(f"the age of the backup is not judged: {name}: {result.stderr.strip()}")
                    return None
                self._read[file] = writes_in(base64.b64decode(result.stdout))
            found |= self._read[file]
        return found
