"""Parses what ``hostscripts/facts/nextstart.sh`` prints."""

from __future__ import annotations

import re
from collections.abc import Mapping

from redkeep.hosts.facts.modulefiles import parse_module_files
from redkeep.hosts.shell import systemd_units
from redkeep.model.restarts.nextstart import NextStart


def parse_next_start(parts: Mapping[str, list[str]], *, systemd: bool) -> NextStart:
    rejected = (re.fullmatch(r"(\S+) rejected (\d{1,9}) (\S*)", line) for line in parts["ownconfig"])
    names = (line.partition(" keys: ") for line in parts["ownconfig"])
    foreign = (re.search(r"/((?:sentinel-)?\d+)/data/[^/]*$", line) for line in parts["foreign"])
    overridden = {
        unit["Id"]: f"Restart={unit['Restart']}"
        for unit in (systemd_units(parts["services"]) if systemd else ())
        if re.search(r"-\d+\.service$", unit["Id"])
        and unit.get("UnitFileState") == "enabled"
        and unit.get("Restart", "always") != "always"
    }
    for line in reversed(parts["dropins"]):
        if match := re.fullmatch(r"(.*/([^/]+)\.d/[^/]*\.conf):\s*(.*)", line):
            overridden[match[2]] = f"{match[1]}: {match[3]}"
    return NextStart(
        {match[1]: (int(match[2]), match[3]) for match in rejected if match},
        {folder: frozenset(words.split()) for folder, found, words in names if found},
        frozenset(match[1] for match in foreign if match),
        overridden,
        tuple(dict.fromkeys(parts["barred"])),
        frozenset(parts["incomplete"]),
        frozenset(parts["suspect"]),
        frozenset(parts["full"]),
        bool(parts["takenover"]),
        parse_module_files(parts["modulefiles"]),
    )
