"""Marks texts for translation.

``tr`` returns the English text, so that code, JSON, logs and stored records are the same in every language. Only
what is shown to the user is translated, by ``translation.py``. The catalogue is ``translations/zh_CN.po``.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property
from string import Formatter

from redkeep.messages.language import ENGLISH, language
from redkeep.messages.text import Commands, Text, commands_of, concatenated, plain


class Message(Text):
    """An English text that keeps what it was made of: a template and its values, or other texts."""

    template = ""
    context = ""
    #: set only if the translation is not in the catalogue
    translation = ""
    values: Mapping[str, object] = {}
    parts: tuple[str, ...] = ()

    @cached_property
    def commands(self) -> Commands:
        text = concatenated(self.parts or self._filled_in())
        # A value, such as a list, can change after the text was made.
        return commands_of(text) if text == self else ()

    def _filled_in(self) -> Iterator[str]:
        formatter = Formatter()
        for literal, name, spec, conversion in formatter.parse(self.template) if self.values else ():
            yield literal
            if name:
                value = formatter.convert_field(formatter.get_field(name, (), self.values)[0], conversion)
                yield format(value, formatter.vformat(spec or "", (), self.values))

    def __add__(self, other: str) -> str:
        return joined("", (self, other))

    def __radd__(self, other: str) -> str:
        return joined("", (other, self))

    def format(self, *positional: object, **values: object) -> str:
        """Fills in a template that was marked without its values."""
        if positional or not values or self.values or self.parts:
            return super().format(*positional, **values)
        return tr(self.template, **values)


def tr(template: str, /, **values: object) -> str:
    """Marks a text, and fills in its values as ``str.format`` does. Without values, braces are ordinary characters.

    ``tr(node.role)`` works for the words in ``vocabulary.py``.
    """
    if not values and (isinstance(template, Message) or commands_of(template)):
        return template
    message = Message(template.format_map(values) if values else template)
    message.template, message.values = template, values
    return _remember(message)


def trn(singular: str, plural: str, count: float, /, **values: object) -> str:
    """Like ``tr``, for a text that depends on a number. The number is the value ``{count}``."""
    return tr(singular if count == 1 else plural, count=count, **values)


def tr_in(context: str, text: str, /) -> str:
    """Like ``tr``, for a word that is translated differently in this context than elsewhere."""
    message = Message(text)
    message.template, message.context = text, context
    return message


def with_translation(text: str, translation: str) -> str:
    """Like ``tr``, for a text from a page. Its translation is on the Chinese page, and not in the catalogue."""
    message = Message(text)
    message.template, message.translation = text, translation
    return _remember(message)


def joined(separator: str, texts: Iterable[str]) -> str:
    """Like ``separator.join(texts)``, but keeps the commands, and single words stay translatable."""
    parts = [part for text in texts for part in (separator, text)][1:]
    if not any(isinstance(part, Message) for part in parts):
        return concatenated(parts)
    message = Message("".join(parts))
    message.parts = tuple(filter(None, parts))
    return message if "\n" in message else _remember(message)


#: The latest messages by ``lookup_key``. With them, a message is still found after it became a part of a plain string.
#: Single words are left out, because a key or a host can have the same name.
RECENT: dict[str, Message] = {}
#: The first characters of these keys -> their lengths.
LENGTHS: dict[str, set[int]] = {}
#: Number of first characters in ``LENGTHS``.
START = 3
#: Enough for the findings of a check of 200 nodes.
_MAX_RECENT = 30_000


def lookup_key(text: str) -> str:
    """Returns the text without what changes when it becomes a sentence: the first capital, and the full stop."""
    text = plain(text).strip().removesuffix(".")
    return text[:1].lower() + text[1:]


def _remember(message: Message) -> Message:
    if language() != ENGLISH and " " in (key := lookup_key(message)):
        if len(RECENT) >= _MAX_RECENT:  # keep constants: they are made only once
            for old in [key for key, old in RECENT.copy().items() if old.values or old.parts][
                : _MAX_RECENT // 2
            ]:
                RECENT.pop(old, None)
        RECENT.pop(key, None)
        RECENT[key] = message
        LENGTHS.setdefault(key[:START], set()).add(len(key))
    return message
