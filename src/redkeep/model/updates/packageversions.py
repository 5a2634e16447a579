"""Compares the versions of distributions' packages, and of the makers' releases."""

from __future__ import annotations

import re
from collections.abc import Iterable

from redkeep.model.engine.versions import Version

_Key = list[list[tuple[list[int], int]]]


def _rpm_key(version: str) -> _Key:
    """The order of rpmvercmp: separators do not count, and a number is newer than letters. rpm prints no epoch."""
    ranks = {"~": 0, "": 1, "^": 2}
    return [
        [
            ([4], int(word)) if word.isdecimal() else ([ranks.get(word, 3), *word.encode()], 0)
            for word in re.findall(r"[0-9]{1,20}|[A-Za-z]+|[~^]|$", part)
        ]
        for part in version.rpartition(":")[2].rsplit("-", 1)
    ]


def _key(version: str) -> _Key:
    """The order of deb-version(7), without the epoch."""
    return [
        [
            ([-1 if c == "~" else ord(c) + 256 * (not c.isalpha()) for c in text] + [0], int(number or 0))
            for text, number in re.findall(r"(\D*)(\d{0,20})", part)
        ]
        for part in version.rpartition(":")[2].rsplit("-", 1)
    ]


def is_newer(version: str, than: str, *, rpm: bool = False) -> bool:
    key = _rpm_key if rpm else _key
    return key(version) > key(than)


def newest_fix(current: str, offered: Iterable[str], *, rpm: bool = False) -> str:
    """Returns the first of the ``offered`` versions with the same first two numbers, if it is newer. Otherwise empty."""
    series = series_of(current)
    first = next((version for version in offered if series and series_of(version) == series), "")
    return first if first and is_newer(first, current, rpm=rpm) else ""


def newest_first(versions: Iterable[str | Version], *, rpm: bool = False) -> tuple[str, ...]:
    return tuple(sorted(set(map(str, versions)), key=_rpm_key if rpm else _key, reverse=True))


def series_of(version: str) -> str:
    match = re.match(r"\d+\.\d+", version.rpartition(":")[2])
    return match[0] if match else ""


def version_matches(requested: str, version: str) -> bool:
    """Whether ``version`` matches the ``requested`` one.

    For example, the requests ``7.0`` and ``7.0.15`` both match the versions ``7.0.15`` and ``5:7.0.15-1~deb12u1``.
    Package epochs (``5:``) are ignored. Package revisions (``-1~deb12u1``) are compared only if both versions have
    one, because a server does not report its revision.
    """
    actual, wanted = (text.partition(":")[2] or text for text in (version, requested))
    if "-" in actual and "-" in wanted:
        return actual == wanted
    # Ignore suffixes: Debian's 8.1.1+dfsg1 is version 8.1.1.
    actual, wanted = (re.split(r"[-+~]", text)[0] for text in (actual, wanted))
    return actual == wanted or actual.startswith(wanted + ".")
