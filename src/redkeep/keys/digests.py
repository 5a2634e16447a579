"""Compares small values by digests that the servers compute in a Lua script, so that few bytes cross the network.

The first pass hashes each key's DUMP payload, because equal payloads mean equal values. But equal values can have
different payloads. So a second pass hashes the sorted elements of the keys whose payloads differ. A short text is its
own digest, because hashing it takes a server longer than sending it.
"""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import chain
from typing import Any

from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.values import LARGE_VALUE_BYTES, ValueFeatures, expiry_command, run_script

#: Allowed difference in expiry, for servers that report only the remaining TTL.
_TTL_TOLERANCE_MS = 2000
#: The longest text that is its own digest.
_SHORT_BYTES = 128
#: Returns the digest and the expiry of each key. The digest is false for a missing key, and for a large key, which
#: ``values.py`` reads in pieces. DIGEST is replaced with one of the two fragments below, and EXPIRY with a command.
_SCRIPT = f"""
local call = redis.call
local function hash(mark, text)
  if #text > {_SHORT_BYTES} then return '#' .. mark .. redis.sha1hex(text) end
  return mark .. text
end
local function digest(key)
  local memory = call('MEMORY', 'USAGE', key, 'SAMPLES', '1')
  if not memory or memory > {LARGE_VALUE_BYTES} then return false end
  local kind = call('TYPE', key).ok
  if kind == 'none' then return false end -- expired, and not deleted yet
  DIGEST
end
local results = {{}}
for i, key in ipairs(ARGV) do
  results[2 * i - 1] = digest(key)
  results[2 * i] = call('EXPIRY', key)
end
return results"""
#: Two types of streams in rdb.h, which differ only in the fields of a consumer.
STREAM_TYPES = (19, 21)
#: Hashes the DUMP payload without its version and checksum. A string is read with GET, because DUMP may compress it.
_PAYLOAD_DIGEST = f"""
  if kind == 'string' then return hash('s', call('GET', key)) end
  local payload = call('DUMP', key)
  if payload:byte() == {STREAM_TYPES[0]} or payload:byte() == {STREAM_TYPES[1]} then
    return hash('x', payload:sub(2, -11))
  end
  return hash('p', payload:sub(1, -11))"""
#: The RDB versions that write streams with one of these two types.
_SAME_STREAMS = frozenset({10, 11, 12, 80})
#: Hashes the elements, sorted except in a list. The result does not depend on how a version encodes the value.
_ELEMENTS_DIGEST = """
  local parts, all = {}, {}
  if kind == 'set' and NO_MEMBER_EXPIRES then
    parts = call('SMEMBERS', key)
  elseif kind == 'zset' then
    all = call('ZRANGE', key, '0', '-1', 'WITHSCORES')
    for i = 1, #all, 2 do parts[#parts + 1] = string.format('%.17g:', tonumber(all[i + 1]) + 0) .. all[i] end
  elseif kind == 'hash' and NO_FIELD_EXPIRES then
    all = call('HGETALL', key)
    for i = 1, #all, 2 do parts[#parts + 1] = #all[i] .. ':' .. all[i] .. all[i + 1] end
  elseif kind == 'list' then
    parts = call('LRANGE', key, '0', '-1')
  elseif kind == 'stream' and #call('XINFO', 'GROUPS', key) == 0 then
    for i, entry in ipairs(call('XRANGE', key, '-', '+')) do
      local words = {entry[1]}
      for j, word in ipairs(entry[2]) do words[j + 1] = #word .. ':' .. word end
      parts[i] = table.concat(words, ' ')
    end
    all = call('XINFO', 'STREAM', key)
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
  return hash('e', kind .. table.concat(parts))"""


async def digest_mismatches(
    source: Primary, target: Primaries, keys: list[bytes], features: ValueFeatures
) -> list[bytes]:
    """Returns the keys whose digest or expiry differs in the target, and the keys without a digest (see ``_SCRIPT``)."""
    # The digest of the elements ignores the expiry of fields and members, so it skips types that can have one.
    elements = _ELEMENTS_DIGEST.replace("NO_FIELD_EXPIRES", "false" if features.fields_expire else "true")
    elements = elements.replace("NO_MEMBER_EXPIRES", "false" if features.members_expire else "true")
    elements = elements.replace("STREAM_COUNTERS", "true" if features.stream_counters else "false")
    first_pass = _PAYLOAD_DIGEST
    engines = [node.engine for node in (source, *target.nodes)]
    versions = {e.rdb_version if e.is_known else (e.flavor, e.series) for e in engines}
    if len(versions) > 1:  # versions encode sets and streams differently, so their payloads would differ
        differs = "kind == 'set'" if versions <= _SAME_STREAMS else "kind == 'set' or kind == 'stream'"
        first_pass = f"if {differs} then {elements} end {first_pass}"
    suspects = await _mismatches(source, target, keys, _SCRIPT.replace("DIGEST", first_pass))
    return await _mismatches(source, target, suspects, _SCRIPT.replace("DIGEST", elements))


async def _mismatches(source: Primary, target: Primaries, keys: list[bytes], script: str) -> list[bytes]:
    owners = target.by_node(keys) if keys else []
    nodes = [source, *(owner for owner, _ in owners)]
    if not keys or not all(n.allows_scripts for n in nodes):
        return keys
    by_owner = [[keys[i] for i in indexes] for _, indexes in owners]
    ordered = list(chain.from_iterable(by_owner))
    ours, *parts = await asyncio.gather(
        *map(partial(_digests, script), nodes, [ordered, *by_owner], strict=False)
    )
    theirs = list(chain.from_iterable(parts))
    if ours == theirs and None not in ours:
        return []
    exact = all(n.exact_expiry for n in nodes)
    return [
        key
        for key, digest, expires, other, other_expires in zip(
            ordered, ours[::2], ours[1::2], theirs[::2], theirs[1::2], strict=True
        )
        if digest is None
        or digest != other
        or (expires != other_expires and not same_expiry(expires, other_expires, exact=exact))
    ]


async def _digests(script: str, node: Primary, keys: list[bytes]) -> list[Any]:
    """Returns digest and expiry of each key, alternating. All digests are None if the node does not run the script."""
    command, offset_ms = await expiry_command(node)
    answer: list[Any] | None = await run_script(node, script.replace("EXPIRY", command), keys)
    if answer is None:
        return [None, -1] * len(keys)
    if offset_ms:
        answer[1::2] = [expiry + offset_ms if expiry >= 0 else expiry for expiry in answer[1::2]]
    return answer


def same_expiry(expires: int, other: int, *, exact: bool) -> bool:
    """Compares two expiry times in ms since 1970; -1 means never. ``exact`` is false if a time came from PTTL."""
    return expires == other or (
        not exact and min(expires, other) >= 0 and abs(expires - other) <= _TTL_TOLERANCE_MS
    )
