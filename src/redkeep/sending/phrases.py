"""The parts from which all messages are made, in the language of the alerts."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from datetime import datetime

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.recognition import recognized
from redkeep.messages.translation import translated


class Phrases:
    def __init__(self, language: str = "en") -> None:
        self._language = language
        self._chinese = language == "zh"
        marks = ("", "。", "：", "；") if self._chinese else (" ", ".", ": ", "; ")
        self._space, self._full_stop, self._colon, self._semicolon = marks

    def tr(self, template: str, /, **values: object) -> str:
        """Marks a text like ``tr``, and translates it at once."""
        return translated(tr(template, **values), self._language)

    def translated(self, text: str) -> str:
        return translated(text, self._language)

    def quoted(self, text: str) -> str:
        """Translates what another process said: a command of Redkeep, or the reader of the servers' logs."""
        return translated(recognized(text, self._language), self._language)

    def sentence(self, text: str) -> str:
        return capitalized(text) + self._full_stop

    def titled(self, title: str, text: str) -> str:
        return title + self._colon + text

    def names(self, names: Collection[str]) -> str:
        return "、".join([*names][:3]) + " 等" * (len(names) > 3) if self._chinese else listed(names, 3)

    def shards(self, shards: Iterable[int]) -> str:
        """Formats shard numbers. Shard 0 stands for an unsharded deployment, and is called "the primary"."""
        numbers = [str(shard) for shard in sorted(shards)]
        if numbers == ["0"]:
            return self.tr("the primary")
        names = listed(numbers, 8)
        if self._chinese:  # a space between a digit and the Chinese character that follows
            names = "、".join(numbers[:8]) + (f" 等 {len(numbers)} 个" if len(numbers) > 8 else " ")
        return (
            self.tr("shards {numbers}", numbers=names)
            if len(numbers) > 1
            else self.tr("shard {numbers}", numbers=names)
        )

    def no_writes(self, shards: Collection[int], *, unreachable: bool = False) -> str:
        if unreachable:
            return self.tr("none of its hosts can be reached")
        if len(shards) > 1:
            return self.tr("{shards} take no writes", shards=self.shards(shards))
        return self.tr("{shards} takes no writes", shards=self.shards(shards))


def capitalized(text: str) -> str:
    return text[:1].upper() + text[1:]


def clock_time(at: float) -> str:
    return f"{datetime.fromtimestamp(at):%H:%M:%S}"
