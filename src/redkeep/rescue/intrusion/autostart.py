"""Finds how an intruder keeps access to a host: preloaded libraries, cron jobs, services, and boot or login scripts."""

from __future__ import annotations

import re
from collections.abc import Iterator
from fnmatch import fnmatchcase
from typing import Any

from redkeep.messages import tr
from redkeep.rescue.disk.tree import first_bytes, kind_at, text_of, to_bytes
from redkeep.rescue.inspection.diskscan import DiskScan
from redkeep.rescue.inspection.services import cron_lines
from redkeep.rescue.inspection.settings import masked_command
from redkeep.rescue.intrusion.rules import Sign

#: Captures a program's path: at the start of a line, after a separator, or after a wrapper such as sudo.
_PROGRAM_PATH = re.compile(
    r"(?:^|[;&|({`])\s*(?:(?:nohup|setsid|exec|sudo|nice|env|time|timeout\s+\S+|then|do|else|!)\s+(?:-\S+\s+)*)*"
    r"(?:(?:/\S*/)?(?:(?:ba|da|z|k)?sh|python[\d.]*|perl|php|env)\s+(?:-\w+\s+)*)?[\"']?"
    r"(/[^\s;&|()<>]+)"
)
_WORLD_WRITABLE = re.compile(r"/(?:tmp|var/tmp|dev/shm)/")
#: Hidden directories of legitimate tools.
_TOOL_DIRS = re.compile(
    r"/\.(?:acme\.sh|asdf|bin|bun|cache|cargo|composer|conda|config|deno|docker|dotnet|env|fzf|gem|git|go|goenv|jenkins|"
    r"jenv|kube|linuxbrew|local|m2|nodenv|npm(?:-global)?|nvm|phpbrew|pm2|pnpm|poetry|pyenv|rbenv|rustup|rvm|sdkman|ssh|"
    r"v?env[\w.-]*|virtualenvs?|vscode-server|volta|yarn)/"
)
#: A command that runs downloaded or encoded code, or opens a reverse shell.
_RUNS_REMOTE_CODE = re.compile(
    r"(?:curl|wget|lwp-download|cd1)\b.*(?:\|\s*+(?:sudo\s++(?:-[^\s|]++\s++)*+)?(?:/[^\s|]*/)?"
    r"(?:(?:ba|da|z)?sh|python[\d.]*|perl)\b|;\s*+(?:ba)?sh\b)|"
    r"\b(?:sh|bash|eval|source)\s++(?:-c\s++)?[\"']?(?:\$\(|`|<\()\s*+(?:curl|wget)\b|"
    r"/dev/tcp/(?!127\.)\d|base64\s++(?:-d|-D|--decode)\b.*\|\s*+(?:ba)?sh\b|"
    r"(?:https?://)(?:\d{1,3}\.){3}\d{1,3}[:/]\S*\.(?:sh|py|pl)\b|"
    r"\b(?:exec|eval)\s*\(.{0,200}(?:b64decode|base64_decode|urlopen)|"
    r"\bcd\s+/(?:tmp|var/tmp|dev/shm)\b[^;&|]*(?:&&|;)\s*\./",
    re.IGNORECASE,
)
#: A command that saves a download to a file. The group is the file's path.
_SAVES_DOWNLOAD = re.compile(
    r"(?:curl|wget|lwp-download|cd1)\b[^\n;|]*?\s(?:-\w*[oO]|--output(?:-document)?|>)[\s=]*+[\"']?(/[^\s;&|\"']+)"
)
#: ``/etc`` should contain no programs (Filesystem Hierarchy Standard, 3.7.2), except the legacy rc.local.
_DIRECTLY_IN_ETC = re.compile(r"/etc/(?!rc\.local$)[^/]+")
_LIBRARY = re.compile(r"/(?!ld[-.])[^/]+\.so(?:\.\d+)*$")
#: A command that copies a library to run it as a program, or sets an alias for a program that asks for passwords.
_REPLACES_PROGRAM = re.compile(
    r"\bcp\s+(?:-\S+\s+)*/(?:usr/)?lib\S*\.so\S*\s+/(?:usr/)?(?:lib|s?bin)|\balias\s+(?:sudo|su|ssh)=[\"']?/"
)
#: The text before the command in a udev(7) rule.
_UDEV_PREFIX = re.compile(r"^.*\bRUN(?:\{\w+\})?\+?=\"")
#: Packages do not put programs in subdirectories of /bin or /sbin.
_BIN_SUBDIR = re.compile(r"/(?:usr/)?s?bin/(?!X11/|\w+_perl/)[^/]+/")
#: A command that loads a kernel module by its path. Normal drivers are loaded by name, with modprobe.
_LOADS_MODULE = re.compile(r"\binsmod\s+\S*/")
#: Cloud agents and server control panels, whose scripts legitimately download updates.
_AGENT_DIRS = re.compile(
    r"/usr/local/(?:qcloud|aegis|cloudmonitor|share/(?:aliyun|assist))|/www/server/panel/"
)
_MAX_SCRIPT_BYTES = 64 << 10
_PRELOADED = re.compile(r"^[^#\n]*\bLD_PRELOAD=[\"']?([^\s\"':;]+)", re.MULTILINE)
#: The command of an Exec line in a systemd unit.
_EXEC_LINE = re.compile(r"^[ \t]*+Exec\w++[ \t]*+=[ \t]*+[-@:+!|]*+((?:\\[\s\S]|[^\\\n])*+)$", re.MULTILINE)
#: Only the beginning of a long line is searched, because the patterns are slow.
_MAX_LINE_LENGTH = 4000
_STARTUP_FILES = (
    b"/etc/rc.local",
    b"/etc/rc.d/rc.local",
    b"/etc/profile",
    b"/etc/bashrc",
    b"/etc/bash.bashrc",
    b"/etc/environment",
)
#: Directories whose files run at boot, at login, on a timer or on an event.
_STARTUP_DIRS = (
    b"/etc/profile.d",
    b"/etc/init.d",
    b"/etc/update-motd.d",
    b"/etc/NetworkManager/dispatcher.d",
    b"/etc/udev/rules.d",
    b"/etc/apt/apt.conf.d",
    b"/etc/logrotate.d",
    b"/var/spool/at",
    b"/var/spool/cron/atjobs",
)
_SHELL_PROFILES = (
    *(b".bashrc", b".bash_profile", b".bash_login", b".bash_logout", b".profile"),
    *(b".zshrc", b".zshenv", b".zprofile"),
)


