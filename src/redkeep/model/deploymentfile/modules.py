"""An entry of ``modules`` in the deployment file: the name of a maker's module, or a file with its arguments."""

from __future__ import annotations

import posixpath
from typing import Annotated, Any

from pydantic import AfterValidator, BeforeValidator, Field, StrictStr, model_serializer, model_validator

from redkeep.messages import tr
from redkeep.model.deploymentfile.hosts import SpecModel
from redkeep.model.deploymentfile.problems import BadValue
from redkeep.model.modules.installed import ARGUMENT, MAKERS_FILES, PATH

MAX_MODULES, MAX_ENTRY_LENGTH = 16, 900
#: The names of the products, and those in MODULE LIST.
_OTHER_NAMES = {
    **dict.fromkeys(("rejson", "redisjson", "valkeyjson"), "json"),
    **dict.fromkeys(("redisearch", "redissearch", "valkeysearch", "ft"), "search"),
    **dict.fromkeys(("redisbloom", "valkeybloom", "bf"), "bloom"),
    "redistimeseries": "timeseries",
}


def _name_or_path(word: str) -> str:
    if word.startswith("/"):
        path = posixpath.normpath("/" + word.lstrip("/"))
        if not PATH.fullmatch(path):
            hint = tr("put the file at a path of letters, digits and / . _ -, such as /opt/modules/x.so")
            raise BadValue(tr("a server cannot save this path of a module: {path!r}", path=word[:80]), hint)
        return path
    name = "".join(c for c in word.lower() if c not in "-_ ")
    if _OTHER_NAMES.get(name, name) not in MAKERS_FILES:
        hint = tr("write json, search, bloom or timeseries, or a file's absolute path on the hosts")
        raise BadValue(tr("unknown module: {name}", name=word[:80]), hint)
    return _OTHER_NAMES.get(name, name)


def _argument(value: Any) -> str:
    word = str(value).lower() if isinstance(value, bool) else str(value)
    if not isinstance(value, str | int) or not ARGUMENT.fullmatch(word):
        hint = tr(
            "write each word as an item of its own, without spaces, quotes and backslashes: [LIMIT, 10]"
        )
        raise BadValue(tr("a server cannot save this argument of a module: {word!r}", word=word[:80]), hint)
    return word


class ModuleSpec(SpecModel):
    """A module that is on all hosts as a file."""

    path: Annotated[StrictStr, AfterValidator(_name_or_path)] = Field(
        description="Its absolute path on the hosts."
    )
    args: tuple[
        Annotated[str, BeforeValidator(_argument, json_schema_input_type=str | float | bool)], ...
    ] = Field(default=(), description="Its arguments, as after the path in a line `loadmodule`.")

    @model_validator(mode="before")
    @classmethod
    def _from_entry(cls, data: Any) -> Any:
        if isinstance(data, dict):
            return {key: value for key, value in data.items() if value is not None}
        if isinstance(data, ModuleSpec):
            return data
        path, *args = str(data).split() if str(data).startswith("/") else [str(data)]
        return {"path": _name_or_path(path), "args": args}

    @model_validator(mode="after")
    def _check(self) -> ModuleSpec:
        if self.args and self.path in MAKERS_FILES:
            raise BadValue(
                tr("not an absolute path: {path}", path=self.path),
                tr("with `args`, write the file's path on the hosts"),
            )
        if len(self.entry().encode()) > MAX_ENTRY_LENGTH:
            what = tr("a module's path and arguments may have at most {limit} bytes", limit=MAX_ENTRY_LENGTH)
            raise BadValue(what, tr("correct or remove it in the deployment file"))
        return self

    @model_serializer
    def entry(self) -> str:
        """Returns the form in which the hosts record it: ``json``, or ``/opt/x.so LIMIT 10``."""
        return " ".join([self.path, *self.args])
