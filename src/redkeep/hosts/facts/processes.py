"""Reads facts about running servers from their host: limits, supervisor, configuration files and software package.

One script covers all servers of a host, which might run hundreds of servers. Starting processes is the main cost, so the
script runs each tool once and prefers shell builtins. Data that is unreadable or needs a missing tool is omitted.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field

from redkeep import hostscripts
from redkeep.hosts.base import Host
from redkeep.hosts.facts.configfiles import ConfigFiles, declarations, read_settings
from redkeep.hosts.facts.datafiles import parse_folder
from redkeep.hosts.shell import sections, split_at_marks, systemd_units
from redkeep.model.engine.process import DataFolder, Disk, Package, ProcessFacts
from redkeep.model.values import Value


class ServerProcess(Value):
    """A server's process, as the server itself reports it."""

    pid: int
    config_file: str
    #: configuration files that the server reads after ``config_file``
    extra_files: tuple[str, ...] = ()
    executable: str = ""
    #: the server's ``dir`` setting
    folder: str = ""
    #: the server's ``dbfilename``; if it is given, the data files in its folder are listed
    snapshot: str = ""


#: Only programs in these folders are looked up in the package database.
_SYSTEM_FOLDERS = ("/usr/bin/", "/usr/sbin/", "/bin/", "/sbin/")
#: A ``systemd --user`` service counts as a supervisor only if its name matches. Others run a terminal or a desktop.
_SERVER_NAME = re.compile("redis|valkey|keydb|sentinel")
_ENABLED_STATES = ("enabled", "enabled-runtime", "static", "generated", "linked")


async def processes(
    host: Host, servers: Sequence[ServerProcess], *, root: bool = True
) -> dict[int, ProcessFacts]:
    """Returns facts by process ID, omitting processes that do not exist or are not servers. Raises ``HostError``."""
    result = await host.run(script(servers), check=False, root=root)
    return parse(result.stdout, servers)


async def package_of(host: Host, program: str) -> Package | None:
    """Returns what ``processes`` reports as the package of a server that runs this program. Raises ``HostError``."""
    if not program.startswith(_SYSTEM_FOLDERS):
        return None
    result = await host.run(hostscripts.invocation("facts/packages", program), check=False, brief=True)
    return parse_packages(result.stdout.splitlines()).get(program)


def script(servers: Sequence[ServerProcess]) -> str:
    return hostscripts.invocation(
        "facts/processes",
        *(s.pid for s in servers),
        CONFIG_FILES=[
            f"{s.pid}:{file}" for s in servers for file in _unique((s.config_file, *s.extra_files))
        ],
        READ_CONFIG_FILES=hostscripts.script("facts/configfiles"),
        SNAPSHOTS=[f"{s.pid}:{s.folder}/{s.snapshot}" for s in servers if s.snapshot],
        LIST_DATA_FILES=hostscripts.script("facts/datafiles"),
        FOLDERS=_unique(s.folder for s in servers),
        EXECUTABLES=_unique(s.executable for s in servers if s.executable.startswith(_SYSTEM_FOLDERS)),
    )


def _unique(values: Iterable[str]) -> list[str]:
    """Removes duplicates and empty strings, and keeps the order."""
    return [v for v in dict.fromkeys(values) if v]


def parse(output: str, servers: Sequence[ServerProcess]) -> dict[int, ProcessFacts]:
    parts = sections(output, hostscripts.script("facts/processes") + hostscripts.script("facts/configfiles"))
    host = _HostState(
        proc=_proc_files(parts["processes"]),
        units={unit.get("Id", ""): unit for unit in systemd_units(parts["units"])},
        files=ConfigFiles.parse(parts["readable"], parts["files"], parts["changed"]),
        inodes={path: inode for inode, _, path in (line.partition(" ") for line in parts["folders"])},
        disks=_disks(parts["disks"]),
        data_files=parts["datafiles"],
        packages=parse_packages(parts["packages"]),
        replaced=frozenset(parts["replaced"]),
        oom_kill_ages=_oom_kill_ages(parts["killed"]),
    )
    return {s.pid: facts for s in servers if (facts := _facts(s, host)) is not None}


