"""Folds key names into patterns: ``cart:81:items`` and ``cart:82:items`` are both ``cart:*:items``.

A name becomes a pattern in three steps:

1. ``signatures`` removes long numbers and hexadecimal IDs from many names at once. Most keys share few signatures.
2. ``Shapes.of`` folds the other words with digits, and limits the number of different words at each place of a name.
3. ``patterns_of`` sees all shapes with their sizes, and folds the words that turn out to be IDs, such as user names.

hostscripts/backup/summary.sh has the first two steps in Lua. tests/live/keys/test_keys_command.py compares the results.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from statistics import median

from redkeep.model.grouping import by_key

#: A UUID, a word that begins with eight hexadecimal digits, or two or more digits. The expression begins with a plain
#: set of characters, which makes the search twice as fast.
_LONG_ID = re.compile(
    rb"[0-9a-fA-F](?:(?<![0-9A-Za-z].)[0-9a-fA-F]{7}(?:(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|[0-9a-fA-F]*)"
    rb"|(?<=[0-9])[0-9]+)"
)
_WORD_WITH_DIGIT = re.compile(rb"(?<![0-9A-Za-z])([A-Za-z]*+)([0-9]++)([0-9A-Za-z]*+)")
#: What Java's serialization puts before a string. It is the default of Spring's RedisTemplate.
_JAVA_STRING = re.compile(rb"\A\xac\xed\x00\x05t..", re.DOTALL)
#: Control characters, and bytes that UTF-8 never has.
_BINARY = re.compile(rb"[\x00-\x1f\x7f\xc0\xc1\xf5-\xff]")
#: A word between two control characters is text. Symfony marks its sets of tags like that.
_MARKED_WORD = re.compile(rb"[\x00-\x1f\x7f][A-Za-z]{3,}[\x00-\x1f\x7f]")
#: The readable beginning of a binary name, up to a colon.
_TEXT_PARTS = re.compile(rb"[\x20-\x7e]*:")
#: A part of a name, and the separator after it. In a name with colons, ``_``, ``-`` and ``.`` belong to the parts.
_PARTS = {
    True: re.compile(rb"([^:|/{}#]*)([:|/{}#]|\Z)"),
    False: re.compile(rb"([^|/{}#_. -]*)([|/{}#_. -]|\Z)"),
}
_JOINED_IDS = re.compile(rb"\*(?:[-_./=+]*\*)*(?:=+\Z)?")
#: The beginning of a character of UTF-8, at the end of a name that was cut.
_CUT_CHARACTER = re.compile(rb"(?:[\xc2-\xf4]|[\xe0-\xf4][\x80-\xbf]|[\xf0-\xf4][\x80-\xbf]{2})\Z")

#: Only this number of bytes and of parts of a name count for its pattern.
MAX_NAME_BYTES, _MAX_PARTS = 200, 8
#: Longer names are cut in reports.
MAX_SHOWN_NAME_BYTES = 1000
#: If a place has more different words than this, its words are IDs.
_MAX_WORDS = 200
#: Limit for the words of all places together. It bounds the memory, whatever the names are.
_MAX_ALL_WORDS = 10_000
#: A key of this size keeps its own words, even where the limits are reached.
_LARGE_KEY_BYTES = 1 << 20
#: A word with at most this number of keys is an ID, if its place has more than this number of such words.
_FEW = 16


def signatures(keys: Sequence[bytes]) -> list[bytes]:
    together = _LONG_ID.sub(b"00", b"\n".join(keys)).split(b"\n")
    if len(together) == len(keys):
        return together
    return [_LONG_ID.sub(b"00", key) for key in keys]  # a name has a line feed


class Shapes:
    """Turns signatures into shapes. It remembers the words that each place of a name has had."""

    def __init__(self) -> None:
        self._known: set[bytes] = set()
        self._words = Counter[tuple[bytes, bytes]]()

    def of(self, signature: bytes, size: int) -> bytes:
        name = _JAVA_STRING.sub(b"*", signature[:MAX_NAME_BYTES])
        if _BINARY.search(_MARKED_WORD.sub(b"", name)):
            text = _TEXT_PARTS.match(name)
            name = (text[0] if text else b"") + b"*"
        elif len(signature) > MAX_NAME_BYTES:
            name += b"*"
        shape = b""
        for depth, (word, separator) in enumerate(_parts(_WORD_WITH_DIGIT.sub(_folded_word, name))):
            if depth == _MAX_PARTS or len(self._known) >= 2 * _MAX_ALL_WORDS:
                return shape + b"*"
            if shape + word + separator not in self._known:
                has_room = self._words[shape, separator] < _MAX_WORDS and len(self._known) < _MAX_ALL_WORDS
                if has_room or size >= _LARGE_KEY_BYTES:
                    self._words[shape, separator] += 1
                else:
                    word = b"*"
                self._known.add(shape + word + separator)
            shape += word + separator
        return shape


def _folded_word(match: re.Match[bytes]) -> bytes:
    """``user81`` becomes ``user*``, a version such as ``v2`` stays, and any other word with a digit becomes ``*``."""
    letters, digits, rest = match.groups()
    if rest or not letters.strip(b"abcdefABCDEF"):
        return b"*"
    return match[0] if letters == b"v" and len(digits) == 1 else letters + b"*"


def _parts(name: bytes) -> list[tuple[bytes, bytes]]:
    """Returns each word with the separator after it. Only the last separator is empty."""
    parts = _PARTS[b":" in name].findall(name)
    return parts[:-1] if len(parts) > 1 and not parts[-2][1] else parts


def patterns_of(shapes: Mapping[bytes, tuple[int, float]]) -> dict[bytes, str]:
    """Takes shape -> the number of keys that were seen, and their bytes. Returns shape -> its pattern."""
    notable_bytes = sum(size for _, size in shapes.values()) / 100
    parts = {shape: _parts(shape) for shape in shapes}
    patterns: dict[bytes, str] = {}

    def fold(prefix: bytes, members: list[bytes], depth: int) -> None:
        for separator, group in by_key((parts[shape][depth][1], shape) for shape in members).items():
            by_word = by_key((parts[shape][depth][0], shape) for shape in group)
            for word in ids_among(by_word, depth):
                by_word.setdefault(b"*", []).extend(by_word.pop(word))
            for word, below in by_word.items():
                if separator:
                    fold(prefix + word + separator, below, depth + 1)
                else:
                    patterns.update(dict.fromkeys(below, _pattern_text(prefix + word)))

    def ids_among(by_word: dict[bytes, list[bytes]], depth: int) -> list[bytes]:
        words = [word for word in by_word if word != b"*"]
        if len(words) > _FEW and len(by_word) < _MAX_WORDS:
            endings = {word: frozenset(tuple(parts[s][depth + 1 :]) for s in by_word[word]) for word in words}
            usual, count = Counter(endings.values()).most_common(1)[0]
            # In shop:WORD:order:*, the same words follow each ID. Different kinds of keys have different words there.
            alike = depth and count > _FEW and any(w.strip(b"*") for ending in usual for w, _ in ending)
            words = [
                word
                for word in words
                if (alike and endings[word] <= usual) or is_rare(by_word[word], endings[word])
            ]
        if len(words) <= _FEW:
            return []
        sizes = {word: sum(shapes[shape][1] for shape in by_word[word]) for word in words}
        stands_out = max(notable_bytes, 10 * median(sizes.values()))
        return [word for word in words if sizes[word] <= stands_out]

    def is_rare(members: list[bytes], endings: Iterable[Sequence[tuple[bytes, bytes]]]) -> bool:
        has_ids = any(b"*" in word for ending in endings for word, _ in ending)
        return sum(shapes[shape][0] for shape in members) <= (1 if has_ids else _FEW)

    fold(b"", list(shapes), 0)
    return _with_strays_folded(patterns, shapes, notable_bytes)


def _with_strays_folded(
    patterns: dict[bytes, str], shapes: Mapping[bytes, tuple[int, float]], notable_bytes: float
) -> dict[bytes, str]:
    """Some random tokens have separators, and so become many tiny patterns beside ``token:*``. Adds them to it."""
    members = by_key((pattern, shape) for shape, pattern in patterns.items())
    keys = {pattern: sum(shapes[shape][0] for shape in group) for pattern, group in members.items()}
    strays = []
    for pattern, group in members.items():
        if keys[pattern] <= _FEW and sum(shapes[shape][1] for shape in group) < notable_bytes:
            wider = (f"{pattern[: colon.end()]}*" for colon in re.finditer(":", pattern))
            strays += [(wide, pattern) for wide in wider if keys.get(wide, 0) > _FEW][-1:]
    for wide, group_of_strays in by_key(strays).items():
        folded = [
            stray
            for stray in group_of_strays
            if len(group_of_strays) > _FEW or "\\x" in stray[len(wide) - 1 :]
        ]
        patterns |= {shape: wide for stray in folded for shape in members[stray]}
    return patterns


def _pattern_text(shape: bytes) -> str:
    shape = _JOINED_IDS.sub(b"*", shape)
    return key_text(_CUT_CHARACTER.sub(b"", shape[:-1]) + b"*" if shape.endswith(b"*") else shape)


def shown_name(key: bytes) -> str:
    if len(key) <= MAX_SHOWN_NAME_BYTES:
        return key_text(key)
    return key_text(_CUT_CHARACTER.sub(b"", key[:MAX_SHOWN_NAME_BYTES])) + "..."


def key_text(key: bytes) -> str:
    """Returns a name as printable text. Other bytes are written as redis-cli reads them in quotes: ``\\xff``."""
    text = key.replace(b"\\", b"\\\\").decode(errors="backslashreplace")
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else "".join(f"\\x{byte:02x}" for byte in c.encode()) for c in text)
