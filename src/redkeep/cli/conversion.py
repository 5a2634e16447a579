"""Converts the words of the command line to the types of their parameters.

Typer would load pydantic for that. Help and completion must be quick without it, and ``watch`` would keep it in memory.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import typer


def type_name(param: Any) -> str:
    """Returns ``choice``, ``path``, ``int``, ``int range``, ``float``, ``float range``, ``bool`` or ``str``."""
    described = param.type_descriptor
    if described.is_choice:
        return "choice"
    name: str = described.item_type.__name__.lower()
    return f"{name} range" if described.parameter_info.has_number_range else name


class Conversion:
    """Takes the place of a parameter's ``RuntimeParam``."""

    def coerce(self, value: Any, param: Any, ctx: Any) -> Any:
        if value is None:
            return None
        try:
            if param.type_descriptor.is_variadic:
                return [_converted(each, param) for each in value]
            return _converted(value, param)
        except ValueError as error:
            raise typer.BadParameter(str(error), ctx=ctx, param=param) from None


def _converted(value: Any, param: Any) -> Any:
    """``messages/vocabulary.py`` has the errors' texts."""
    described, name = param.type_descriptor, type_name(param)
    if name == "choice":
        if value.casefold() not in described.choices:
            raise ValueError(f"{value!r} is not one of {', '.join(map(repr, described.choices))}.")
        return value.casefold()
    if name == "path":
        if described.parameter_info.readable and os.access(value, os.F_OK) and not os.access(value, os.R_OK):
            raise ValueError(f"Path {typer.format_filename(value)!r} is not readable.")
        return Path(value)
    if name in ("bool", "str"):
        return value
    try:
        number = described.item_type(value)
    except ValueError:
        raise ValueError(f"{value!r} is not a valid {name}.") from None
    least, most = described.parameter_info.min, described.parameter_info.max
    if (least is not None and number < least) or (most is not None and number > most):
        limits = f"x>={least}" if most is None else f"x<={most}" if least is None else f"{least}<=x<={most}"
        raise ValueError(f"{number} is not in the range {limits}.")
    return number
