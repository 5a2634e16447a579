"""Finds what starts an old server at boot, in the files that ``hostscripts/takeover/starters.sh`` prints.

Shell cannot be understood completely. So ``takeover/replace.sh`` also adds a line to the old configuration file, with
which the server ends at once.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Mapping, Sequence

from redkeep.model.engine.process import Starters, StartLine
from redkeep.model.values import Value

#: A word that ends with a server program. ``takeover/replace.sh`` passes this expression to ``sed -E``.
PROGRAM = r"""("[^ "]*(redis|valkey)-(server|sentinel)"|[^ 	'"();&|=`]*(redis|valkey)-(server|sentinel))"""
#: What may precede the program in its command: a crontab's time and user, keywords, and programs that run another one.
_BEFORE_A_START = re.compile(
    r"\s*((@\w+|[\d*]\S*(\s+\S+){4})\s+([a-z_][\w-]*\s+)?)?((then|do|else|if|!|\{|\w+=\S*)\s+)*"
    r"((\S*/)?(nohup|sudo|su|runuser|exec|setsid|env|nice|ionice|taskset|numactl|sh|bash|daemon|screen|flock)\s.*)?"
)
#: The program is only an argument of these commands, as in ``sudo pkill redis-server``.
_NOT_A_START = re.compile(
    r"(^|[\s/\"'])(p?grep|pidof|pkill|killall|true|service|systemctl|install)\s|[=>]\s*$"
)
_SEPARATOR = re.compile(r"[;&|()`]|\s#")
_VARIABLE = re.compile(r"\$\{?(\w+)\}?")
_ASSIGNMENT = re.compile(r"\s*(?:export\s+)?(\w+)=([^\s;]*)\s*(?:#.*)?")
_CONFIG = re.compile(r"[^\s'\"=;]*\.conf\b")
_CD = re.compile(r"\bcd\s+[\"']?([^\s;&\"']+)")
#: These services start other programs too, and are never disabled.
_GENERAL_UNITS = frozenset({"rc-local.service", "cron.service", "crond.service"})


class OldServer(Value):
    """What identifies a server in a command line."""

    port: int
    #: empty if it was started without one
    config_file: str
    #: whether other servers use the same file, or might: its port is set on the command line
    shares_config: bool
    #: the systemd service whose main process it is
    unit: str
    #: whether the file of another server includes its file, which must then stay as it is
    is_included: bool = False


def own_unit(supervisor: str) -> str:
    """Returns the supervisor if it is a systemd service that exists only for this server."""
    return supervisor if supervisor.endswith(".service") and supervisor not in _GENERAL_UNITS else ""


def find_starters(files: Mapping[str, Sequence[str]], server: OldServer, *, is_last: bool) -> Starters:
    """``is_last`` says that no other server that was started by hand runs on the host.

    A line that starts several servers in a loop is disabled together with the last of them.
    """
    units, lines, unclear = [server.unit] if server.unit else [], [], []
    for path, text in files.items():
        expanded = list(_expanded(text))
        if unit := _unit_of(path):
            configs = {word for line in expanded for word in _CONFIG.findall(line) if word.startswith("/")}
            if not server.shares_config and {c for c in configs if "/sysconfig/" not in c} == {
                server.config_file
            }:
                units.append(unit)
                continue
            if path.endswith(".service"):
                continue
        for line, starts_it in _start_lines(path, text, expanded, server):
            if starts_it or (starts_it is None and is_last):
                lines.append(line)
            elif starts_it is None:
                unclear.append(line)
    own_config = "" if server.shares_config or server.is_included else server.config_file
    return Starters(tuple(dict.fromkeys(units)), tuple(lines), tuple(unclear), own_config)


def _unit_of(path: str) -> str:
    """Returns the name of the service that a unit file or an init script defines. Empty for other files."""
    folder, name = posixpath.split(path)
    unit = name if name.endswith(".service") else f"{name.removesuffix('.sh')}.service"
    is_service = name.endswith(".service") or folder.endswith("/init.d")
    return unit if is_service and not unit.endswith("@.service") else ""


def _expanded(text: Sequence[str]) -> Iterator[str]:
    """Yields each line with the values of the variables that earlier lines assign. A comment becomes empty."""
    values: dict[str, str] = {}
    for line in text:
        expanded = _VARIABLE.sub(lambda found: values.get(found[1], found[0]), line)
        if assignment := _ASSIGNMENT.fullmatch(expanded):
            values[assignment[1]] = re.sub("[\"']", "", assignment[2])[:500]
        yield "" if line.lstrip().startswith("#") else expanded


def _start_lines(
    path: str, text: Sequence[str], expanded: Sequence[str], server: OldServer
) -> Iterator[tuple[StartLine, bool | None]]:
    """Yields each command that starts a server, and whether it starts ``server``; ``None`` if it has unknown variables."""
    folder = ""
    for index, line in enumerate(expanded):
        folder = "" if "cron" in path else folder  # each line of a crontab has its own shell
        found = list(re.finditer(PROGRAM, line))
        # A program that comes from a variable is not in the text that sed edits.
        if len(found) == len(re.findall(PROGRAM, text[index])):
            for position, program in enumerate(found, start=1):
                before, after = line[: program.start()], line[program.end() :]
                prefix = _SEPARATOR.split(before)[-1]
                if (
                    re.match(r"[\w./-]", after)
                    or not _BEFORE_A_START.fullmatch(prefix)
                    or _NOT_A_START.search(prefix)
                ):
                    continue
                for following in expanded[index + 1 :]:
                    if not after.endswith("\\"):
                        break
                    after = after[:-1] + following
                arguments = _SEPARATOR.split(after)[0].partition(">")[0]
                starts_it = _starts(arguments, _after_cd(folder, before), server)
                yield StartLine(path, index + 1, position), starts_it
        folder = _after_cd(folder, line)


def _after_cd(folder: str, text: str) -> str:
    for target in _CD.findall(text):
        folder = posixpath.normpath(posixpath.join(folder, target))
    return folder


def _starts(arguments: str, folder: str, server: OldServer) -> bool | None:
    first = next(iter(arguments.replace('"', " ").replace("'", " ").split()), "-")
    config = "" if first.startswith("-") or first.isdigit() else first  # a digit comes from 2>&1
    port = re.search(r"--port\s+[\"']?([^\s\"']+)", arguments)
    path = posixpath.normpath(posixpath.join(folder, config)) if config else ""
    if "$" in (port[1] if port else path):
        return None
    if port:
        return port[1] == str(server.port)
    if not config:
        return not server.config_file and server.port == 6379 and "--version" not in arguments
    if path.startswith("/"):
        return path == server.config_file and (None if server.shares_config else True)
    # The working folder is unknown, so a bare "redis.conf" might be the file of any server.
    relative = path.removeprefix("~/")
    return server.config_file.endswith(f"/{relative}") and (True if "/" in relative else None)
