"""Public OpenPGP keys, as far as it takes to name and store them (RFC 9580). apt and dnf check the signatures."""

from __future__ import annotations

import base64
import hashlib
import re
import textwrap
from collections.abc import Iterator

_BEGIN, _END = (f"-----{word} PGP PUBLIC KEY BLOCK-----" for word in ("BEGIN", "END"))
_PUBLIC_KEY = 6


def packets_of(armored: str) -> str:
    """Returns the packets of all blocks, in Base64. Raises ``ValueError`` if there is no key."""
    data = b""
    for block in re.findall(f"(?s){_BEGIN}(.*?){_END}", armored):
        lines = (line.strip() for line in block.splitlines())
        data += base64.b64decode("".join(x for x in lines if ":" not in x and not re.fullmatch("=.{4}", x)))
    packets = base64.b64encode(data).decode()
    fingerprints(packets)
    return packets


def fingerprints(packets: str) -> tuple[str, ...]:
    """Returns those of all primary keys, because a package manager trusts each. Raises ``ValueError``."""
    found = set()
    for tag, body in _split(base64.b64decode(packets, validate=True)):
        if tag == _PUBLIC_KEY and body[:1] == b"\x04" and len(body) < 1 << 16:
            found.add(hashlib.sha1(b"\x99" + len(body).to_bytes(2) + body, usedforsecurity=False).hexdigest())
        elif tag == _PUBLIC_KEY and body[:1] == b"\x06":
            found.add(hashlib.sha256(b"\x9b" + len(body).to_bytes(4) + body).hexdigest())
        elif tag in (_PUBLIC_KEY, 5):  # an unknown version, or a secret key
            raise ValueError(tag)
    if not found:
        raise ValueError("no key")
    return tuple(sorted(map(str.upper, found)))


def armored(packets: str) -> str:
    """rpm needs the checksum (section 6.1.1)."""
    checksum = 0xB704CE
    for byte in base64.b64decode(packets):
        checksum ^= byte << 16
        for _ in range(8):
            checksum = (checksum << 1) ^ (0x1864CFB if checksum & 0x800000 else 0)
    end = "=" + base64.b64encode(checksum.to_bytes(3)).decode()
    return "\n".join([_BEGIN, "", *textwrap.wrap(packets, 64), end, _END, ""])


def _split(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the tag and the body of each packet (section 4.2)."""
    while data:
        first, second, third = data[:3].ljust(3, b"\0")
        if first < 0x80 or (first < 0xC0 and first & 3 == 3) or (first >= 0xC0 and 224 <= second < 255):
            raise ValueError("no packet of a key")
        if first < 0xC0:
            tag, start = first >> 2 & 15, 1 + (1 << (first & 3))
            length = int.from_bytes(data[1:start])
        elif second < 192:
            tag, start, length = first & 63, 2, second
        elif second < 224:
            tag, start, length = first & 63, 3, ((second - 192) << 8) + third + 192
        else:
            tag, start, length = first & 63, 6, int.from_bytes(data[2:6])
        if start + length > len(data):
            raise ValueError("a packet is cut off")
        yield tag, data[start : start + length]
        data = data[start + length :]
