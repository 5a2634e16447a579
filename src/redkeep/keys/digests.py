"""Compares small values by digests that the servers compute in a Lua script, so that no value crosses the network.

The first pass hashes each key's DUMP payload, because equal payloads mean equal values. But equal values can have
different payloads. So a second pass hashes the sorted elements of the keys whose payloads differ.
"""

from __future__ import annotations

import asyncio

from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.values import LARGE_VALUE_BYTES, ValueFeatures, expiry_command, run_script

#: Allowed difference in expiry, for servers that report only the remaining TTL.
_TTL_TOLERANCE_MS = 2000
#: Returns the digest and the expiry of each key. The digest is false for a missing key, and for a large key, which
#: ``values.py`` reads in pieces. DIGEST is replaced with one of the two fragments below, and EXPIRY with a command.
_SCRIPT = f"""
local function digest(key)
  local memory = redis.call('MEMORY', 'USAGE', key, 'SAMPLES', 1)
  if not memory or memory > {LARGE_VALUE_BYTES} then return false end
  local kind = redis.call('TYPE', key).ok
  if kind == 'none' then return false end -- expired, and not deleted yet
  DIGEST
end
local results = {{}}
for i, key in ipairs(ARGV) do
  results[2 * i - 1] = digest(key)
  results[2 * i] = redis.call('EXPIRY', key)
end
return results"""
#: Hashes the DUMP payload without its version and checksum. A string is read with GET, because DUMP may compress it.
_PAYLOAD_DIGEST = """
  if kind == 'string' then return redis.sha1hex(redis.call('GET', key)) end
  return redis.sha1hex(string.sub(redis.call('DUMP', key), 1, -11))"""
#: Hashes the elements, sorted except in a list. The result does not depend on how a version encodes the value.
_ELEMENTS_DIGEST = """
  local parts, all = {}, {}
  if kind == 'set' then
    parts = redis.call('SMEMBERS', key)
  elseif kind == 'zset' then
    all = redis.call('ZRANGE', key, 0, -1, 'WITHSCORES')
    for i = 1, #all, 2 do parts[#parts + 1] = string.format('%.17g:', tonumber(all[i + 1]) + 0) .. all[i] end
  elseif kind == 'hash' and NO_FIELD_EXPIRES then
    all = redis.call('HGETALL', key)
    for i = 1, #all, 2 do parts[#parts + 1] = #all[i] .. ':' .. all[i] .. all[i + 1] end
  elseif kind == 'list' then
    parts = redis.call('LRANGE', key, 0, -1)
  elseif kind == 'stream' and #redis.call('XINFO', 'GROUPS', key) == 0 then
    for i, entry in ipairs(redis.call('XRANGE', key, '-', '+')) do
      local words = {entry[1]}
      for j, word in ipairs(entry[2]) do words[j + 1] = #word .. ':' .. word end
      parts[i] = table.concat(words, ' ')
    end
    all = redis.call('XINFO', 'STREAM', key)
    for i = 1, #all, 2 do
      local is_counter = all[i] == 'entries-added' or all[i] == 'max-deleted-entry-id'
      if all[i] == 'last-generated-id' or STREAM_COUNTERS and is_counter then
        parts[#parts + 1] = all[i] .. all[i + 1]
      end
    end
  else
    return false
  end
  if kind ~= 'list' then table.sort(parts) end
  for i, part in ipairs(parts) do parts[i] = #part .. ':' .. part end
  return redis.sha1hex(kind .. table.concat(parts))"""


async def digest_mismatches(
    source: Primary, target: Primaries, keys: list[bytes], features: ValueFeatures
) -> list[bytes]:
    """Returns the keys whose digest or expiry differs in the target, and the keys without a digest (see ``_SCRIPT``)."""
    # The digest of the elements ignores the expiry of hash fields, so it skips hashes if fields can expire.
    elements = _ELEMENTS_DIGEST.replace("NO_FIELD_EXPIRES", "false" if features.fields_expire else "true")
    elements = elements.replace("STREAM_COUNTERS", "true" if features.stream_counters else "false")
    first_pass = _PAYLOAD_DIGEST
    if any(other.engine.rdb_version != source.engine.rdb_version for other in target.nodes):
        # Versions encode sets and streams differently, so their payloads would differ.
        first_pass = f"if kind == 'set' or kind == 'stream' then {elements} end {first_pass}"
    suspects = await _mismatches(source, target, keys, _SCRIPT.replace("DIGEST", first_pass))
    return await _mismatches(source, target, suspects, _SCRIPT.replace("DIGEST", elements))


async def _mismatches(source: Primary, target: Primaries, keys: list[bytes], script: str) -> list[bytes]:
    nodes = [source, *(owner for owner, _ in target.by_node(keys))]
    if not keys or not all(n.allows_scripts for n in nodes):
        return keys
    source_digests, target_digests = await asyncio.gather(
        _digests(source, keys, script),
        target.ask_owners(keys, lambda owner, indexes: _digests(owner, [keys[i] for i in indexes], script)),
    )
    exact = all(n.exact_expiry for n in nodes)
    return [
        key
        for key, (digest, expires), (other, other_expires) in zip(
            keys, source_digests, target_digests, strict=True
        )
        if digest is None or digest != other or not same_expiry(expires, other_expires, exact=exact)
    ]


async def _digests(node: Primary, keys: list[bytes], script: str) -> list[tuple[bytes | None, int]]:
    """Returns digest and expiry of each key. All digests are None if the node does not run the script."""
    command, offset_ms = await expiry_command(node)
    answer = await run_script(node, script.replace("EXPIRY", command), keys)
    if answer is None:
        return [(None, -1)] * len(keys)
    return [
        (digest, expiry + offset_ms if expiry >= 0 else expiry)
        for digest, expiry in zip(answer[::2], answer[1::2], strict=True)
    ]


def same_expiry(expires: int, other: int, *, exact: bool) -> bool:
    """Compares two expiry times in ms since 1970; -1 means never. ``exact`` is false if a time came from PTTL."""
    return expires == other or (
        not exact and min(expires, other) >= 0 and abs(expires - other) <= _TTL_TOLERANCE_MS
    )
