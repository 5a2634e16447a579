"""``Value``: a base class for frozen dataclasses that are fast to import.

``dataclass`` compiles six functions for each class, which takes 1 ms per class. A Redkeep command uses only a third of the
classes that it imports. So ``Value`` sets up a class on its first instantiation, and compiles only ``__init__``.
"""

from __future__ import annotations

import threading
from dataclasses import MISSING, Field, FrozenInstanceError, dataclass, field, fields
from operator import attrgetter
from typing import Any, ClassVar, dataclass_transform

#: Two threads might create the first instance of a class at the same time, for example while they import modules.
_SETUP_LOCK = threading.RLock()


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
class Value:
    """``class Point(Value)`` is like ``@dataclass(frozen=True) class Point``."""

    _compared_values: ClassVar[Any]

    def __init_subclass__(cls) -> None:
        cls.__init__ = _lazy_init  # type: ignore[method-assign]

    def __eq__(self, other: object) -> bool:
        if type(other) is not type(self):
            return NotImplemented
        return bool(self._compared_values(self) == self._compared_values(other))

    def __hash__(self) -> int:
        return hash(self._compared_values(self))

    def __repr__(self) -> str:
        shown: tuple[Field[Any], ...] = fields(self)  # type: ignore[arg-type]  # subclasses are dataclasses
        parts = ", ".join(f"{f.name}={getattr(self, f.name)!r}" for f in shown if f.repr)
        return f"{type(self).__qualname__}({parts})"

    def as_json(self) -> dict[str, Any]:
        """Returns all fields. Subclasses override this method if their JSON has other keys."""
        return self.as_dict(*(f.name for f in fields(self)))  # type: ignore[arg-type]

    def as_dict(self, *names: str) -> dict[str, Any]:
        """Returns these attributes as JSON values. Rounds ``*_ms`` floats to one decimal place, and others to three."""
        return {name: _as_json(getattr(self, name), 1 if name.endswith("_ms") else 3) for name in names}

    def __setattr__(self, name: str, value: object) -> None:
        raise FrozenInstanceError(f"cannot assign to field {name!r}")

    def __delattr__(self, name: str) -> None:
        raise FrozenInstanceError(f"cannot delete field {name!r}")


def _as_json(value: Any, digits: int) -> Any:
    if hasattr(value, "as_json"):
        return value.as_json()
    if isinstance(value, list | tuple):
        return [_as_json(part, digits) for part in value]
    return round(value, digits) if isinstance(value, float) else value


def _lazy_init(self: Any, *args: Any, **kwargs: Any) -> None:
    with _SETUP_LOCK:
        for cls in reversed(type(self).__mro__):
            if issubclass(cls, Value) and cls is not Value and cls.__init__ is _lazy_init:
                _set_up(cls)
    type(self).__init__(self, *args, **kwargs)


def _set_up(cls: Any) -> None:
    cls.__doc__ = cls.__doc__ or cls.__name__  # or else dataclass builds a docstring, which is slow
    dataclass(init=False, repr=False, eq=False)(cls)
    all_fields = fields(cls)
    cls._compared_values = attrgetter(*(f.name for f in all_fields if f.compare))
    cls.__init__ = _compile_init(all_fields)  # set last, so other threads see a complete class


def _compile_init(all_fields: tuple[Field[Any], ...]) -> Any:
    """Compiles an ``__init__`` that takes the fields by position or by name, like that of a dataclass."""
    namespace: dict[str, Any] = {"_put": object.__setattr__, "_MISSING": MISSING}
    parameters, body = ["self"], []
    for f in all_fields:
        value = f.name
        if f.default_factory is not MISSING:
            namespace[f"factory_{f.name}"] = f.default_factory
            value = f"factory_{f.name}() if {f.name} is _MISSING else {f.name}"
        namespace[f"default_{f.name}"] = f.default
        optional = f.default is not MISSING or f.default_factory is not MISSING
        parameters.append(f"{f.name}=default_{f.name}" if optional else f.name)
        body.append(f"_put(self, {f.name!r}, {value})")
    exec(f"def __init__({', '.join(parameters)}):\n {'; '.join(body)}", namespace)  # noqa: S102  names of fields only
    return namespace["__init__"]
