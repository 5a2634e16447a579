"""Gathers all facts about a host that planning needs, in one read-only round trip.

The script ``facts/host.sh`` prints the facts, and this module parses them.
"""

from __future__ import annotations

import ipaddress
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.hosts.facts.datadisk import parse_data_dir, parse_places
from redkeep.hosts.facts.firewalls import OwnRules, parse_firewalls
from redkeep.hosts.facts.keptcopies import kept_query, parse_kept, parse_missed_restores
from redkeep.hosts.facts.nextstart import parse_next_start
from redkeep.hosts.shell import sections, systemd_units
from redkeep.hostscripts import invocation, script
from redkeep.messages import tr
from redkeep.model.containers.bridges import parse_containers
from redkeep.model.copies.dataage import parse_heard
from redkeep.model.copies.stale import parse_stale
from redkeep.model.doctor.sentinelfile import saved_settings
from redkeep.model.grouping import by_key
from redkeep.model.memory.otherdeployments import parse_neighbours
from redkeep.model.memory.otherprograms import KERNEL_BYTES, parse_programs
from redkeep.model.network.tunnel import parse_tunnels
from redkeep.model.topology import REFILL_MARK, HostFacts, Listener
from redkeep.model.updates.hostseries import parse_host_series
from redkeep.model.values import Value
from redkeep.model.window.ownupdater import parse_own_reboot

#: Name -> path of the kernel settings whose wrong values cause server warnings or failures.
KERNEL = {
    "vm.overcommit_memory": "/proc/sys/vm/overcommit_memory",
    "vm.swappiness": "/proc/sys/vm/swappiness",
    "net.core.somaxconn": "/proc/sys/net/core/somaxconn",
    "transparent_hugepage": "/sys/kernel/mm/transparent_hugepage/enabled",
    # the port range for outgoing connections, and the ports excluded from it
    "net.ipv4.ip_local_port_range": "/proc/sys/net/ipv4/ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports": "/proc/sys/net/ipv4/ip_local_reserved_ports",
}

#: The lock file in the deployment's base folder. It contains the name of the operator who is changing the deployment.
#: Only the file's owner may open it, because any user who can open a file can lock it forever.
OPERATOR_LOCK = "operator.lock"

#: The state of a listening socket in ``/proc/net/tcp``.
_LISTENING = "0A"

#: Name prefixes of the network interfaces that other hosts cannot reach.
_INTERNAL_INTERFACES = (
    "lo", "docker", "br-", "virbr", "veth", "cni", "flannel", "cali", "podman", "lxc", "kube",
)  # fmt: skip

#: Package manager -> the IDs in ``/etc/os-release`` of the systems that use it.
_FAMILIES = {"apt": {"debian", "ubuntu"}, "dnf": {"rhel", "fedora", "centos"}}


class FactsQuery(Value):
    """What to gather about one deployment, in addition to the general facts about the host."""

    #: the deployment's base folder on the host
    base: str
    #: files whose SHA-256 digest is needed
    files: Sequence[str] = ()
    #: paths that are only tested for existence
    paths: Sequence[str] = ()
    #: systemd units whose state is needed
    units: Sequence[str] = ()
    #: node folders whose supervisor is checked, on a host where systemd is not used
    folders: Sequence[str] = ()
    #: whether systemd may be used; it is used only if it runs and we are root
    systemd: bool = True
    #: the owner of the data folders
    user: str = ""
    #: the name of the deployment's nftables table, and the file in which its unit records the loaded rules
    table: str = ""
    table_as_loaded: str = ""
    #: ``None``: do not read the firewall of the host's owner
    own_rules: OwnRules | None = None
    #: the deployment's name, and the host's ``data_dir``
    name: str = ""
    data_dir: str = ""

    def script(self) -> str:
        return invocation(
            "facts/host",
            BASE=self.base,
            NAME=self.name,
            KERNEL_KB=KERNEL_BYTES >> 10,
            DATA_DIR=self.data_dir,
            OPERATOR_LOCK=OPERATOR_LOCK,
            SERVER_USER=self.user,
            MAY_USE_SYSTEMD=self.systemd,
            KERNEL_FILES=list(KERNEL.values()),
            FILES=self.files,
            PRESENT=self.paths,
            UNITS=self.units,
            FOLDERS=self.folders,
            TABLE=self.table,
            WITH_FIREWALLS=self.own_rules is not None,
            TABLE_AS_LOADED=self.table_as_loaded,
            SUSPECTS=script("facts/suspects"),
            KEPT_QUERY=kept_query(self.base, self.user),
        )


