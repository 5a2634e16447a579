"""Finds in a server's log why the server could not load its data files."""

from __future__ import annotations

import re
from collections.abc import Sequence

from redkeep.model.values import Value

#: A warning in the log: process ID, role, time, the level ``#``, and the text.
_WARNING = re.compile(r"\d+:[A-Z] \d+ \w+ \d+ [\d:.]+ # +(.*)")
_STARTING = "oO0OoO0OoO0Oo"
#: The beginning of the line that hostscripts/salvage.sh adds to the log.
SALVAGED = "redkeep salvage: "
#: After these lines, earlier errors no longer count.
_RESOLVED = re.compile(f"Ready to accept connections|{SALVAGED}")
#: The errors of aof.c and rdb.c that mean damaged files.
_DAMAGED = re.compile(
    r"(?:Bad file format|Unexpected end of file|Unknown command .*) reading the append only file"
    r"|Error reading the RDB (?:base file|preamble)|Fatal error: the truncated file|Invalid AOF manifest"
    r"|Found an empty AOF manifest|The (?:AOF|append log) file \S+ doesn't exist|Read AOF manifest failed"
    r"|Wrong signature trying to load|Wrong RDB checksum|Short read or OOM loading DB|Internal error in RDB"
    r"|Unable to obtain the AOF file \S+ length\. stat: No such file"
)
#: Errors of loading that can occur with intact files.
_NOT_DAMAGED = re.compile(
    r"Can't handle RDB format version|Unrecoverable error: corrupted cluster config file"
    r"|(?:Fatal error|Can't open the append-only file).*: (?:Permission denied|Read-only file system)"
)
#: ``lacked_module`` in hostscripts/gate/modules.sh has the same errors. Modules name their commands like JSON.SET.
MODULE_DATA = (
    r"The RDB file contains (?:AUX )?module data I can't load|Unknown command '\w{2,}\.[\w.]+' reading the append only file"
    r"|Error reading the append only file \S+, error: unknown command '\w{2,}\.[\w.]+'"
)
_LACKS_MODULE = re.compile(
    rf".*(?:{MODULE_DATA})|Module \S+ (?:failed to load|initialization failed|does not export)|Can't load module from"
    r"|Aborting \w+ startup because of ACL errors.*'[+-]\w+\.[\w.|]+'"
)


class LoadFailure(Value):
    #: the server's own words
    error: str
    #: whether the data files are damaged, which ``redkeep salvage`` can repair
    damaged: bool
    lacks_module: bool = False


def load_failure(lines: Sequence[str]) -> LoadFailure | None:
    """Returns the error of the last start. If that start has not ended yet, returns the error of the start before."""
    resolved = [i for i, line in enumerate(lines) if _RESOLVED.search(line)]
    starts: list[list[str]] = [[]]
    for line in lines[resolved[-1] + 1 if resolved else 0 :]:
        if _STARTING in line:
            starts.append([])
        elif match := _WARNING.match(line):
            starts[-1].append(match[1].strip())
    for warnings in reversed(starts[-2:]):
        for pattern in (_LACKS_MODULE, _NOT_DAMAGED, _DAMAGED):
            if error := next(filter(pattern.match, warnings), None):
                # Leave out the advice to run a tool by hand.
                text = re.sub(
                    r".*(?=The RDB file contains)|: make a backup of your AOF file.*|\. You can: 1\).*",
                    "",
                    error,
                )
                return LoadFailure(
                    "".join(filter(str.isprintable, text[:300])),
                    pattern is _DAMAGED,
                    pattern is _LACKS_MODULE,
                )
    return None