class _HostState(Value):
    """The parsed output of the script, for all servers of the host."""

    #: (process ID, file name) -> the lines of that file in /proc
    proc: Mapping[tuple[int, str], list[str]]
    units: Mapping[str, Mapping[str, str]]
    files: ConfigFiles = field(repr=False)
    #: the path of a folder -> its ``device:inode``
    inodes: Mapping[str, str]
    disks: Mapping[str, Disk]
    data_files: Sequence[str] = field(repr=False)
    packages: Mapping[str, Package]
    oom_kill_ages: Mapping[str, float]
    #: the links ``/proc/PID/exe`` that lead to a deleted file
    replaced: frozenset[str]


def _proc_files(lines: Iterable[str]) -> dict[tuple[int, str], list[str]]:
    """Parses lines of the form ``/proc/PID/file:text``, as ``grep -H`` prints them."""
    files: dict[tuple[int, str], list[str]] = defaultdict(list)
    for line in lines:
        path, _, text = line.partition(":")
        words = path.split("/")
        if len(words) == 4 and words[1] == "proc" and words[2].isdecimal():
            files[int(words[2]), words[3]].append(text)
    return files


def _facts(server: ServerProcess, host: _HostState) -> ProcessFacts | None:
    status = dict(line.split(":", 1) for line in host.proc.get((server.pid, "status"), ()) if ":" in line)
    name = status.get("Name", "").strip()
    if not name or (server.executable and not server.executable.rpartition("/")[2].startswith(name)):
        return None  # the server exited, or it runs in a container and its PID belongs to another process on the host
    parent_pid = int(status.get("PPid", "0"))
    parent = " ".join(host.proc.get((parent_pid, "cmdline"), ()))
    cgroups = "\n".join(host.proc.get((server.pid, "cgroup"), ()))
    unit = _unit(server.pid, cgroups, host.units)
    supervisor = unit.get("Id", "") or _other_supervisor(cgroups, parent, parent_pid)
    limit = re.search(r"(\d+)", " ".join(host.proc.get((server.pid, "limits"), ())))
    settings = read_settings(host.files, server.config_file, server.extra_files)
    unit_file_state = unit.get("UnitFileState")
    swapped = re.search(r"(\d+) kB", status.get("VmSwap", ""))
    cgroup_paths = re.findall(r"(/.+)$", cgroups, re.MULTILINE)
    kill_ages = [host.oom_kill_ages[path] for path in cgroup_paths if path in host.oom_kill_ages]
    return ProcessFacts(
        pid=server.pid,
        config_file=server.config_file,
        settings=settings.values and _with_real_folder(settings.values, server.folder, host.inodes),
        in_main_file=declarations(host.files, server.config_file),
        rewritten=settings.rewritten,
        file_changed=settings.changed,
        options=frozenset(re.findall(r" --([a-z][a-z-]+)", unit.get("ExecStart", ""))),
        open_files=int(limit[1]) if limit else None,
        swapped=int(swapped[1]) * 1024 if swapped else None,
        huge_pages={"1": True, "0": False}.get(status.get("THP_enabled", "").strip()),
        supervisor=supervisor,
        restart=unit.get("Restart", ""),
        restart_seconds=parse_time_span(unit.get("RestartUSec", "")),
        starts_at_boot=unit_file_state in _ENABLED_STATES if unit_file_state else None,
        gate=_gate_command(unit, supervisor, parent),
        disk=host.disks.get(server.folder),
        data_folder=parse_folder(host.data_files, server.pid) if server.snapshot else DataFolder(),
        package=host.packages.get(server.executable),
        is_replaced=f"/proc/{server.pid}/exe" in host.replaced,
        oom_killed=kill_ages[0] if kill_ages else None,
    )


def _with_real_folder(
    settings: Mapping[str, tuple[str, ...]], folder: str, inodes: Mapping[str, str]
) -> Mapping[str, tuple[str, ...]]:
    """Replaces ``dir`` with the path that the server reports, if both are the same folder (through a symbolic link)."""
    written = settings.get("dir", ("",))[-1]
    if not (written and folder in inodes and inodes.get(written) == inodes[folder]):
        return settings
    return {**settings, "dir": (*settings["dir"][:-1], folder)}