async def gather_facts(host: Host, query: FactsQuery, *, root: bool = True) -> HostFacts:
    """Raises ``HostUnreachable``, or ``HostError`` if the output cannot be parsed."""
    before = time.time()
    result = await host.run(query.script(), check=False, root=root)
    return parse(result.stdout, host.name, ran_between=(before, time.time()), own_rules=query.own_rules)


async def listeners(host: Host) -> tuple[Listener, ...]:
    """Returns the listening TCP ports with their processes, or nothing if the host lacks ``ss``. Raises ``HostError``.

    ``gather_facts`` does not ask for the processes, because ``ss`` reads every open file of the host to find them.
    """
    # A process name can contain line breaks. The grep removes the extra lines that such a name causes.
    result = await host.run("PATH=$PATH:/usr/sbin:/sbin ss -ltnp 2>/dev/null | grep '^LISTEN '", check=False)
    return tuple(parse_ss(result.stdout.splitlines()))


def parse(
    output: str, name: str, *, ran_between: tuple[float, float], own_rules: OwnRules | None = None
) -> HostFacts:
    """Parses the script's output.

    ``ran_between`` has the times on the operator's computer before and after the script ran. Both are needed to
    separate the offset of the host's clock from the network delay.
    """
    try:
        parts = sections(output, script("facts/host"))
        facts = _facts(parts, name, ran_between=ran_between)
        if own_rules is None:
            return facts
        firewalls = parse_firewalls(parts["hostfirewalls"], parts["address"], own_rules, facts.enabled_units)
        return replace(facts, firewalls=firewalls)
    except (ValueError, KeyError, IndexError) as error:
        raise HostError(
            tr("unexpected output of commands on the host ({error!r:.80})", error=error),
            where=name,
            next=tr(
                "use a Linux host with a POSIX shell, and make sure that its login profile prints nothing"
            ),
        ) from error


