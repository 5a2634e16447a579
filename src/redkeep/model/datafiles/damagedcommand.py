"""Tells a damaged name of a module's command from a missing module. A server logs "Unknown command" for both."""

from __future__ import annotations

import re
from collections.abc import Sequence

from redkeep.model.datafiles.loadfailure import LoadFailure, load_failure
from redkeep.model.engine.commands import command_categories
from redkeep.model.modules.installed import WRITES, Module

_UNKNOWN = re.compile(r"Unknown command '(.+)' reading the append only file")
#: The same error in the words of Valkey 9.1. The command's arguments follow.
_OF_VALKEY = re.compile(r"Error (reading the append only file \S+), error: unknown command '([^']+)'.*")


def damaged_command(error: str, modules: Sequence[Module]) -> str:
    """Returns the unknown name if it is a write command of these modules with one wrong byte, or an empty string.

    Another letter before the dot does not count, because that might be the command of another module.
    """
    match, known = _UNKNOWN.match(error), _commands(modules)
    if not match or (name := match[1].lower()) in known:
        return ""
    for command, traits in known.items():
        if WRITES in traits and len(command) == len(name):
            wrong = [i for i in range(len(name)) if name[i] != command[i]]
            if len(wrong) == 1 and (0 < command.find(".") <= wrong[0] or not name[wrong[0]].isalnum()):
                return match[1]
    return ""


def judged_failure(lines: Sequence[str], modules: Sequence[Module]) -> LoadFailure | None:
    """Like ``load_failure``, but also uses the commands that the deployment's modules have."""
    failure = load_failure([_OF_VALKEY.sub(r"Unknown command '\2' \1", line) for line in lines])
    if failure is None:
        return None
    if damaged_command(failure.error, modules):
        return LoadFailure(failure.error, damaged=True)
    if (match := _UNKNOWN.match(failure.error)) and match[1].lower() in _commands(modules):
        return LoadFailure(failure.error, damaged=False, lacks_module=True)
    if match and match[1].lower() in command_categories():  # a newer engine has written it
        return LoadFailure(failure.error, damaged=False)
    return failure if failure.lacks_module else load_failure(lines)


def _commands(modules: Sequence[Module]) -> dict[str, str]:
    return {name.partition("|")[0]: traits for module in modules for name, traits in module.commands.items()}
