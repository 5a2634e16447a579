"""Releases that cannot read each other's data although their RDB versions fit. Ask ``Engine.loads_from``.

Some releases lay out a listpack entry of three sizes one byte shorter than all others. A server that expects the other
layout loads the data without an error, and crashes when a client reads that value.

Sources: lpEncodeBacklen in listpack.c of each tag; Redis pull requests 15151, 16109 and 16110; Valkey pull requests 3601
and 4819. Tested from Redis 7.4.7 to 8.8.0, and from Valkey 9.0.3 to 9.1.0.
"""

from __future__ import annotations

#: major, minor and patch number
type Release = tuple[int, int, int]

#: The bytes of the values that get such an entry: in a stream, a list, or a compact hash, set or sorted set.
VALUE_SIZES = (16_378, 2_097_146, 268_435_450)

#: The first and the last release of each run that writes the short layout, and reads no other.
_SHORT: dict[str, tuple[tuple[Release, Release], ...]] = {
    "redis": (((8, 8, 0), (8, 8, 4)), ((8, 10, 0), (8, 10, 3))),
    "valkey": (((8, 0, 8), (8, 0, 8)), ((9, 1, 0), (9, 1, 2))),
}
#: From here on, the other releases also read the short layout of their own flavor.
_READS_BOTH: dict[str, Release] = {"redis": (8, 8, 5), "valkey": (9, 1, 3)}


def _is_short(flavor: str, release: Release) -> bool:
    return any(first <= release <= last for first, last in _SHORT[flavor])


def misreads(reader: tuple[str, Release], writer: tuple[str, Release]) -> bool:
    """Each argument is a flavor and a release."""
    if _is_short(*reader) == _is_short(*writer):
        return False
    flavor, release = reader
    reads_both = not _is_short(*reader) and flavor == writer[0] and release >= _READS_BOTH[flavor]
    return not reads_both


def first_mended(flavor: str, release: Release) -> Release:
    """Returns the first release from this one on that reads both layouts."""
    release = max(release, _READS_BOTH[flavor])
    for first, last in _SHORT[flavor]:
        if first <= release <= last:
            return last[0], last[1], last[2] + 1
    return release