def _facts(parts: Mapping[str, list[str]], name: str, *, ran_between: tuple[float, float]) -> HostFacts:
    system = {k: v.strip('"') for k, _, v in (line.partition("=") for line in parts["os"])}
    system_ids = set(f"{system.get('ID', '')} {system.get('ID_LIKE', '')}".split())
    memory = {line.split(":")[0]: int(line.split()[1]) * 1024 for line in parts["memory"]}
    systemd = "systemd" in parts["machine"]
    services, enabled = _services(parts["services"], systemd=systemd)
    swap_used = memory.get("SwapTotal", 0) - memory.get("SwapFree", 0)
    host_time = re.match(r"(\d+)(\.\d+)?", parts["clock"][0])
    if host_time is None:
        raise ValueError(f"not a time: {parts['clock'][0][:40]!r}")
    # BusyBox's date prints whole seconds, so assume the middle of that second.
    rounding = 0.0 if host_time[2] else 0.5
    before, after = ran_between
    route = re.search(r"\bsrc (\S+)", " ".join(parts["route"]))
    libc = "".join(parts["libc"][:1])
    if "musl" in libc:
        libc = "musl"
    elif not libc.startswith("glibc"):
        libc = ""
    disks = [(int(words[3]) * 1024, int(words[1]) * 1024) for words in map(str.split, parts["disk"][1:])]
    places = parse_places(parts["places"])
    waits = _marks(parts, "gate.waits")
    installed_as = re.search(r" (?:server|Sentinel) (\S+):\d+ of ", "\n".join(parts["installed"]))
    return HostFacts(
        system=system.get("ID", "unknown"),
        system_version=system.get("VERSION_ID", system.get("VERSION_CODENAME", "")),
        family=next((family for family, ids in _FAMILIES.items() if ids & system_ids), "other"),
        architecture=parts["machine"][0],
        libc=libc,
        systemd=systemd,
        versions=_versions(parts["versions"]),
        root=parts["machine"][1] == "0",
        memory=memory["MemTotal"],
        disk_free=disks[-1][0],
        disk_size=disks[-1][1],
        system_disk=disks[0],
        last_look=tuple(tuple(line.split()) for line in parts["look"] if line.strip()),
        clock_offset=float(host_time[0]) + rounding - (before + after) / 2,
        clock_uncertainty=(after - before) / 2 + rounding,
        addresses=tuple(_addresses(parts["address"])),
        outgoing_address=route[1] if route else "",
        kernel=_kernel_settings(parts) | {"swap_used": str(swap_used)},
        listeners=tuple(parse_ss(parts["listen"])) or tuple(parse_proc_net(parts["sockets"])),
        tools=frozenset(parts["tools"]),
        digests={path: digest for digest, _, path in (line.partition("  ") for line in parts["files"])},
        existing_paths=frozenset(parts["present"]),
        services=services,
        enabled_units=enabled,
        identity="".join(parts["identity"][:1]),
        lock_holder="".join(parts["operator"][:1]),
        started_folders=frozenset(parts["started"]) | {n for n, place in places.items() if not place.mounted},
        blank_folders=frozenset(name for kind, name in _words(parts["contents"], 2) if kind == "blank"),
        used_folders=frozenset(name for kind, name in _words(parts["contents"], 2) if kind == "used"),
        saved_primaries=_configured_primaries(parts),
        awaiting_majority=frozenset(folder for folder, what in waits.items() if what != "address"),
        awaiting_promotion={
            folder: int(what.split()[1]) for folder, what in waits.items() if what.startswith("successor ")
        },
        stale={folder: parse_stale(line) for folder, line in _marks(parts, "gate.stale").items()},
        awaiting_address=frozenset(folder for folder, what in waits.items() if what == "address"),
        installed_as=installed_as[1] if installed_as else "",
        cluster_ids={folder: line[:40] for folder, line in _marks(parts, "nodes.conf").items()},
        refills={folder: line.split()[-1] for folder, line in _marks(parts, REFILL_MARK).items()},
        sentinel_binds={
            folder: tuple(addresses.replace('"', "").split())
            for folder, _, addresses in (
                line.partition("/data/sentinel.conf:bind ") for line in parts["sentinels"]
            )
            if addresses
        },
        unknown_files=tuple(parts["unknownfiles"]),
        firewall_fault="".join(parts["firewall"][:1]),
        permissions={path: (int(mode, 8) & 0o777, owner) for mode, owner, path in _words(parts["modes"], 3)},
        displaced_folders=frozenset(" ".join(parts["displaced"]).split()),
        sentinel_settings=_sentinel_settings(parts),
        confined=dict(line.partition(" ")[::2] for line in parts["confined"]),
        data_places=places,
        data_dir=parse_data_dir(parts["datadir"]),
        boot_id=parts["machine"][2],
        acl_lines=tuple(parts["users"]),
        managed_files=_managed_files(parts["managed"]),
        certificates="\n".join(parts["certificates"]),
        kept=parse_kept("".join(parts["kept"]), name),
        neighbours=parse_neighbours(parts["neighbours"]),
        tunnels=parse_tunnels(parts["tunnels"]),
        programs=parse_programs(parts["programs"]),
        memory_reserve="".join(parts["reserve"][:1])[:20],
        containers=parse_containers(parts["containers"], parts["address"]),
        heard=parse_heard(parts["marks"]),
        next_start=parse_next_start(parts, systemd=systemd),
        replaced_files=_replaced_files(parts["replaced"], parts["changedmodules"]),
        own_reboot=parse_own_reboot(parts["updater"]),
        series=parse_host_series(parts["series"]),
        missed_restores=parse_missed_restores("".join(parts["kept"])),
    )


def _replaced_files(lines: list[str], modules: list[str]) -> dict[str, tuple[str, ...]]:
    """The first line has a word PID:FOLDER for each process. The others come from ``/proc/PID/maps``."""
    folders = dict(word.split(":", 1) for word in "".join(lines[:1]).split())
    # dpkg and rpm unpack a file under another name.
    pattern = r"/proc/(\d+)/maps:[^/]*/(?!dev/|SYSV).*?([^/]+?)(?:\.dpkg-\w+|;[0-9a-f]{8})? \(deleted\)"
    lines = [
        line.replace("-check-rdb", "-server") for line in lines
    ]  # Debian's server is a link to that file
    found = (match for line in lines[1:] if (match := re.fullmatch(pattern, line)) and match[1] in folders)
    files = [(folders[m[1]], m[2]) for m in found] + [(folder, name) for folder, name in _words(modules, 2)]
    return {folder: tuple(sorted(set(names))) for folder, names in by_key(files).items()}


def _marks(parts: Mapping[str, list[str]], file: str) -> dict[str, str]:
    """Returns node folder -> what the script has found in this file of its data folder."""
    lines = (line.partition(f"/data/{file}:") for line in parts["marks"])
    return {path.rpartition("/")[2]: text for path, _, text in lines if text}


