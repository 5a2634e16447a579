"""The Jinja2 settings of all templates: client settings, HTML reports, REBUILD.md and runbooks."""

from __future__ import annotations

from collections.abc import Callable
from importlib.resources import files
from typing import TYPE_CHECKING

from redkeep.messages.translation import translated_if_marked

if TYPE_CHECKING:
    from jinja2 import Environment


def templates(folder: str, *, html: bool = False, edit: Callable[[str], str] = str) -> Environment:
    """Returns the templates in this folder of the package. A name without a value is an error.

    With ``html``, values are escaped, and marked texts are translated. ``edit`` changes a template before it is parsed.
    """
    # Imported here, because the hosts run Redkeep's jobs without Jinja2.
    from jinja2 import Environment, FunctionLoader, StrictUndefined

    return Environment(
        loader=FunctionLoader(lambda name: edit((files("redkeep") / folder / name).read_text("utf-8"))),
        autoescape=html,  # noqa: S701  the others are source code and Markdown
        finalize=translated_if_marked if html else None,
        undefined=StrictUndefined,
        trim_blocks=True,
        keep_trailing_newline=True,
    )