#: Harmless preloads: the security agents of Tencent Cloud and Alibaba Cloud, the logger Snoopy, and memory allocators.
_GOOD_LIBRARIES = ("*libonion.so*", "*/libhook_*aegis*", "*libsnoopy.so*", "*libjemalloc*", "*libtcmalloc*")


def preloaded_libraries(
    scan: DiskScan, services: list[dict[str, Any]], users: list[dict[str, Any]]
) -> Iterator[Sign]:
    """Checks ld.so.preload, and LD_PRELOAD in profiles and services."""
    preloads = [
        (b"/etc/ld.so.preload", word) for line in scan.lines(b"/etc/ld.so.preload") for word in line.split()
    ]
    for path in (*_startup_files(scan, users), *_unit_files(scan, services, users)):
        preloads += [(path, library) for library in _PRELOADED.findall("\n".join(scan.lines(path)))]
    for path, library in preloads:
        if not any(fnmatchcase(library, pattern) for pattern in _GOOD_LIBRARIES):
            yield Sign("preload", path, tr("preloads {library}", library=library))


def suspicious_commands(
    scan: DiskScan, services: list[dict[str, Any]], users: list[dict[str, Any]]
) -> Iterator[Sign]:
    """Yields the most suspicious command, if any, of each cron, service, boot or login file."""
    commands: dict[tuple[str, bytes], list[str]] = {}  # (rule, path) -> the commands in that file
    for path, line in cron_lines(scan):
        # Count the fields before the command: the schedule and, in the system's files, the user.
        if line.startswith("@"):
            fields = 1
        elif path.endswith(b"anacrontab"):
            fields = 3
        else:
            fields = 5
        if path.startswith((b"/etc/crontab", b"/etc/cron.d/")):
            fields += 1
        is_script = line == text_of(path)  # a script in a directory such as /etc/cron.daily
        lines = scan.lines(path) if is_script else line.split(maxsplit=fields)[-1:]
        commands.setdefault(("cron", path), []).extend(lines)
    for path in _unit_files(scan, services, users):
        commands["service", path] = _EXEC_LINE.findall("\n".join(scan.lines(path)))
    for service in services:
        if service["kind"] in ("pm2", "supervisor"):
            commands.setdefault(("service", to_bytes(service["file"])), []).append(service["runs"])
    for path in _startup_files(scan, users):
        commands["startup", path] = scan.lines(path)
    for (rule, path), lines in commands.items():
        first_by_risk = {
            _risk_level(scan, line): masked_command(line.strip()[:200]) for line in reversed(lines)
        }
        if "high" in first_by_risk:
            yield Sign(rule, path, first_by_risk["high"])
        elif "medium" in first_by_risk:
            why = "It starts a program from an unusual place, or loads a kernel module. Check that you set this up."
            yield Sign(rule, path, first_by_risk["medium"], "warning", why)


