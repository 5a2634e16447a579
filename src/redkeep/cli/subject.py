"""Reads from the parsed command line what the suggested commands must repeat (``model/advice.py``)."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from redkeep.cli.conversion import type_name
from redkeep.cli.inputs import PASSWORD_VARIABLES, default_file
from redkeep.model.advice import Subject, Word

#: Command -> its argument with the addresses of servers.
_TARGETS = {"check": "targets", "log": "targets", "keys": "source"} | dict.fromkeys(
    ("top", "history", "watch"), "target"
)


def subject_of(ctx: Any) -> Subject:
    command, options = ctx.command_path.partition(" ")[2], {}
    for param in ctx.command.params:
        value, name = ctx.params.get(param.name), max(param.opts, key=len)
        if value and name.startswith("--") and ctx.get_parameter_source(param.name).name == "COMMANDLINE":
            words: list[Word] = []
            for each in value if param.multiple else [value]:
                is_path = type_name(param) == "path" and str(each) != "-"
                words += [name] if param.is_flag else [name, Path(each) if is_path else str(each)]
            options[name] = tuple(words)
    typed = ctx.params.get(_TARGETS.get(command, "")) or ()
    targets = [text for text in ([typed] if isinstance(typed, str) else typed) if not _is_data(text)]
    into = str(ctx.params.get("into") or "")
    is_file = command in ("migrate", "restore") or (command == "rescue redis" and "://" not in into)
    file = Path((is_file and into) or ctx.params.get("file") or default_file())
    source = (
        [ctx.params.get("source")]
        if command == "migrate"
        else options.get("--from", ())
        if command == "init"
        else ()
    )
    for url in (url for url in map(str, (*targets, *source)) if not _has_ssh_login(url)):
        user, colon, password = url.partition("://")[2].rpartition("@")[0].partition(":")
        if user and colon:
            options.setdefault("--user", ("--user", unquote(user)))
        # A password is never printed, so the suggested command asks for it. A migration has stored it.
        if password and command != "migrate" and not any(map(os.environ.get, PASSWORD_VARIABLES)):
            options.setdefault("--password-file", ("--password-file", "-"))
    return Subject(command, file, default_file(), tuple(map(_without_login, targets)), options)


def _has_ssh_login(url: str) -> bool:
    """A container's name has the user of SSH, and no password."""
    return bool(re.match(r"\s*docker://(?![^/]*:[^/]*@)[^@]*@?[^@]*$", url, re.IGNORECASE))


def _without_login(url: str) -> str:
    if _has_ssh_login(url):
        return url
    scheme, slashes, rest = url.partition("://")
    return (scheme + slashes if slashes else "") + (rest or scheme).rpartition("@")[2].partition("?")[0]


def _is_data(text: str) -> bool:
    return os.path.isfile(text) or os.path.isdir(text)  # noqa: PTH112, PTH113  never raise