def _unit(pid: int, cgroups: str, units: Mapping[str, Mapping[str, str]]) -> Mapping[str, str]:
    """Returns the properties of the systemd service whose main process is ``pid``.

    Ignores a service that only started the process, such as a login service.
    """
    for name in re.findall(r"([^/\n]+\.service)$", cgroups, re.MULTILINE):
        unit = units.get(name, {})
        if unit.get("MainPID") == str(pid):
            return unit
        is_user_service = re.search(rf"/user@\d+\.service/.*{re.escape(name)}$", cgroups, re.MULTILINE)
        if is_user_service and _SERVER_NAME.search(name):
            return {"Id": f"{name} of a user"}
    return {}


def _other_supervisor(cgroups: str, parent: str, parent_pid: int) -> str:
    """Returns ``container``, the name of a supervisor other than systemd, or an empty string."""
    if re.search(r"docker|containerd|kubepods|libpod|lxc", cgroups) or parent_pid == 0:
        return "container"
    name = re.search(r"bin/supervise\b|supervisord|\brunsv\b|s6-supervise|\bmonit\b|circusd|\bpm2\b", parent)
    return name[0] if name else ""


def _gate_command(unit: Mapping[str, str], supervisor: str, parent: str) -> str:
    """Returns the command that runs ``gate/main.sh``, Redkeep's check before each server start; empty if there is none."""
    if match := re.search(r"(?:path=| )(/\S+/bin/gate) ", unit.get("ExecStartPre", "")):
        return f"ExecStartPre={match[1]}"
    if supervisor == "bin/supervise":
        return next((w for w in parent.split() if w.endswith("/bin/supervise")), supervisor)
    return ""


_SECONDS_PER_UNIT = {"us": 1e-6, "ms": 1e-3, "s": 1.0, "min": 60.0, "h": 3600.0, "d": 86400.0, "w": 604800.0}


def parse_time_span(text: str) -> float | None:
    """Parses a systemd time span (``100ms``, ``1min 30s``). Returns ``None`` if it is infinite or missing."""
    parts = re.findall(r"([\d.]+)(us|ms|s|min|h|d|w)\b", text)
    return sum(float(number) * _SECONDS_PER_UNIT[unit] for number, unit in parts) if parts else None


def _disks(lines: Sequence[str]) -> dict[str, Disk]:
    """Parses the lines of ``stat -f``, and returns folder -> the file system that contains the folder."""
    disks = {}
    for line in lines:
        words = line.split(" ", 4)
        if len(words) == 5 and all(w.isdigit() for w in words[1:4]):
            free_blocks, blocks, block_size = (int(w) for w in words[1:4])
            file_system_id, folder = words[0], words[4]
            disks[folder] = Disk(file_system_id, folder, blocks * block_size, free_blocks * block_size)
    return disks


def _oom_kill_ages(lines: Sequence[str]) -> dict[str, float]:
    """Returns control group -> seconds since the last OOM kill of a server in it.

    The first line is the host's uptime. Each kernel message begins with the uptime at which it was logged.
    """
    kills = re.findall(r"^\[ *([\d.]+)\].*,task_memcg=(/.+),task=", "\n".join(lines), re.MULTILINE)
    return {group: float(lines[0]) - float(at) for at, group in kills}


def parse_packages(lines: Sequence[str]) -> dict[str, Package]:
    """Returns executable -> its package. In ``lines``, ``@fixes`` starts the CVE numbers from a package's changelog."""
    packages = {}
    for header, rest in split_at_marks("\n".join(lines), "@package "):
        if len(words := header.split("\t", 4)) >= 4:
            executable, name, version, vendor, *support = words
            fixes = frozenset(line.strip() for line in rest if line != "@fixes") if "@fixes" in rest else None
            packages[executable] = Package(name, version, vendor, fixes).with_support("".join(support))
    return packages
