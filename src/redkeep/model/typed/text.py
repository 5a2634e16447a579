"""Reads text as people type it, and as editors and spreadsheets save it: encodings, full-width characters, numbers.

Every file that a user writes goes through ``decode``. Use ``plain`` on keywords, numbers and addresses only, never on
passwords or other free text.
"""

from __future__ import annotations

import codecs
import re
from contextlib import suppress
from typing import TYPE_CHECKING

from redkeep.messages import tr

if TYPE_CHECKING:
    from decimal import Decimal

#: Byte order mark -> encoding. UTF-32 is first, because its mark begins like that of UTF-16.
_MARKS = {
    codecs.BOM_UTF32_LE: "utf-32-le",
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
    codecs.BOM_UTF8: "utf-8",
}
#: Characters that look like a space, and characters that cannot be seen. Web pages and input methods insert them.
SPACES = " \t\u00a0\u2002\u2003\u2007\u2009\u202f\u3000"
INVISIBLE = "\u200b\u200e\u200f\u2060\ufeff"
DASHES = "\u2010\u2011\u2012\u2013\u2014\u2212"
#: Opening quotes of word processors and input methods, and the closing quotes that go with them.
QUOTES = {"“": "”“", "”": "”", "„": "“”", "‘": "’‘", "’": "’", "＂": "＂", "＇": "＇", "「": "」", "«": "»"}
_PLAIN: dict[int, int | str | None] = {
    **{code: code - 0xFEE0 for code in range(0xFF01, 0xFF5F)},  # full-width ASCII
    **dict.fromkeys(map(ord, SPACES), " "),
    **dict.fromkeys(map(ord, INVISIBLE)),
    **dict.fromkeys(map(ord, DASHES), "-"),
    **str.maketrans("。、【】×", ".,[]x"),
}
_YES_NO = {
    **dict.fromkeys(("true", "yes", "y", "on", "1", "是"), True),
    **dict.fromkeys(("false", "no", "n", "off", "0", "否"), False),
}

_CHINESE_ANSWERS = {
    **dict.fromkeys(("是", "是的", "好", "好的", "确认", "确定", "继续"), True),
    **dict.fromkeys(("否", "不", "不是", "不要", "取消"), False),
}


class NotText(ValueError):
    """The bytes are not text in a known encoding. ``line`` counts from 1."""

    def __init__(self, line: int) -> None:
        super().__init__(tr("line {line} is not text in UTF-8, UTF-16, GBK or Windows-1252", line=line))
        self.line = line


class AmbiguousNumber(ValueError):
    """A number such as ``1,500``, whose separator may mark thousands or decimals."""

    def __init__(self, text: str) -> None:
        whole, rest = re.split("[.,]", text)
        self.readings = whole + rest, f"{whole}.{rest}".rstrip("0").rstrip(".")
        first, second = self.readings
        super().__init__(tr("{text} may mean {first} or {second}", text=text, first=first, second=second))


def without_broken_characters(answer: str) -> str:
    """In a terminal without ``stty iutf8``, Backspace deletes only the last byte of a character. Removes the others.

    An answer that has nothing else stays as it is, so that it does not choose the default.
    """
    rest = answer.replace("\ufffd", "")
    return rest if rest.strip() else answer


def is_yes(answer: str) -> bool | None:
    """Reads the answer to a question with [yes/no]. Returns ``None`` if the question should be asked again.

    That is so for unknown words that are not ASCII: an input method can turn the keys y, e, s into other characters.
    """
    word = plain(without_broken_characters(answer)).strip().lower()
    return word in ("y", "yes") if word.isascii() else _CHINESE_ANSWERS.get(word.rstrip(".!"))


def decode(data: bytes) -> str:
    """Returns the text of a file, without a byte order mark and with \\n as line end. Raises ``NotText``."""
    text = _decode(data)[0]
    # Files that were joined have a mark in each part. DOS programs end a file with Ctrl-Z.
    return re.sub(r"(\r\r\n|\r\n?|\n)\ufeff?", "\n", text).lstrip("\ufeff").removesuffix("\x1a")