def _kernel_settings(parts: Mapping[str, list[str]]) -> dict[str, str]:
    names = {path: name for name, path in KERNEL.items()}
    settings = {}
    for line in parts["kernel"]:
        path, _, value = line.partition(":")
        if name := names.get(path):
            # The active choice is in brackets: always [madvise] never.
            choice = re.search(r"\[(\w+)\]", value)
            settings[name] = choice[1] if choice else value.strip()
            if path not in parts["writable"]:
                settings[f"{name}:read-only"] = "yes"
    return settings


def _configured_primaries(parts: Mapping[str, list[str]]) -> dict[str, str]:
    """Returns node folder -> ``HOST PORT`` from the last ``replicaof`` line of its node.conf; empty for a primary."""
    primaries = {name: "" for name in parts["started"] if not name.startswith("sentinel-")}
    for line in parts["replicaof"]:
        path, _, directive = line.partition("/data/node.conf:")
        primary = " ".join(directive.split()[1:])
        primaries[path.rpartition("/")[2]] = "" if primary.lower() == "no one" else primary
    return primaries


def _sentinel_settings(parts: Mapping[str, list[str]]) -> dict[str, dict[str, str]]:
    """Returns the path of each Sentinel's folder -> the settings in its sentinel.conf."""
    files: dict[str, list[str]] = {}
    for line in parts["sentinels"]:
        folder, _, directive = line.partition("/data/sentinel.conf:")
        files.setdefault(folder, []).append(directive)
    return {folder: saved_settings(lines) for folder, lines in files.items()}


def _managed_files(lines: list[str]) -> dict[str, str]:
    files: dict[str, str] = {}
    for line in lines:
        folder, _, directive = line.partition("/conf/managed.conf:")
        path = f"{folder}/conf/managed.conf"
        files[path] = f"{files.get(path, '')}{directive}\n"
    return files


def _words(lines: list[str], count: int) -> Iterator[list[str]]:
    return (words for line in lines if len(words := line.split(" ", count - 1)) == count)


def _versions(lines: list[str]) -> dict[str, tuple[int, int]]:
    """Parses the lines ``systemd 252 (252.38-1)`` and ``GNU bash, version 5.2.15(1)-release`` into (major, minor)."""
    matches = (re.match(r"(?:GNU )?(systemd|bash)\D* (\d+)(?:\.(\d+))?", line) for line in lines)
    return {match[1]: (int(match[2]), int(match[3] or 0)) for match in matches if match}


def _addresses(lines: list[str]) -> Iterator[str]:
    """Parses ``ip -o addr``. Omits loopback, container and link-local addresses."""
    for line in lines:
        match line.split():
            case [_, interface, "inet" | "inet6", address, *rest]:
                if not interface.startswith(_INTERNAL_INTERFACES) and "link" not in (interface, *rest):
                    yield address.split("/")[0]


def parse_ss(lines: list[str]) -> Iterator[Listener]:
    """Parses ``ss -ltn``, with or without ``-p``."""
    for line in lines:
        if len(words := line.split()) >= 4:
            address, _, port = words[3].rpartition(":")
            owner = re.search(r'\(\("([^"]+)",pid=(\d+)', line)
            process, pid = (owner[1], int(owner[2])) if owner else ("", 0)
            yield Listener(address.split("%")[0].strip("[]"), int(port), process, pid)


def parse_proc_net(lines: list[str]) -> Iterator[Listener]:
    """Parses ``/proc/net/tcp``, for hosts without ``ss``. Addresses are hex words in the machine's byte order."""
    for line in lines:
        words = line.split()
        if len(words) < 4 or words[3] != _LISTENING:
            continue
        address, _, port = words[1].partition(":")
        raw = b"".join(bytes.fromhex(address[i : i + 8])[::-1] for i in range(0, len(address), 8))
        yield Listener(str(ipaddress.ip_address(raw)), int(port, 16))


def _services(lines: list[str], *, systemd: bool) -> tuple[dict[str, str], frozenset[str]]:
    """Returns the state of each service, and the services that start at boot.

    A service is a systemd unit or, on a host where systemd is not used, a node folder with a running supervisor.
    """
    if not systemd:
        folders = [line.split(" ", 1)[1] for line in lines if line.startswith("supervised ")]
        return dict.fromkeys(folders, "active"), frozenset(folders)
    units = {unit["Id"]: unit for unit in systemd_units(lines)}
    enabled = frozenset(name for name, unit in units.items() if unit.get("UnitFileState") == "enabled")
    return {name: unit["ActiveState"] for name, unit in units.items()}, enabled
