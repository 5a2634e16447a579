"""The pages of ``redkeep explain``: one for each rule of ``redkeep check``, and some on how Redis and Redkeep work.

They are Markdown files, ``pages/<language>/<topic>.md``. The first line is the title, the next paragraph the summary; five
headings follow. If a translation is missing, the English page is shown, with a note.
"""

from __future__ import annotations

import difflib
from importlib.resources import files
from typing import Any, Final

from redkeep.errors import UsageError
from redkeep.messages import joined, tr
from redkeep.messages.columns import join_lines
from redkeep.messages.language import language as terminal_language
from redkeep.model.advice import Run
from redkeep.model.values import Value

#: Supported languages, each with the note shown when a page falls back to English.
LANGUAGES: Final = {"en": "", "zh": "本页暂无中文译文，以下为英文原文。"}
_ENGLISH = "en"
#: Ends the fix on every page that mentions CONFIG REWRITE; ``redkeep.model.doctor.configrewrite`` has the reason.
_REWRITE_CAUTION = {
    "en": """
If a module or a user comes from the server's command line or an included file,
edit the file by hand: after `CONFIG REWRITE` the server would not start again.
""",
    "zh": """
如果某个模块或用户来自命令行或被包含的文件，请手工编辑配置文件：
执行 `CONFIG REWRITE` 之后，节点将无法再次启动。
""",
}
#: A name that a release accepted -> the page.
_ALIASES = {"recover": "second-computer"}


class Page(Value):
    """One page. ``lang`` is the language of ``text``. If the user asked for another language, ``note`` says so."""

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
        return join_lines(paragraphs[1].splitlines()) if len(paragraphs) > 1 else ""

    def as_json(self) -> dict[str, Any]:
        return self.as_dict("topic", "lang", "title", "summary", "text", "note")


def page(topic: str, lang: str = _ENGLISH) -> Page:
    """Returns a page. Raises ``UsageError`` for an unknown topic, and suggests similar ones."""
    known = topics()
    wanted = topic.strip().lower().replace("_", "-")
    wanted = _ALIASES.get(wanted, wanted)
    if wanted not in known:
        similar_topics = difflib.get_close_matches(wanted, known, n=3, cutoff=0.6)
        hint = (
            tr("did you mean {names}?", names=joined(" " + tr("or") + " ", similar_topics))
            if similar_topics
            else tr("{explain} lists the pages", explain=Run("explain"))
        )
        raise UsageError(
            tr("there is no page about {topic!r}", topic=topic), where="redkeep explain", next=hint
        )
    return _page(wanted, lang)


def pages(lang: str = _ENGLISH) -> list[Page]:
    return [_page(topic, lang) for topic in topics()]


def topics() -> list[str]:
    names = (entry.name for entry in files("redkeep").joinpath("pages", _ENGLISH).iterdir())
    return sorted(name.removesuffix(".md") for name in names if name.endswith(".md"))


def language(wanted: str | None) -> str:
    """Returns ``wanted``, or by default the language of the terminal."""
    if wanted is None:
        return terminal_language()
    if wanted not in LANGUAGES:
        hint = tr("one of {languages}", languages=", ".join(LANGUAGES))
        raise UsageError(
            tr("no pages in {wanted!r}", wanted=wanted), where="redkeep explain --lang", next=hint
        )
    return wanted


def _page(topic: str, lang: str) -> Page:
    folder, note = files("redkeep").joinpath("pages"), ""
    if not folder.joinpath(lang, f"{topic}.md").is_file():
        note = LANGUAGES.get(lang) or f"There is no page in {lang!r}; this is the English one."
        lang = _ENGLISH
    text = folder.joinpath(lang, f"{topic}.md").read_text(encoding="utf-8")
    if "CONFIG REWRITE" in text:
        body, heading, prevention = text.rpartition("\n## ")
        text = body + _REWRITE_CAUTION[lang] + heading + prevention
    return Page(topic, lang, text, note)
