"""Renders self-contained HTML reports, without scripts or external resources, from the templates in ``reports/``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from redkeep.messages.language import CHINESE, language
from redkeep.templating import templates


def page(template: str, title: str, values: Mapping[str, Any]) -> str:
    """Returns a whole page from the template of this name. The ``values`` are escaped, and marked texts are translated."""
    lang = "zh-CN" if language() == CHINESE else "en"
    return templates("cli/reports", html=True).get_template(template).render(values, title=title, lang=lang)
