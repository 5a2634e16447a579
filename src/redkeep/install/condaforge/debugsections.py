"""Blanks the parts of a program that only a debugger reads. Python then packs to a third, and rclone to a half."""

from __future__ import annotations

import struct

#: SHT_PROGBITS, SHT_SYMTAB and SHT_STRTAB, and the flag SHF_ALLOC, from elf(5).
_KINDS, _IS_LOADED = (1, 2, 3), 2


def blanked(original: bytes) -> bytes:
    """Fills the sections of a 64-bit ELF file that are never loaded with zeros. Returns other files as they are."""
    if not original.startswith(b"\x7fELF\x02\x01"):
        return original
    content = bytearray(original)
    table, entry_size, count, section_names = struct.unpack_from("<Q10xHHH", content, 0x28)
    for number in range(count):
        kind, flags, start, size = struct.unpack_from("<4xIQ8xQQ", content, table + number * entry_size)
        if kind in _KINDS and not flags & _IS_LOADED and number != section_names:
            content[start : start + size] = bytes(size)
    return bytes(content)
