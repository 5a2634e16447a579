"""Hosts: kernel settings, memory, disks and clocks; whether servers are restarted; and their versions."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Iterator
from typing import TYPE_CHECKING

from redkeep.doctor.rules.fixes import RESTART_ORDER, by_key
from redkeep.doctor.rules.machines import Machine, as_root, machines
from redkeep.doctor.rules.registry import Issue, rule
from redkeep.model.checkup import number
from redkeep.model.finding import Command, listed
from redkeep.model.sizes import human
from redkeep.planning.analysis.lifecycle import (
    VULNERABILITIES,
    Vulnerability,
    end_of_distribution,
    end_of_fixes,
    is_distro_package,
)
from redkeep.planning.placing.preflight import LEAST_DISK, clock_skew

if TYPE_CHECKING:
    from redkeep.model.checkup import Checkup, Node
    from redkeep.model.engine import Engine
    from redkeep.model.process import Disk, Package
    from redkeep.model.topology import NodeView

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


@rule("disk-low", "warning", needs=("process",))
def disk_low(checkup: Checkup) -> Iterator[Issue]:
    for machine in machines(checkup):
        disks: dict[str, list[tuple[Node, NodeView, Disk]]] = defaultdict(list)
        for node in machine.servers:
            disk = node.process.disk if node.process else None
            if (
                node.live_view
                and disk
                and (bool(node.setting("save")) or node.setting("appendonly") == "yes")
            ):
                disks[disk.id].append((node, node.live_view, disk))
        for users in disks.values():
            needed = sum(view.memory for _, view, _ in users) + LEAST_DISK
            disk = users[0][2]
            if disk.free < needed:
                yield Issue(
                    machine.name,
                    f"{human(disk.free)} of {human(disk.size)} are free in {disk.folder}; the next snapshots or "
                    f"rewrites of {listed(n for n, _, _ in users)} may take {human(needed)}",
                    (
                        "use a larger disk, or delete other files (the servers need dump.rdb, appendonlydir and "
                        "nodes.conf). The largest files:",
                        Command(f"du -xah {shlex.quote(disk.folder)} | sort -h | tail"),
                    ),
                )


@rule("not-supervised", "warning", needs=("process", "restart"))
def not_supervised(checkup: Checkup) -> Iterator[Issue]:
    groups: dict[tuple[str, str, str], list[Node]] = defaultdict(list)
    for node, _ in checkup.answering:
        if node.process is None:
            continue
        process, accepted = node.process, ""
        if not process.supervisor:
            evidence = "it belongs to no unit, container or supervisor (/proc/PID/cgroup)"
        elif process.restart == "no":
            evidence = f"{process.supervisor} has Restart=no (systemctl show)"
        elif process.starts_at_boot is False:
            evidence = f"{process.supervisor} is not enabled (systemctl is-enabled)"
        elif process.supervisor == "bin/supervise":
            evidence = "bin/supervise restarts it after a crash, but nothing starts it after a reboot"
            host = checkup.hosts.get(node.host)
            no_systemd = host and host.live_facts and not host.live_facts.systemd
            accepted = "the host has no usable systemd" if no_systemd else ""
        else:
            continue
        gap = "with RestartSec= longer than a failover, so that an old primary does not return too early"
        fix = f"create a systemd unit: Restart=always, {gap}. Then run: systemctl enable --now UNIT"
        if checkup.spec:
            fix = Command("redkeep apply")
        elif (unit := process.supervisor).endswith(".service"):
            fix = f"systemctl edit {unit}: [Service] Restart=always, {gap}. Then run: systemctl enable {unit}"
        groups[evidence, accepted, fix].append(node)
    for (evidence, accepted, fix), nodes in groups.items():
        yield Issue(
            listed(nodes),
            evidence,
            "run redkeep apply on a host with systemd" if accepted else fix,
            accepted=accepted,
        )


@rule("version-end-of-life", "warning")
def version_end_of_life(checkup: Checkup) -> Iterator[Issue]:
    groups: dict[tuple[str, str, str], list[Node]] = defaultdict(list)
    for node, view in checkup.answering:
        problems = _problems(checkup, node, view)
        if problems:
            package = node.process.package if node.process else None
            accepted = ""
            if package and is_distro_package(package):
                problems, accepted = _after_patches(checkup, node, package, problems)
            evidence = f"{view.engine} (INFO server): {'; '.join(problems)}"
            groups[evidence, accepted, _upgrade_fix(view.engine, package)].append(node)
    for (evidence, accepted, fix), nodes in groups.items():
        yield Issue(listed(nodes), evidence, fix, accepted=accepted)


def _problems(checkup: Checkup, node: Node, view: NodeView) -> dict[str, Vulnerability | None]:
    """Returns the version's problems: description -> security flaw (``None`` for end of life)."""
    problems: dict[str, Vulnerability | None] = {}
    ended = end_of_fixes(view.engine)
    if ended and ended <= checkup.time.date():
        problems[f"no security fixes since {ended}"] = None
    visit = checkup.visit(node)
    has_tls = (node.setting("tls-port") or "0") != "0" or (visit is not None and visit.tls)
    for flaw in VULNERABILITIES:
        fix = flaw.fix(view.engine)
        if fix is not None and (has_tls or not flaw.tls):
            fixed = f"fixed in {fix}" if fix else "fixed in newer release series only"
            problems[f"{flaw.id}, {flaw.what}, is {fixed}"] = flaw
    return problems


