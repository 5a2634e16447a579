"""Rules on the operating system of a host: kernel settings, swap, the limit of open files, and the clock."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from redkeep.doctor.rulehelpers.commands import RESTART_ORDER
from redkeep.doctor.rulehelpers.machines import Machine, as_root, machines
from redkeep.doctor.rulehelpers.registry import Issue, rule
from redkeep.model.checkup import Checkup, Node, number
from redkeep.model.finding import Command, listed
from redkeep.model.sizes import human
from redkeep.planning.placing.preflight import clock_skew

#: Minimum swap use of a server to report. Less is only pages that it never uses again.
_MIN_SWAP_BYTES = 4 * 1024**2
#: The default of maxclients, and the number of file descriptors that a server reserves for itself.
_MAXCLIENTS, _RESERVED_FDS = 10_000, 32
#: The kernel stores net.core.somaxconn in 16 bits.
_MAX_BACKLOG = 65_535


@rule("overcommit", "warning", needs=("host",))
def overcommit(checkup: Checkup) -> Iterator[Issue]:
    name = "vm.overcommit_memory"
    yield from _kernel_issues(
        checkup,
        name,
        [m for m in machines(checkup) if m.servers and m.facts.kernel.get(name) in ("0", "2")],
        f"sysctl -q -w {name}=1; echo {name} = 1 >/etc/sysctl.d/90-redkeep-check.conf",
    )


@rule("transparent-huge-pages", "warning", needs=("host",))
def transparent_huge_pages(checkup: Checkup) -> Iterator[Issue]:
    def affected(node: Node) -> bool:
        """Servers can switch huge pages off for themselves."""
        switched_off = node.process is not None and node.process.huge_pages is False
        return not switched_off and node.setting("disable-thp") != "yes"

    name, file = "transparent_hugepage", "/sys/kernel/mm/transparent_hugepage/enabled"
    yield from _kernel_issues(
        checkup,
        name,
        [
            m
            for m in machines(checkup)
            if m.facts.kernel.get(name) == "always" and any(map(affected, m.servers))
        ],
        f"echo madvise >{file}; echo w {file} - - - - madvise >/etc/tmpfiles.d/redkeep-check.conf",
        f"then {RESTART_ORDER}",
    )


def _kernel_issues(
    checkup: Checkup, name: str, affected: list[Machine], script: str, then: str = ""
) -> Iterator[Issue]:
    groups: dict[tuple[str, bool], list[Machine]] = defaultdict(list)
    for machine in affected:
        read_only = machine.facts.root and f"{name}:read-only" in machine.facts.kernel
        groups[machine.facts.kernel[name], read_only].append(machine)
    for (value, read_only), hosts in groups.items():
        yield Issue(
            listed(m.name for m in hosts),
            f"{name} {value} ({_KERNEL_PATHS[name]})",
            as_root(checkup, hosts, script, then),
            accepted="the container's host sets this, and it cannot be changed inside" if read_only else "",
            safe=not read_only and value != "2",  # 2 is a deliberate choice
        )


_KERNEL_PATHS = {
    "vm.overcommit_memory": "/proc/sys/vm/overcommit_memory",
    "transparent_hugepage": "/sys/kernel/mm/transparent_hugepage/enabled",
}


@rule("swapping", "warning", needs=("process",))
def swapping(checkup: Checkup) -> Iterator[Issue]:
    for machine in machines(checkup):
        swapped = [(n, n.process.swapped or 0) for n in machine.servers if n.process]
        large = [f"{human(s)} of {n}" for n, s in swapped if s >= _MIN_SWAP_BYTES]
        if large:
            shown = listed(large)
            swappiness = machine.facts.kernel.get("vm.swappiness", "not known")
            yield Issue(
                machine.name,
                f"swapped out: {shown} (VmSwap in /proc/PID/status); vm.swappiness {swappiness}",
                (
                    "add memory to the host or run fewer servers on it, then run there:",
                    Command("sysctl -w vm.swappiness=1"),
                ),
            )


@rule("listen-backlog", "warning", needs=("host", "config"))
def listen_backlog(checkup: Checkup) -> Iterator[Issue]:
    name = "net.core.somaxconn"
    for machine in machines(checkup):
        limit = machine.facts.kernel.get(name, "")
        if not limit.isdigit():
            continue
        wanted = [(n, backlog) for n in machine.servers if (backlog := number(n.setting("tcp-backlog")))]
        capped = [n for n, backlog in wanted if backlog > int(limit)]
        if capped:
            largest = max(backlog for _, backlog in wanted)
            yield Issue(
                machine.name,
                f"{name} {limit} (/proc/sys/net/core/somaxconn), and tcp-backlog {largest} of {listed(capped)} "
                "(CONFIG GET)",
                as_root(
                    checkup,
                    [machine],
                    f"sysctl -q -w {name}={largest}; echo {name} = {largest} >/etc/sysctl.d/90-redkeep-check-backlog.conf",
                    f"then {RESTART_ORDER}. Or write tcp-backlog {limit} into their files",
                ),
                safe=largest <= _MAX_BACKLOG and f"{name}:read-only" not in machine.facts.kernel,
            )


@rule("file-limit", "warning", needs=("process", "config"))
def file_limit(checkup: Checkup) -> Iterator[Issue]:
    groups: dict[tuple[int, int, int], list[Node]] = defaultdict(list)
    for node, _ in checkup.servers:
        process, running = node.process, number(node.setting("maxclients"), -1)
        if process is None or process.open_files is None or running < 0:
            continue
        values = (node.process.settings or {}).get("maxclients", ()) if node.process else ()
        value = values[-1] if values else ""
        wanted = number(value, _MAXCLIENTS)
        if running < wanted and process.open_files < wanted + _RESERVED_FDS:
            groups[process.open_files, running, wanted].append(node)
    for (files, lowered, asked), nodes in groups.items():
        unit = next((n.process.supervisor for n in nodes if n.process and n.process.supervisor), "its unit")
        yield Issue(
            listed(nodes),
            f"{files} open files allowed (/proc/PID/limits), so maxclients is {lowered} (CONFIG GET) instead of {asked}",
            f"set LimitNOFILE={asked + _RESERVED_FDS} or more in {unit} (systemctl edit), or raise ulimit -n, "
            f"then {RESTART_ORDER}",
        )


@rule("clock-skew", "warning", needs=("host",))
def clocks(checkup: Checkup) -> Iterator[Issue]:
    known = {m.name: m.facts for m in machines(checkup)}
    if skew := clock_skew(known):
        yield Issue(
            skew.fast,
            f"{skew} (date on both)",
            (f"on {skew.fast} and {skew.slow}, use chrony or run:", Command("timedatectl set-ntp true")),
        )