def encode_like(original: bytes, text: str) -> bytes:
    """Encodes changed text with the encoding, byte order mark and line ends of the original file."""
    old, encoding = _decode(original)
    line_end = re.search(r"\r\n?|\n", old)
    mark = "\ufeff" if old.startswith("\ufeff") else ""
    return (mark + text.replace("\n", line_end[0] if line_end else "\n")).encode(encoding)


def _decode(data: bytes) -> tuple[str, str]:
    encoding = next((name for mark, name in _MARKS.items() if data.startswith(mark)), None)
    if not encoding and b"\0" in data:  # in UTF-16, every second byte of ASCII text is zero
        encoding = "utf-16-le" if data[1::2].count(0) >= data[::2].count(0) else "utf-16-be"
        if data.count(0) < len(data) / 5:
            raise NotText(data.count(b"\n", 0, data.index(0)) + 1)
    try:
        return data.decode(encoding or "utf-8"), encoding or "utf-8"
    except UnicodeDecodeError as error:
        failure = NotText(data.count(b"\n", 0, error.start) + 1)
    damaged = data.decode("utf-8", "replace")
    is_mostly_utf8 = len(re.findall("[\u0800-\ufffc]", damaged)) > damaged.count("\ufffd")
    if not (encoding or is_mostly_utf8 or b"\xff" in data):  # 0xFF is common in binary files only
        for legacy in ("gb18030", "cp1252") if _looks_chinese(data) else ("cp1252", "gb18030"):
            with suppress(UnicodeDecodeError):
                return data.decode(legacy), legacy
    raise failure


def _looks_chinese(data: bytes) -> bool:
    """Whether many of the non-ASCII characters are common ones in GB18030. Most Western text is valid GB18030 too."""
    characters = re.findall(rb"[\x81-\xfe](?:[0-9][\x81-\xfe][0-9]|.)", data, re.DOTALL)
    common = [each for each in characters if len(each) == 4 or min(each) > 0xA0]
    return 3 * len(common) >= len(characters)


def unquoted(text: str) -> str:
    """Removes typographic quotes that enclose the whole text."""
    closing = QUOTES.get(text[:1], "")
    return text[1:-1] if len(text) > 1 and text[-1] in closing else text


def plain(text: str) -> str:
    """Replaces full-width and typographic characters with ASCII, and removes spaces and such quotes at both ends."""
    return unquoted(text.strip(SPACES + INVISIBLE)).translate(_PLAIN).strip()


def pasted(text: str) -> str:
    """Removes the spaces and quotes that were copied together with an address. Changes nothing inside it."""
    return text.strip(SPACES + INVISIBLE + "\r\n\"'`<>" + "".join((*QUOTES, *QUOTES.values())))


def yes_or_no(text: str) -> bool | None:
    """Reads ``yes``, ``Off``, ``TRUE`` and the like. Returns ``None`` for other words."""
    return _YES_NO.get(plain(text).lower())


def parse_number(text: str, decimal: str = "") -> Decimal:
    """Reads ``1.5``, ``1,5``, ``1.5e6``, ``1,500,000``, ``1 500,50`` or ``1'500``. Raises ``ValueError``.

    ``decimal`` is the decimal separator to assume for a number such as ``1,500`` or ``1.500``. Without it, such a
    number raises ``AmbiguousNumber``.
    """
    from decimal import Decimal  # slow to import

    number = plain(text).lower().removeprefix("+")
    if not decimal and re.fullmatch(r"[1-9][0-9]{0,2}[.,][0-9]{3}", number):
        raise AmbiguousNumber(number)
    for point in ",." if decimal == "," else ".,":
        separator = "[ '’_.]" if point == "," else "[ '’_,]"
        grouped = rf"[1-9]\d{{0,2}}({separator})\d{{3}}(?:\1\d{{3}}){{0,4}}"
        match = re.fullmatch(
            rf"(?:{grouped}|\d{{1,18}}|(?=[{point}]\d))(?:[{point}]\d{{1,18}})?(?:e[-+]?\d{{1,2}})?",
            number,
            re.ASCII,
        )
        if match and (value := Decimal(number.replace(match[1] or " ", "").replace(point, "."))) < 10**18:
            return value
    raise ValueError(tr("not a number: {text}", text=text))
