"""Lists what the imported Redkeep accepts: commands, options, keys of the deployment file, and names."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import typer

import redkeep
from redkeep.cli.commandline import app
from redkeep.clients.libraries import LIBRARIES
from redkeep.doctor.rules import RULES
from redkeep.model.drill import FAULTS
from redkeep.planning.hostfiles.acl import ROLES
from redkeep.rescue.intrusion.rules import RULES as INTRUSION_RULES

SOURCE = Path(redkeep.__file__).parent


def _commands(command: Any, words: str) -> Iterator[str]:
    yield f"command{words}"
    arguments = [param for param in command.params if param.param_type_name == "argument"]
    yield from (f"command{words} ARGUMENT-{number + 1}" for number in range(len(arguments)))
    for param in command.params:
        for option in [] if param in arguments else [*param.opts, *param.secondary_opts]:
            yield f"command{words} {option}"
            yield from (
                f"command{words} {option} {choice}"
                for choice in getattr(param.type_descriptor, "choices", None) or ()
            )
    if hasattr(command, "commands"):
        for file in SOURCE.glob("cli/commands/*") if not words else ():
            command.get_command(None, file.stem)  # commands are loaded on demand
        for name, inner in command.commands.items():
            yield from _commands(inner, f"{words} {name}")


def _keys(schema: dict[str, Any], definitions: dict[str, Any], path: str) -> Iterator[str]:
    if "$ref" in schema:
        schema = definitions[schema["$ref"].rpartition("/")[2]]
    for value in schema.get("enum", [schema["const"]] if "const" in schema else []):
        yield f"file {path} = {value}"
    for name, inner in schema.get("properties", {}).items():
        yield f"file {path}.{name}".replace(" .", " ")
        yield from _keys(inner, definitions, f"{path}.{name}".lstrip("."))
    for inner in [*schema.get("anyOf", ()), *schema.get("oneOf", ()), schema.get("items")]:
        if inner:
            yield from _keys(inner, definitions, path)


def accepted() -> set[str]:
    schema = json.loads(subprocess.check_output([sys.executable, "-m", "redkeep", "schema"]))
    lines = set(_commands(typer.main.get_command(app), ""))
    lines |= set(_keys(schema, schema["$defs"], ""))
    lines |= {f"finding {name}" for name in RULES}
    lines |= {f"fault {name}" for name in FAULTS}
    lines |= {f"password {name}" for name in ROLES}
    lines |= {f"page {page.stem}" for page in SOURCE.glob("pages/en/*.md")}
    for library in LIBRARIES:
        lines |= {f"client {name}" for name in (library.name, *library.aliases)}
    lines |= {f"finding intrusion-{name}" for name in INTRUSION_RULES}
    # These names are in no table, so they are searched in the source.
    text = "\n".join(file.read_text() for file in SOURCE.rglob("*.py"))
    lines |= {f"finding {name}" for name in re.findall(r'"((?:preflight|plan|intrusion)-[a-z-]+)"', text)}
    variables = re.findall(r'"(REDKEEP_[A-Z_]+|REDISCLI_AUTH|REDIS_PASSWORD|XDG_[A-Z_]+)"', text)
    return lines | {f"variable {name}" for name in variables}


if __name__ == "__main__":
    print(*sorted(accepted()), sep="\n")
