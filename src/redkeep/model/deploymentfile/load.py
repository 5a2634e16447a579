"""Loads a deployment file into a ``Spec``, and provides the file's JSON Schema."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, get_args

from pydantic import BaseModel, ValidationError

from redkeep.model.deploymentfile.checks import conflicts
from redkeep.model.deploymentfile.hosts import LOCAL
from redkeep.model.deploymentfile.problems import problems_of
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.deploymentfile.yamltext import Problem, read


def _known_keys(annotation: Any, path: str = "") -> Iterator[tuple[str, list[str]]]:
    """Yields the path of each section, with the keys that are valid in it.

    Paths have no list indexes: ``hosts``, ``backup.keep``, or an empty string for the top level.
    """
    if not (isinstance(annotation, type) and issubclass(annotation, BaseModel)):
        for inner in get_args(annotation):  # look inside types such as ``tuple[HostSpec, ...]``
            yield from _known_keys(inner, path)
        return
    yield path, list(annotation.model_fields)
    for name, field in annotation.model_fields.items():
        yield from _known_keys(field.annotation, f"{path}.{name}".strip("."))


def load(text: str, filename: str = "redkeep.yaml") -> Spec:
    """Parses and validates a deployment file. Raises a ``SpecError`` that lists every problem with its line and key."""
    document = read(text, filename)
    problems = list(document.problems)
    if document.data is None:
        empty = Problem(
            (), "the file is empty", "write at least the keys `mode` and `hosts`, or run redkeep init"
        )
        raise document.error([*problems, empty])
    try:
        spec = Spec.model_validate(document.data)
    except ValidationError as error:
        problems += problems_of(error.errors(include_url=False), dict(_known_keys(Spec)))
        raise document.error(problems) from None
    problems += conflicts(spec)
    if problems:
        raise document.error(problems)
    return spec


def json_schema() -> dict[str, Any]:
    schema = Spec.model_json_schema(mode="validation")
    schema["properties"]["hosts"]["items"] = {"anyOf": [{"$ref": "#/$defs/HostSpec"}, {"const": LOCAL}]}
    schema["title"] = "Redkeep deployment file"
    schema["description"] = "What to deploy, and on which hosts."
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", **schema}