def _after_patches(
    checkup: Checkup, node: Node, package: Package, problems: dict[str, Vulnerability | None]
) -> tuple[dict[str, Vulnerability | None], str]:
    """Adjusts the problems for a distribution's patches. Returns them with the reason to accept them, if any."""
    host = checkup.hosts.get(node.host)
    facts = host.live_facts if host else None
    ended = end_of_distribution(facts.system, facts.system_version) if facts else None
    if facts and ended and ended <= checkup.time.date():
        distribution = f"{facts.system} {facts.system_version} ended on {ended}"
        return {**problems, f"the distribution is no longer supported: {distribution}": None}, ""
    if package.fixes is None:
        return (
            problems,
            f"{package.name} {package.version} comes from the distribution, which backports security fixes",
        )
    open_flaws = {p: f for p, f in problems.items() if f and f.id not in package.fixes}
    if open_flaws:
        return {
            f"{p}, but is not in the changelog of {package.name} {package.version}": f
            for p, f in open_flaws.items()
        }, ""
    named = [f.id for f in problems.values() if f]
    proof = f", and its changelog names {listed(named)}" if named else ""
    return (
        problems,
        f"{package.name} {package.version} comes from the distribution, which provides fixes{proof}",
    )


def _upgrade_fix(engine: Engine, package: Package | None) -> str:
    order = "replicas first, then a switchover, the old primary last. Take a snapshot before you start"
    if package and is_distro_package(package):
        return (
            f"apt-get install --only-upgrade {package.name} (or dnf update) restarts the server at once. Take a snapshot, "
            "upgrade the replicas' hosts, do a switchover, then upgrade the old primary's host"
        )
    newer = (
        "a maintained release series of Valkey or Redis"
        if engine.flavor == "redis"
        else "the latest release of a maintained series"
    )
    meanwhile = (
        "for users that need no scripts: ACL SETUSER NAME -@scripting"
        if engine.version.major >= 6
        else "if you need no scripts, disable EVAL and EVALSHA with rename-command"
    )
    return f"upgrade to {newer}: {order}. Until then, {meanwhile}"


@rule("versions-mixed", "info")
def versions_mixed(checkup: Checkup) -> Iterator[Issue]:
    groups = by_key(
        (str(view.engine), node.name) for node, view in checkup.answering if view.role != "sentinel"
    )
    if len(groups) > 1:
        yield Issue(
            "deployment",
            "; ".join(f"{engine} on {listed(names)}" for engine, names in sorted(groups.items()))
            + " (INFO server)",
            "write engine: {source: bundled} into the deployment file, then: redkeep apply"
            if checkup.spec
            else "finish the upgrade: replicas first, then a switchover, the old primary last",
        )
