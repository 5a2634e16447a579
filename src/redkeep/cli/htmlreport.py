"""Renders self-contained HTML reports, without scripts or external resources, from the templates in ``reports/``."""

from __future__ import annotations

from collections.abc import Mapping
from html import escape
from importlib.resources import files
from typing import Any

from redkeep.clients.template import render
from redkeep.messages.language import CHINESE, language
from redkeep.messages.translation import translated_if_marked


class Html(str):
    """A value that is HTML already."""

    __slots__ = ()


def page(template: str, title: str, values: Mapping[str, Any]) -> str:
    """Returns a whole page from the template of this name.

    The ``values`` are escaped, unless they are ``Html``. Marked texts are translated.
    """
    lang = "zh-CN" if language() == CHINESE else "en"
    folder = files("redkeep.cli") / "reports"
    style = (folder / "style.css").read_text("utf-8")
    body = render((folder / template).read_text("utf-8"), _escaped({**values, "title": title}))
    return (
        f"<!doctype html><html lang={lang}><head><meta charset=utf-8>"
        "<meta name=viewport content='width=device-width, initial-scale=1'>"
        f"<title>{_escaped(title)}</title><style>{style}</style></head><body>\n{body}</body></html>\n"
    )


def _escaped(value: Any) -> Any:
    if isinstance(value, Mapping):
        return {name: _escaped(item) for name, item in value.items()}
    if isinstance(value, list):
        return list(map(_escaped, value))
    return (
        escape(translated_if_marked(value))
        if isinstance(value, str) and not isinstance(value, Html)
        else value
    )
