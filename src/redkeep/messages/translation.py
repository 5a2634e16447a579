"""Translates marked texts just before they are shown."""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path
from string import Formatter
from typing import Any

from redkeep.messages import LENGTHS, RECENT, START, Message, lookup_key
from redkeep.messages.columns import is_wide
from redkeep.messages.language import CHINESE, ENGLISH, language
from redkeep.messages.text import Suggestion, concatenated

#: A place where a message can begin: a word, or a punctuation mark.
_BEGINNING = re.compile(r"(?<![^\s(\[])\S|[,;:.](?= )")
#: What stands before and after a message that was joined with others.
_BREAK_BEFORE = re.compile(r"(?:^ *|\n *|[,;:.?!] |  |[(\[，；：。]|- )\Z")
_BREAK_AFTER = re.compile(r" *$| *\n|[,;:.?!)\]]+(?:\s|$)|  | [(\[]")
_SENTENCE_BEFORE = re.compile(r"(?:^ *|\n *|[.?!] |  |。|- )\Z")
#: A message with this number of spaces is also found between ordinary words.
_LONG = 3
_MO_LITTLE_ENDIAN = bytes.fromhex("de120495")
_WIDE_MARKS = {",": "，", ";": "；", ":": "：", ".": "。", "?": "？"}


def translated(text: str, into: str = "") -> str:
    """Returns the text in the terminal's language, or in the language ``into``. What has no translation stays."""
    into = into or language()
    return text if into == ENGLISH else _translate(text, catalogue(into), len(text) + 1)


def translated_if_marked(text: str) -> str:
    """Like ``translated``, but never searches a plain string, which may be the name of a key."""
    return translated(text) if isinstance(text, Message) else text


@cache
def catalogue(into: str) -> Mapping[str, str]:
    """Returns template -> translation. It is empty in a source tree that was not built."""
    path = Path(__file__).with_name("zh_CN.mo")
    if into != CHINESE or not path.exists():
        return {}
    # Python's gettext cannot list the templates, which recognition.py needs. The format is described in the manual
    # of GNU gettext, "The Format of GNU MO Files": two tables with the length and the offset of each string.
    data = path.read_bytes()
    order = "<" if data.startswith(_MO_LITTLE_ENDIAN) else ">"
    count, *tables = struct.unpack_from(f"{order}3I", data, 8)
    templates, translations = (
        [data[at : at + size].decode() for size, at in struct.iter_unpack(f"{order}2I", table)]
        for table in (data[start : start + 8 * count] for start in tables)
    )
    return {template: text for template, text in zip(templates, translations, strict=True) if template}


def _translate(text: str, entries: Mapping[str, str], limit: int) -> str:
    """Looks only for messages that are shorter than ``limit``, so that no message is found inside itself."""
    if isinstance(text, Suggestion):
        return text
    if not isinstance(text, Message):
        return _join(list(_pieces(text, entries, limit)))
    limit = len(lookup_key(text))
    if text.parts:
        return _join([(_translate(part, entries, limit), part) for part in text.parts])
    template = text.template.strip()
    translation = text.translation or entries.get(
        f"{text.context}\x04{template}" if text.context else template
    )
    if not translation:
        return text
    try:
        filled = _Filler(entries, limit).vformat(translation, (), text.values) if text.values else translation
    except LookupError, ValueError:  # a wrong translation must not hide the message
        return text
    before, _, after = text.template.partition(template)
    if before == " " != after and not filled[0].isascii():  # a word between two values keeps both spaces
        before = ""
    return before + filled + ("" if after in (" ", "  ") and filled[-1] in "，；：、？。" else after)


class _Filler(Formatter):
    """Translates the values too."""

    def __init__(self, entries: Mapping[str, str], limit: int) -> None:
        self._entries, self._limit = entries, limit

    def format_field(self, value: Any, format_spec: str) -> str:
        return _translate(format(value, format_spec), self._entries, self._limit)

    def vformat(self, format_string: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
        """Leaves out the space beside a value if the value was translated too, and a second full stop after it."""
        result, is_translated = "", False
        for literal, name, spec, conversion in self.parse(format_string):
            is_chinese_before = is_translated and is_wide(result[-1:])
            if is_chinese_before and literal[:1] == " " and (is_wide(literal[1:2]) or result[-1] in "。？"):
                literal = literal[1:]
            result += literal.removeprefix("。") if result.endswith("。") else literal
            if name:
                value = self.format_field(self.convert_field(kwargs[name], conversion), spec or "")
                is_translated = not conversion and value != str(kwargs[name])
                tight = (
                    is_translated and literal[-1:] == " " and is_wide(result[-2:-1]) and is_wide(value[:1])
                )
                result = concatenated((result[:-1] if tight else result, value))
        return result


def _pieces(text: str, entries: Mapping[str, str], limit: int) -> Iterator[tuple[str, str]]:
    """Splits a plain string into recent messages and what lies between them. Yields (translation, English)."""
    done = 0
    for beginning in _BEGINNING.finditer(text):
        start = beginning.start()
        if start < done:
            continue
        first = text[start].lower()
        for length in sorted(LENGTHS.get(first + text[start + 1 : start + START], ()), reverse=True):
            end = start + length
            message = RECENT.get(first + text[start + 1 : end]) if length < limit else None
            if message is not None and end <= len(text) and _stands_alone(message, text, start, end):
                translation = _translate(message, entries, limit)
                if translation != message:
                    yield text[done:start], text[done:start]
                    translation = translation.strip()
                    has_stop = message.rstrip().endswith(".") and translation.endswith(("。", "."))
                    yield translation[:-1] if has_stop else translation, text[start:end]
                    done = end
                    break
    yield text[done:], text[done:]


def _stands_alone(message: Message, text: str, start: int, end: int) -> bool:
    """Whether the message was put here, and is not just the same words inside a command or a server's reply."""
    before = text[max(0, start - 20) : start]
    if text[start].isupper() and message.lstrip()[0].islower() and not _SENTENCE_BEFORE.search(before):
        return False
    if text.count(" ", start, end) >= _LONG:
        return not (text[end - 1].isalnum() and re.match(r"[.:/-]?\w", text[end : end + 2], re.ASCII))
    begins = text[start] in ",;:.(" or _BREAK_BEFORE.search(before)
    return bool(begins and (text[end - 1] in ",;:?!)" or _BREAK_AFTER.match(text, end)))


def _join(pieces: Sequence[tuple[str, str]]) -> str:
    """Joins (translation, English) pieces. Punctuation between them becomes Chinese next to a translation."""
    pieces = [piece for piece in pieces if piece[0]]
    changed = [False, *(new != old for new, old in pieces), False]
    result = ""
    for index, (text, _) in enumerate(pieces):
        if not changed[index + 1]:
            mark = re.match(r"([,;:.?])(?: (?! )|(?=\s)|$)", text) if changed[index] else None
            if mark and (is_wide(result[-1]) or text[mark.end() :].strip() or index + 1 < len(pieces)):
                text = ("" if result[-1] in "。？" else _WIDE_MARKS[mark[1]]) + text[mark.end() :]
            if changed[index + 2] and text[-2:-1] in _WIDE_MARKS and text[-1] == " ":
                text = text[:-2] + _WIDE_MARKS[text[-2]]
        if result[-1:] == " " and result[-2:-1] in tuple("，；：。？") and changed[index + 1]:
            result = result[:-1]
        elif changed[index] and result.endswith(("。", "：")) and re.match(r" \S", text):
            text = text[1:]
        result = concatenated((result, text))
    return result
