"""Converts pydantic's errors to readable ``Problem`` values."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, get_args

from redkeep.model.deploymentfile.yamltext import KeyPath, Problem
from redkeep.model.engine import Flavor, Source

#: A value below this key might be a password that the user wrote there by mistake, so messages never show it.
_SECRET_KEY = "passwords"

#: Maximum number of known keys that a message lists.
_MAX_LISTED = 8

#: A whole number in a notation that the deployment file does not accept, such as ``007``.
_REJECTED_NUMBER = re.compile(r"0+(\d[\d_]{0,18})(?:\.0*)?", re.ASCII)
#: A value that users wrongly write as ``engine: valkey`` -> the key that it belongs under, such as ``flavor``.
_ENGINE_KEYS = dict.fromkeys(get_args(Flavor), "flavor") | dict.fromkeys(get_args(Source), "source")

#: Type of a pydantic error -> the description of the expected value.
_EXPECTED_TYPES = {
    "int_type": "a whole number",
    "bool_type": "true or false",
    "string_type": "text",
    "tuple_type": "a list",
    "dict_type": "a mapping (key: value)",
    "model_type": "a mapping (key: value)",
    "model_attributes_type": "a mapping (key: value)",
}


class BadValue(ValueError):
    """A value that a validator refuses: what is wrong, and what to write instead."""

    def __init__(self, what: str, next: str = "") -> None:
        super().__init__(what)
        self.what = what
        self.next = next


class Conflicts(ValueError):
    """Several problems found at once; their paths are relative to the value that was validated."""

    def __init__(self, problems: list[Problem]) -> None:
        super().__init__("; ".join(problem.what for problem in problems))
        self.problems = problems


def problems_of(
    errors: Iterable[Mapping[str, Any]], valid_keys: Mapping[str, Iterable[str]]
) -> Iterator[Problem]:
    """``valid_keys`` maps each section's dotted path, without list indexes, to its keys. The top level is ``""``."""
    for error in errors:
        path: KeyPath = tuple(error["loc"])
        cause = (error.get("ctx") or {}).get("error")
        if isinstance(cause, Conflicts):
            yield from (Problem(path + inner.path, inner.what, inner.next) for inner in cause.problems)
        elif isinstance(cause, BadValue):
            yield Problem(path, cause.what, cause.next)
        else:
            yield _problem(path, error, valid_keys)


def _problem(path: KeyPath, error: Mapping[str, Any], valid_keys: Mapping[str, Iterable[str]]) -> Problem:
    kind, ctx, name = error["type"], error.get("ctx") or {}, str(path[-1]) if path else ""
    value_suffix = "" if path and path[0] == _SECRET_KEY else f": {shorten(error['input'])}"
    if kind == "extra_forbidden":
        known = valid_keys.get(".".join(p for p in path[:-1] if isinstance(p, str)), ())
        return Problem(path, f"unknown key: {name}", did_you_mean(name, known))
    if kind == "missing":
        return Problem(path, f"{name} is missing", f"add {name}: ... here; redkeep schema describes it")
    if kind == "literal_error":
        allowed = (
            str(ctx.get("expected", "")).replace("'", "").replace("True", "true").replace("False", "false")
        )
        return Problem(path, f"not a valid value for {name}{value_suffix}", f"write {allowed}")
    if kind in _EXPECTED_TYPES:
        return Problem(
            path,
            f"not {_EXPECTED_TYPES[kind]}{value_suffix}",
            f"write {_suggestion(path, kind, error['input'])}",
        )
    limits = {"greater_than_equal": "at least {ge}", "less_than_equal": "at most {le}"}
    if kind in limits:
        limit = limits[kind].format(**ctx)
        return Problem(path, f"out of range{value_suffix}", f"write a number of {limit}")
    return Problem(path, f"{error['msg']}{value_suffix}")


def _suggestion(path: KeyPath, kind: str, value: Any) -> str:
    """Returns the correct spelling of a value if it can be guessed, or else the expected type."""
    if path and path[0] != _SECRET_KEY and isinstance(value, str):
        if kind == "int_type" and (number := _REJECTED_NUMBER.fullmatch(value)):
            return f"{number[1].replace('_', '')} without leading zeros"
        if path == ("engine",) and value in _ENGINE_KEYS:
            return f"a mapping (key: value): engine: {{{_ENGINE_KEYS[value]}: {value}}}"
    return _EXPECTED_TYPES[kind]


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """Suggests the closest known word, or lists all known words if there are few."""
    import difflib  # needed only for errors

    words = list(known)
    if closest := difflib.get_close_matches(word.lower(), words, n=1):
        return f"did you mean {closest[0]}?"
    if len(words) <= _MAX_LISTED:
        return f"valid here: {', '.join(words)}"
    return "remove it; redkeep schema lists the valid keys"


def shorten(value: Any) -> str:
    """Returns a short form of a value for use in a message."""
    if value is None:
        return "nothing"
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, dict):
        return "a mapping"
    if isinstance(value, tuple | list):
        return "a list"
    return str(value)[:80]
