"""Finds the declaration of a dotted key, such as ``settings.hz`` or ``hosts.sz-1.zone``."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any, get_args, get_origin

from pydantic import BaseModel
from pydantic.fields import FieldInfo

from redkeep.model.deploymentfile.affects import ALL_HOSTS, REACH, Affects
from redkeep.model.deploymentfile.hosts import keys_of
from redkeep.model.deploymentfile.spec import Spec

#: The parts of a key. The name of a host, an account or a setting has no declaration.
KeyPath = list[tuple[str, FieldInfo | None]]


def path_of(key: str, section: type[BaseModel] = Spec) -> KeyPath:
    """Empty if this version does not know the key."""
    name, _, rest = key.partition(".")
    field = keys_of(section).get(name)
    if field is None or not rest:
        return [(name, field)] if field else []
    kinds = [*kinds_in(field.annotation)]
    inner = next((kind for kind in kinds if isinstance(kind, type) and issubclass(kind, BaseModel)), None)
    if Mapping not in kinds and not (inner and tuple in kinds):
        return [(name, field), *below] if inner and (below := path_of(rest, inner)) else []
    parts = rest.split(".")  # the name of an account can have dots
    for length in range(1, len(parts)):
        if inner and (below := path_of(".".join(parts[length:]), inner)):
            return [(name, field), (".".join(parts[:length]), None), *below]
    return [(name, field), (rest, None)]


def kinds_in(annotation: Any) -> Iterator[Any]:
    """Yields the types that an annotation is made of, and the values of its literals."""
    yield get_origin(annotation) or annotation
    for inner in get_args(annotation):
        yield from kinds_in(inner)


@cache
def affects(key: str) -> Affects:
    """A key that this version does not know needs all hosts."""
    found = ALL_HOSTS
    for _, field in path_of(key):
        for declared in field.metadata if field else ():
            if isinstance(declared, Affects):
                found = (found & ~REACH if declared & REACH else found) | declared
    return found
