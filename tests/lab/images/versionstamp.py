"""Writes another version into a Redis or Valkey program for x86_64. The program's behavior stays the same."""

from __future__ import annotations

import re
import struct

from tests.lab.errors import LabError

_PAGE_BYTES = 4096
#: ``lea OFFSET(%rip), REGISTER``, followed by the four bytes of the offset
_LOAD_ADDRESS = re.compile(rb"[\x48\x4c]\x8d[\x05\x0d\x15\x1d\x25\x2d\x35\x3d]")


def stamped(program: bytes, real: str, wanted: str) -> bytes:
    """Returns the program of the version ``real`` as one that reports ``wanted``."""
    if _series(wanted) > _series(real):  # Redkeep would use commands that the program lacks
        raise LabError(f"a program of version {real} cannot stand in for {wanted}")
    old, new = f"{real}\0".encode(), f"{wanted}\0".encode()
    if old not in program:
        raise LabError(f"the program does not contain the version {real}")
    if len(new) <= len(old):
        return program.replace(old, new.ljust(len(old), b"\0"))
    # A longer version does not fit, so it goes into the padding before the code, and the code takes it from there.
    # In these programs, the addresses of code and constants equal their positions in the file.
    changed, place = bytearray(program), _padding(program, len(new))
    changed[place : place + len(new)] = new
    for instruction in _LOAD_ADDRESS.finditer(program):
        following = instruction.end() + 4
        (offset,) = struct.unpack_from("<i", program, instruction.end())
        if program.startswith(old, following + offset):
            struct.pack_into("<i", changed, instruction.end(), place - following)
    return bytes(changed)


def _padding(program: bytes, size: int) -> int:
    """Returns the position of unused bytes in the last page of the program's first segment."""
    (headers,), (header_size, count) = (
        struct.unpack_from("<Q", program, 32),
        struct.unpack_from("<HH", program, 54),
    )
    segments = (struct.unpack_from("<I28xQ", program, headers + n * header_size) for n in range(count))
    end = next(length for kind, length in segments if kind == 1)  # PT_LOAD
    if -end % _PAGE_BYTES < size or any(program[end : end + size]):
        raise LabError("the program has no room for a longer version")
    return end


def _series(version: str) -> list[int]:
    return [int(number) for number in version.split(".")[:2]]
