"""The pages of ``redkeep explain``: one for each rule of the doctor, and some on how the engines and Redkeep work.

They are Markdown files, ``pages/<language>/<topic>.md``. The first line is the title, the next paragraph the summary; five
headings follow. If a translation is missing, the English page is shown, with a note.
"""

from __future__ import annotations

import difflib
from collections.abc import Mapping
from importlib.resources import files
from typing import Any, Final

from redkeep.errors import UsageError
from redkeep.model.values import Value

#: Supported languages, each with the note shown when a page falls back to English.
LANGUAGES: Final = {"en": "", "zh": "本页暂无中文译文，以下为英文原文。"}
_ENGLISH = "en"
_LOCALE_VARIABLES = ("LC_ALL", "LC_MESSAGES", "LANG")


class Page(Value):
    """One page. ``lang``: the language of ``text``. ``note``: set if that is not the requested language."""

    topic: str
    lang: str
    text: str
    note: str = ""

    @property
    def title(self) -> str:
        return self.text.split("\n", 1)[0].removeprefix("# ").strip()

    @property
    def summary(self) -> str:
        """The paragraph after the title, on one line."""
        paragraphs = self.text.split("\n\n", 2)
        lines = paragraphs[1].splitlines() if len(paragraphs) > 1 else []
        return join_lines(lines)

    def as_json(self) -> dict[str, Any]:
        shown = {"topic": self.topic, "lang": self.lang, "title": self.title, "summary": self.summary}
        return shown | {"text": self.text, "note": self.note}


def explain(topic: str, lang: str = _ENGLISH) -> str:
    """Returns the page as Markdown, preceded by its note, if any."""
    result = page(topic, lang)
    return f"{result.note}\n\n{result.text}" if result.note else result.text


def page(topic: str, lang: str = _ENGLISH) -> Page:
    """Returns a page. Raises ``UsageError`` for an unknown topic, and suggests similar ones."""
    known = topics()
    wanted = topic.strip().lower().replace("_", "-")
    if wanted not in known:
        near = difflib.get_close_matches(wanted, known, n=3, cutoff=0.6)
        hint = f"did you mean {' or '.join(near)}?" if near else "redkeep explain lists the pages"
        raise UsageError(f"no page on {topic!r}", where="redkeep explain", next=hint)
    return _page(wanted, lang)


def pages(lang: str = _ENGLISH) -> list[Page]:
    """Returns all pages, sorted by topic."""
    return [_page(topic, lang) for topic in topics()]


def topics() -> list[str]:
    """Returns all topics in alphabetical order."""
    names = (entry.name for entry in files("redkeep").joinpath("pages", _ENGLISH).iterdir())
    return sorted(name.removesuffix(".md") for name in names if name.endswith(".md"))


def language(wanted: str | None, environment: Mapping[str, str]) -> str:
    """Returns ``wanted``, or by default the language of the locale."""
    if wanted is not None:
        if wanted not in LANGUAGES:
            raise UsageError(
                f"no pages in {wanted!r}",
                where="redkeep explain --lang",
                next=f"one of {', '.join(LANGUAGES)}",
            )
        return wanted
    locale = next((value for name in _LOCALE_VARIABLES if (value := environment.get(name))), "")
    return "zh" if locale.lower().startswith("zh") else _ENGLISH


def join_lines(lines: list[str]) -> str:
    """Joins lines with a space, except next to Chinese characters and punctuation."""
    joined = ""
    for line in filter(None, (line.strip() for line in lines)):
        joined += (" " if joined and not (_wide(joined[-1]) or _wide(line[0])) else "") + line
    return joined


def _page(topic: str, lang: str) -> Page:
    text = _read(lang, topic)
    if text is not None:
        return Page(topic, lang, text)
    note = LANGUAGES.get(lang) or f"There is no page in {lang!r}; this is the English one."
    return Page(topic, _ENGLISH, _read(_ENGLISH, topic) or "", note)


def _wide(character: str) -> bool:
    return character >= "\u2e80"


def _read(lang: str, topic: str) -> str | None:
    entry = files("redkeep").joinpath("pages", lang, f"{topic}.md")
    return entry.read_text(encoding="utf-8") if entry.is_file() else None