#: A program in a system directory, other than an interpreter or launcher.
_SYSTEM_PROGRAM = re.compile(
    r"[-@:+!]*/(?:usr/)?s?bin/(?!(?:(?:ba|da)?sh|docker|env|java|node|npm|perl|php[\d.]*|python[\d.]*|ruby|snap)\s)"
)


def local_services(scan: DiskScan, services: list[dict[str, Any]]) -> Iterator[Sign]:
    """Yields services that do not come from a package, but start a program from a system directory.

    ``checks.py`` calls this function only if other signs show an intrusion.
    """
    for service in services:
        path = to_bytes(service["file"])
        local = service["kind"] == "service" and service["own"]
        linked = kind_at(scan.tree, path, follow=False) == "symlink"
        if local and not linked and _SYSTEM_PROGRAM.match(service["runs"]):
            yield Sign("own-service", path, service["runs"][:200])


def runs_remote_code(line: str) -> bool:
    return bool(_RUNS_REMOTE_CODE.search(line[:_MAX_LINE_LENGTH]))


def _risk_level(scan: DiskScan, line: str) -> str:
    """Returns how suspicious a command line is.

    - "high": the line runs downloaded code, a hidden file, a file in a world-writable directory, a library, or a
      binary directly in /etc.
    - "medium": the line runs a program from an unusual place, or loads a kernel module.
    - "": the line is not suspicious.
    """
    line = _UDEV_PREFIX.sub("", line[:_MAX_LINE_LENGTH])
    if line.lstrip().startswith("#"):
        return ""
    if _RUNS_REMOTE_CODE.search(line) or _REPLACES_PROGRAM.search(line):
        return "high"
    level = "medium" if _LOADS_MODULE.search(line) else ""
    for match in _PROGRAM_PATH.finditer(line):
        program = re.sub("[\"']", "", match[1])
        hidden_file = program.rpartition("/")[2].startswith(".")
        if hidden_file or _WORLD_WRITABLE.match(program) or _LIBRARY.search(program):
            return "high"
        if _DIRECTLY_IN_ETC.fullmatch(program):
            level = "medium"
            if _is_binary(scan, program):
                return "high"
        is_known_tool = _TOOL_DIRS.search(program) or _AGENT_DIRS.match(program)
        if not is_known_tool and _is_downloader(scan, program):
            return "high"
        in_hidden_dir = "/." in program and "/.." not in program and not _TOOL_DIRS.search(program)
        if in_hidden_dir or _BIN_SUBDIR.match(program):
            level = "medium"
    return level


def _is_binary(scan: DiskScan, path: str) -> bool:
    return first_bytes(scan.tree, to_bytes(path))[:4] == b"\x7fELF"


def _is_downloader(scan: DiskScan, path: str) -> bool:
    """Whether the file is a script that runs downloaded code, or downloads a program to a suspicious place."""
    if first_bytes(scan.tree, to_bytes(path))[:2] != b"#!":
        return False
    lines = [
        line.strip()[:_MAX_LINE_LENGTH] for line in scan.text(to_bytes(path), _MAX_SCRIPT_BYTES).splitlines()
    ]
    programs_run = {match[1] for line in lines for match in _PROGRAM_PATH.finditer(line)}
    for line in lines:
        if line.startswith("#"):
            continue
        if line.startswith(("echo ", "printf ")):  # quoted text is only a message
            line = re.sub(r"'[^']*'|\"[^\"]*\"", "", line)
        if _RUNS_REMOTE_CODE.search(line):
            return True
        for saved_file in _SAVES_DOWNLOAD.findall(line):
            suspicious = (
                _DIRECTLY_IN_ETC.fullmatch(saved_file)
                or _WORLD_WRITABLE.match(saved_file)
                or "/." in saved_file
            )
            if suspicious and (saved_file in programs_run or _is_binary(scan, saved_file)):
                return True
    return False


def _unit_files(scan: DiskScan, services: list[dict[str, Any]], users: list[dict[str, Any]]) -> list[bytes]:
    files = [to_bytes(service["file"]) for service in services if service["kind"] == "service"]
    for user in users:
        user_unit_dir = to_bytes(f"{str(user['home']).rstrip('/')}/.config/systemd/user")
        files += [
            path for path in scan.files(user_unit_dir) if user["logs_in"] and path.endswith(b".service")
        ]
    return files


def _startup_files(scan: DiskScan, users: list[dict[str, Any]]) -> list[bytes]:
    paths = [*_STARTUP_FILES, *(path for directory in _STARTUP_DIRS for path in scan.files(directory))]
    homes = {"/root", "/etc/skel", *(str(user["home"]).rstrip("/") for user in users if user["logs_in"])}
    return paths + [to_bytes(home) + b"/" + name for home in sorted(homes) for name in _SHELL_PROFILES]
