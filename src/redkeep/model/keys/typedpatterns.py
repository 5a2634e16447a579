"""Patterns and prefixes of keys as users give them. Key names are bytes, and need not be UTF-8.

Redkeep keeps such an argument as text in which ``\\xNN`` stands for a byte, as ``redkeep keys`` prints it. So it can be
shown, stored, sent to a host and pasted again.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence

#: One glob pattern, or several. A key matches if it matches any of them.
type Patterns = str | tuple[str, ...]

_BYTE = rb"\\x([0-9a-fA-F]{2})"


def patterns_of(patterns: Sequence[str]) -> Patterns:
    """Returns the simplest form, so that all keys are always ``"*"``."""
    different = ("*",) if "*" in patterns else tuple(dict.fromkeys(patterns))
    return different if len(different) > 1 else "".join(different)


def each_pattern(patterns: Patterns) -> tuple[str, ...]:
    return (patterns,) if isinstance(patterns, str) else patterns


def patterns_text(patterns: Patterns) -> str:
    return ", ".join(each_pattern(patterns))


def keys_options(patterns: Patterns) -> list[str]:
    """Returns the words of a command that chooses these keys."""
    return [word for pattern in each_pattern(patterns) if pattern for word in ("--keys", pattern)]


def from_argument(argument: str, *, is_pattern: bool = True) -> str:
    """Returns the text for the bytes of a command-line argument, whatever the encoding of the terminal is."""

    def spelled(match: re.Match[str]) -> str:
        if not match[1] or (data := os.fsencode(match[1])) == match[1].encode(errors="replace"):
            return match[0]
        return "".join(f"\\x{byte:02x}" for byte in data)

    # In a pattern, a backslash belongs to the character after it.
    return re.sub(r"\\?([^\x00-\x7f])|\\." if is_pattern else r"([^\x00-\x7f])", spelled, argument)


def pattern_bytes(pattern: str) -> bytes:
    """Returns the pattern for SCAN and KEYS. A byte that is written as ``\\xNN`` is never a wildcard."""

    def byte(match: re.Match[bytes]) -> bytes:
        return re.sub(rb"[*?[\]\\^]", rb"\\\g<0>", bytes([int(match[1], 16)])) if match[1] else match[0]

    return re.sub(_BYTE + rb"|\\.", byte, pattern.encode(errors="surrogateescape"))


def prefix_bytes(prefix: str) -> bytes:
    return re.sub(_BYTE, lambda match: bytes([int(match[1], 16)]), prefix.encode(errors="surrogateescape"))


def prefix_as_pattern(prefix: str) -> str:
    """Returns the pattern that matches only this prefix."""
    return re.sub(r"[*?[]|\\(?!x[0-9a-fA-F]{2})", r"\\\g<0>", prefix)
