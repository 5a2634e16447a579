"""``Value``: the base class of Redkeep's frozen dataclasses, and their JSON.

``dataclass`` takes a millisecond for each class, and a command uses only a third of the classes that it imports. So a
class gets its methods at its first instance, or when ``dataclasses`` first asks for its fields.
"""

from __future__ import annotations

import threading
from dataclasses import dataclass, field, fields
from typing import Any, Self, dataclass_transform

_GENERATED: set[type] = set()
_GENERATING = threading.RLock()


def _generate(cls: type) -> None:
    with _GENERATING:
        if cls not in _GENERATED:
            cls.__doc__ = cls.__doc__ or cls.__name__  # or else dataclass builds a docstring, which is slow
            dataclass(frozen=True)(cls)
            _GENERATED.add(cls)  # last, so that other threads see only a complete class


class _FieldsOnFirstUse:
    def __get__(self, instance: object, cls: Any) -> Any:
        _generate(cls)  # which replaces this descriptor
        return cls.__dataclass_fields__


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
class Value:
    """``class Point(Value)`` is ``@dataclass(frozen=True) class Point``."""

    def __init_subclass__(cls) -> None:
        cls.__dataclass_fields__ = _FieldsOnFirstUse()  # type: ignore[attr-defined]

    def __new__(cls, *_arguments: Any, **_options: Any) -> Self:
        if cls not in _GENERATED:
            _generate(cls)
        return super().__new__(cls)

    def as_json(self) -> dict[str, Any]:
        """Returns all fields. Subclasses override this method if their JSON has other keys."""
        return self.as_dict(*(f.name for f in fields(self)))  # type: ignore[arg-type]

    def as_dict(self, *names: str) -> dict[str, Any]:
        """Returns these attributes as JSON values. Rounds ``*_ms`` floats to one decimal place, and others to three."""
        return {name: _as_json(getattr(self, name), 1 if name.endswith("_ms") else 3) for name in names}


def _as_json(value: Any, digits: int) -> Any:
    if hasattr(value, "as_json"):
        return value.as_json()
    if isinstance(value, list | tuple):
        return [_as_json(part, digits) for part in value]
    return round(value, digits) if isinstance(value, float) else value
