"""Rules on the operating system of a host: kernel settings, swap, the limit of open files, and the clock."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import restart_advice
from redkeep.doctor.rulehelpers.containerfixes import definition_of, recreation_warning
from redkeep.doctor.rulehelpers.inspectedhosts import HostCommand, InspectedHost, inspected_hosts
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.grouping import by_key
from redkeep.model.typed.sizes import human
from redkeep.planning.placement.preflight import clock_skew

#: Minimum swap use of a server to report. Less is usually memory that the server never needs again.
_MIN_SWAP_BYTES = 4 * 1024**2
#: The default of maxclients, and the number of file descriptors that a server reserves for itself.
_MAXCLIENTS, _RESERVED_FDS = 10_000, 32
#: The kernel stores net.core.somaxconn in 16 bits.
_MAX_BACKLOG = 65_535


@rule("overcommit", "warning", needs=("host",))
def overcommit(checkup: Checkup) -> Iterator[FindingDraft]:
    name = "vm.overcommit_memory"
    affected = [
        host
        for host in inspected_hosts(checkup)
        if host.servers and host.facts.kernel.get(name) in ("0", "2")
    ]
    script = f"sysctl -q -w {name}=1; echo {name} = 1 >/etc/sysctl.d/90-redkeep-check.conf"
    yield from _kernel_findings(checkup, name, "/proc/sys/vm/overcommit_memory", affected, script)


@rule("transparent-huge-pages", "warning", needs=("host",))
def transparent_huge_pages(checkup: Checkup) -> Iterator[FindingDraft]:
    def disables_huge_pages(node: Node) -> bool:
        return bool(node.process and node.process.huge_pages is False) or node.setting("disable-thp") == "yes"

    name, file = "transparent_hugepage", "/sys/kernel/mm/transparent_hugepage/enabled"
    enabled = [host for host in inspected_hosts(checkup) if host.facts.kernel.get(name) == "always"]
    affected = [host for host in enabled if not all(disables_huge_pages(node) for node, _ in host.servers)]
    script = f"echo madvise >{file}; echo w {file} - - - - madvise >/etc/tmpfiles.d/redkeep-check.conf"
    yield from _kernel_findings(
        checkup, name, file, affected, script, tr("then {restart}", restart=restart_advice(checkup))
    )


def _kernel_findings(
    checkup: Checkup, name: str, file: str, affected: list[InspectedHost], script: str, next_step: str = ""
) -> Iterator[FindingDraft]:
    """Reports the kernel setting ``name`` on the ``affected`` hosts. ``file`` holds its value; ``script`` corrects it."""
    groups = by_key(
        ((host.facts.kernel[name], host.facts.root and f"{name}:read-only" in host.facts.kernel), host)
        for host in affected
    )
    for (value, read_only), hosts in groups.items():
        yield FindingDraft(
            listed(host.name for host in hosts),
            f"{name} {value} ({file})",
            _as_root_fix(checkup, hosts, script, next_step),
            accepted=tr("the container's host sets this, and it cannot be changed inside")
            if read_only
            else "",
            safe=not read_only and value != "2",  # vm.overcommit_memory 2 is a deliberate choice
        )


@rule("swapping", "warning", needs=("process",))
def swapping(checkup: Checkup) -> Iterator[FindingDraft]:
    for host in inspected_hosts(checkup):
        swapped = {node.name: node.process.swapped or 0 for node, _ in host.servers if node.process}
        if large := [
            tr("{size} of {name}", size=human(size), name=name)
            for name, size in swapped.items()
            if size >= _MIN_SWAP_BYTES
        ]:
            swappiness = host.facts.kernel.get("vm.swappiness", tr("not known"))
            evidence = tr(
                "swapped out: {large} (VmSwap in /proc/PID/status); vm.swappiness {swappiness}",
                large=listed(large),
                swappiness=swappiness,
            )
            advice = tr("add memory to the host or run fewer servers on it, then run there:")
            yield FindingDraft(host.name, evidence, (advice, Command("sysctl -w vm.swappiness=1")))


@rule("listen-backlog", "warning", needs=("host", "config"))
def listen_backlog(checkup: Checkup) -> Iterator[FindingDraft]:
    name = "net.core.somaxconn"
    for host in inspected_hosts(checkup):
        limit = host.facts.kernel.get(name, "")
        wanted = {node.name: number(node.setting("tcp-backlog")) for node, _ in host.servers}
        capped = [server for server, backlog in wanted.items() if limit.isdigit() and backlog > int(limit)]
        if capped:
            largest = max(wanted.values())
            script = f"sysctl -q -w {name}={largest}; echo {name} = {largest} >/etc/sysctl.d/90-redkeep-check-backlog.conf"
            files = (
                tr("the `settings` of the deployment file")
                if checkup.spec
                else tr("the servers' configuration files")
            )
            next_step = tr(
                "then {restart}. Or set tcp-backlog {limit} in {files}",
                restart=restart_advice(checkup),
                limit=limit,
                files=files,
            )
            yield FindingDraft(
                host.name,
                tr(
                    "{name} {limit} (/proc/sys/net/core/somaxconn), and tcp-backlog {largest} of {nodes} (CONFIG GET)",
                    name=name,
                    limit=limit,
                    largest=largest,
                    nodes=listed(capped),
                ),
                _as_root_fix(checkup, [host], script, next_step),
                safe=largest <= _MAX_BACKLOG and f"{name}:read-only" not in host.facts.kernel,
            )


@rule("file-limit", "warning", needs=("process", "config"))
def file_limit(checkup: Checkup) -> Iterator[FindingDraft]:
    groups: dict[tuple[int, int, int], list[Node]] = defaultdict(list)
    for node, _ in checkup.servers:
        process, actual = node.process, number(node.setting("maxclients"), -1)
        if process is None or process.open_files is None or actual < 0:
            continue
        values = node.file_values("maxclients")
        wanted = number(values[-1], _MAXCLIENTS) if values else _MAXCLIENTS
        if actual < wanted and process.open_files < wanted + _RESERVED_FDS:
            groups[process.open_files, actual, wanted].append(node)
    for (files, lowered, asked), nodes in groups.items():
        where = listed(definition_of(n.container) for n in nodes if n.container)
        unit = next(
            (n.process.supervisor for n in nodes if n.process and n.process.supervisor),
            tr("the systemd unit"),
        )
        yield FindingDraft(
            listed(nodes),
            tr(
                "{files} open files allowed (/proc/PID/limits), so maxclients is {lowered} (CONFIG GET) instead of {asked}",
                files=files,
                lowered=lowered,
                asked=asked,
            ),
            (Run("apply"), Run("restart"))
            if checkup.spec and not checkup.spec.is_local
            else tr(
                "set the ulimit nofile to {files} or more in {where}",
                files=asked + _RESERVED_FDS,
                where=where,
            )
            + recreation_warning(nodes[0])
            if where
            else tr(
                "set LimitNOFILE={files} or more in {unit} (systemctl edit), or raise ulimit -n, "
                "then {restart}",
                files=asked + _RESERVED_FDS,
                unit=unit,
                restart=restart_advice(checkup),
            ),
        )


@rule("clock-skew", "warning", needs=("host",))
def clocks(checkup: Checkup) -> Iterator[FindingDraft]:
    if skew := clock_skew({host.name: host.facts for host in inspected_hosts(checkup)}):
        fix = (
            tr("on {fast} and {slow}, use chrony or run:", fast=skew.fast, slow=skew.slow),
            Command("timedatectl set-ntp true"),
        )
        yield FindingDraft(skew.fast, tr("{skew} (output of date on both hosts)", skew=skew), fix)


def _as_root_fix(checkup: Checkup, hosts: Sequence[InspectedHost], script: str, next_step: str = "") -> Fix:
    if checkup.spec and not checkup.spec.is_local:
        return Run("apply"), *([next_step] if next_step else [])
    command = HostCommand(script)
    command.hosts = hosts
    return (
        tr("as root on {hosts}:", hosts=listed(host.name for host in hosts)),
        command,
        *([next_step] if next_step else []),
    )
