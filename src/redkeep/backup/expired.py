"""Counts the keys that have expired since a backup, or gives them a new time to live.

A server hides expired keys from every client, and drops them when it loads an RDB file. But no key expires while it
loads an append-only file. So a snapshot is loaded as the start of such a file, with a script as its last command.
"""

from __future__ import annotations

import re
from pathlib import Path

from redkeep.keys.primaries import Primaries
from redkeep.model.keys.typedpatterns import Patterns, each_pattern, pattern_bytes
from redkeep.model.values import Value

#: The script writes its counts to this database, which is above those of any backup.
COUNTS_DATABASE = 1024
#: The time to live of a key that never expires, as PTTL reports it.
FOREVER = -1

_SCRIPT = f"""
local lifetime, stored, expired = tonumber(ARGV[1]), 0, 0
local function visit(key)
  if redis.call('PTTL', key) ~= 0 then return end
  expired = expired + 1
  if lifetime == 0 then redis.call('DEL', key)
  elseif lifetime == {FOREVER} then redis.call('PERSIST', key)
  else redis.call('PEXPIRE', key, ARGV[1]) end
end
for database, keys, expiring in string.gmatch(redis.call('INFO', 'keyspace'), 'db(%d+):keys=(%d+),expires=(%d+)') do
  redis.call('SELECT', database)
  if ARGV[2] ~= '*' then
    local seen = {{}}
    for number = 2, #ARGV do
      for _, key in ipairs(redis.call('KEYS', ARGV[number])) do
        if not seen[key] then seen[key] = true; stored = stored + 1; visit(key) end
      end
    end
  else
    stored = stored + keys
    local cursor = '0'
    while expiring ~= '0' do
      local page = redis.call('SCAN', cursor, 'COUNT', 1000)
      for _, key in ipairs(page[2]) do visit(key) end
      cursor = page[1]
      if cursor == '0' then break end
    end
  end
end
redis.call('SELECT', {COUNTS_DATABASE})
redis.call('HSET', 'counts', 'stored', stored, 'expired', expired)"""


class KeyCounts(Value):
    #: the matching keys that the backup has, with those that have expired
    stored: int = 0
    expired: int = 0

    def __add__(self, other: KeyCounts) -> KeyCounts:
        return KeyCounts(self.stored + other.stored, self.expired + other.expired)


def append_script(folder: Path, match: Patterns, lifetime_ms: int) -> None:
    """Prepares a downloaded snapshot for ``take_counts``. Expired keys get ``lifetime_ms``; 0 deletes them."""
    file = folder / "appendonlydir/commands.aof"
    if not file.exists():
        file = (folder / "dump.rdb").rename(folder / "appendonly.aof")
        remove_end_mark(file)
    words = [b"EVAL", _SCRIPT.encode(), b"0", b"%d" % lifetime_ms, *map(pattern_bytes, each_pattern(match))]
    with file.open("ab") as output:
        output.write(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words))


def remove_end_mark(file: Path) -> None:
    """A server that streams a snapshot adds 40 hexadecimal digits. A plain RDB file has the byte 0xFF near its end."""
    with file.open("r+b") as snapshot:
        end = snapshot.seek(max(0, file.stat().st_size - 40))
        if re.fullmatch(rb"[0-9a-f]{40}", snapshot.read()):
            snapshot.truncate(end)


async def take_counts(source: Primaries) -> KeyCounts:
    """Returns the script's counts, and removes them from the temporary server."""
    await source.select(COUNTS_DATABASE)
    # Later changes must stay out of the file, because it may be loaded again. FLUSHDB would drop the indexes of modules.
    commands = [
        ("CONFIG", "SET", "appendonly", "no"),
        ("HMGET", "counts", "stored", "expired"),
        ("DEL", "counts"),
    ]
    _, counts, _ = await source.nodes[0].client.all(commands)
    await source.select(0)
    await source.refresh()
    return KeyCounts(*(int(count or 0) for count in counts))
