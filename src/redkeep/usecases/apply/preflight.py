"""Checks the network and the hosts before anything is changed."""

from __future__ import annotations

import asyncio
import shlex
from dataclasses import replace
from functools import partial

from redkeep.errors import EngineError, RefusedError
from redkeep.hosts.facts.host import listeners
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.finding import Finding
from redkeep.model.plan import Plan
from redkeep.planning.datafiles.datadisk import data_disk_findings
from redkeep.planning.derive import State
from redkeep.planning.firewall.hostfirewall import ban_findings
from redkeep.planning.placement.preflight import memory_findings, preflight
from redkeep.planning.provision import is_started
from redkeep.run.session import Session
from redkeep.usecases.apply.engine import engine_findings, with_chosen_engine
from redkeep.usecases.apply.networkpaths import new_address_findings, probe_paths
from redkeep.usecases.endpoint import proxy_findings

#: Conflicts with software that Redkeep does not own. They raise ``RefusedError``, not ``EngineError``.
_CONFLICT_RULES = frozenset({"preflight-port-taken", "preflight-other-redis"})
PATH_RULES = frozenset({"preflight-private-route", "preflight-port-closed", "preflight-client-closed"})
_ROOM_RULES = frozenset({"preflight-disk", "preflight-memory"})
#: As ``stat -f`` names them. Of the hosts that share a folder, at most one has it on such a file system.
_LOCAL_FILE_SYSTEMS = ("ext2/ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "tmpfs", "overlayfs")
#: Maximum number of additional errors in one message.
_MAX_OTHER_ERRORS = 5


async def run_preflight(deployment: Session, state: State, plan: Plan) -> list[Finding]:
    """Returns the problems that affect the plan. neededtools.py looks for missing programs, which can cause them."""
    others, store, proxies = await asyncio.gather(
        _host_findings(deployment, state, plan),
        _unshared_store(deployment, state),
        proxy_findings(deployment, state, plan),
    )
    return [*others, *store, *proxies]


async def _unshared_store(deployment: Session, state: State) -> list[Finding]:
    """Finds hosts that do not see the same ``backup.to``, without writing there. A repair only gets a warning."""
    backup = deployment.spec.backup
    names = sorted({node.host for node in state.desired.servers} & state.observed.facts.keys())
    if backup is None or not backup.to.startswith("/") or len(names) < 2:
        return []
    script = shlex.join(["test", "-d", f"{backup.to}/{deployment.spec.name}"]) + "; echo $?\n"
    script += invocation("facts/folder", backup.to)
    results = await asyncio.gather(*(deployment.fleet.hosts[name].run(script, check=False) for name in names))
    answers = {name: result.stdout.splitlines() for name, result in zip(names, results, strict=True)}
    lacking = [name for name in names if answers[name][:1] != ["0"]]
    # Hosts from one image have equal inodes on their system disks.
    on_own_disk = {
        name: name if lines[3] == "/" else lines[2]
        for name, lines in answers.items()
        if len(lines) == 4 and lines[1] in _LOCAL_FILE_SYSTEMS
    }
    if 0 < len(lacking) < len(names):
        subject = listed(lacking)
        evidence = tr("the backups in {folder} are not visible on {hosts}", folder=backup.to, hosts=subject)
    elif len(set(on_own_disk.values())) > 1:
        subject = "backup.to"
        evidence = tr(
            "the hosts do not share {folder}: {hosts} each have it on their own disk",
            folder=backup.to,
            hosts=listed(on_own_disk),
        )
    else:
        return []
    is_wrong_edit = deployment.edit.touches("backup.to", "hosts.", "replicas") and not state.request.lost
    return [
        Finding(
            rule="preflight-backup-directory",
            severity="error" if is_wrong_edit else "warning",
            subject=subject,
            evidence=evidence,
            why=tr("unless all hosts share that directory, the deployment gets no complete backup any more"),
            fix=tr("mount the same directory on all hosts (NFS), or change backup.to to s3: or sftp:"),
        )
    ]


async def _host_findings(deployment: Session, state: State, plan: Plan) -> list[Finding]:
    """If the plan starts no new process, checks only memory and new addresses."""
    hosts, facts = state.desired.hosts, state.observed.facts
    already_running = {
        n.name for n in state.desired.nodes if n.host in facts and is_started(n, hosts[n.host], facts[n.host])
    }
    starting = {s.node for s in plan if s.action == "start"} - already_running
    resized = {s.host for s in plan if "maxmemory" in s.args.get("settings", ())}
    disks = list(data_disk_findings(state.desired, state.observed))
    of_engine = await engine_findings(deployment, state, plan)
    gets_ports = any(s.action == "enable-cluster" or s.args.get("stage") == "both" for s in plan)
    if not (starting or gets_ports):
        memory = memory_findings(deployment.spec, state.placement, state.observed.hosts, resized)
        return [*of_engine, *await new_address_findings(deployment, state, plan), *memory, *disks]
    probes = await probe_paths(deployment, state, plan, hosts)
    # These nodes answer, although their units are not started.
    by_hand = starting & state.observed.views.keys()
    not_running = starting - by_hand
    running = [n.name for n in state.desired.nodes if n.name not in not_running]
    check = partial(
        preflight,
        with_chosen_engine(deployment, state),
        state.placement,
        state.addresses,
        probes,
        running=running,
    )
    findings = check(state.observed.hosts)
    if any(finding.rule in _CONFLICT_RULES for finding in findings):
        # The message shows the program that uses the port. That lookup is slow, so it runs only after a conflict.
        sockets = await asyncio.gather(*(listeners(deployment.fleet.hosts[name]) for name in facts))
        with_processes = {
            name: replace(facts[name], listeners=ports)
            for name, ports in zip(facts, sockets, strict=True)
            if ports
        }
        findings = check({**state.observed.hosts, **with_processes})
    # A start of servers that exist already needs no new room, and can end an outage. So a shortage only warns.
    growing = resized | {
        n.host
        for n in state.desired.nodes
        if n.host in facts and n.paths.name not in facts[n.host].started_folders
    }
    bans = [
        replace(f, severity="error" if f.subject in growing else "warning")
        for f in ban_findings(state.desired, state.observed)
    ]
    findings = [
        replace(f, severity="warning") if f.rule in _ROOM_RULES and f.subject not in growing else f
        for f in findings
    ]
    if any(f.rule in ("preflight-architecture", "preflight-libc") for f in findings):
        of_engine = []  # the same problem
    return [*of_engine, *map(_started_by_hand, sorted(by_hand)), *bans, *findings, *disks]


def _started_by_hand(node: str) -> Finding:
    """Returns the finding for a server that accepts the deployment's password but does not run under systemd."""
    return Finding(
        rule="preflight-started-by-hand",
        severity="error",
        subject=node,
        evidence=tr("{node} was started by hand, and not by its systemd unit", node=node),
        why=tr("nothing would start it again after a crash"),
        fix=tr(
            "stop it, then run {apply} again: {cli}", apply=Run("apply"), cli=Run("cli", node, "SHUTDOWN")
        ),
    )


async def require_open_paths(deployment: Session, state: State, plan: Plan) -> None:
    """Raises ``EngineError`` if something else still blocks a connection after the hosts' firewalls were opened."""
    findings = await _host_findings(deployment, state, plan)
    raise_for_errors([f for f in findings if f.rule in PATH_RULES])


def raise_for_errors(findings: list[Finding]) -> None:
    """Raises an exception for the first finding of severity ``error``, with a summary of the other errors."""
    errors = [f for f in findings if f.severity == "error"]
    if not errors:
        return
    first, rest = errors[0], errors[1:]
    summaries = [f"{f.subject}: {f.evidence}" for f in rest]
    also = tr("; also {summaries}", summaries=listed(summaries, _MAX_OTHER_ERRORS, "; ")) if rest else ""
    error_type = RefusedError if first.rule in _CONFLICT_RULES else EngineError
    raise error_type(first.evidence + "; " + first.why, where=first.subject + also, next=first.fix)
