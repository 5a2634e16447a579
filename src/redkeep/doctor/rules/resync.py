"""Rules on replicas that never finish a full sync."""

from __future__ import annotations

import re
from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import set_now, set_on_each
from redkeep.doctor.rules.replication import MAX_BACKLOG_BYTES
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.engine.versions import Engine, oldest_that_reads
from redkeep.model.grouping import by_key
from redkeep.model.topology import NodeView
from redkeep.model.typed.sizes import human
from redkeep.observe.replicationrate import BACKLOG_S, input_rate


@rule("cannot-load", "error")
def cannot_load(checkup: Checkup) -> Iterator[FindingDraft]:
    groups = by_key(
        ((view.engine, primary.live_view.engine), node)
        for node, view in checkup.replicas
        if (primary := checkup.primary_of(node)) and primary.live_view and not view.link_up
    )
    for (engine, newer), nodes in groups.items():
        if not engine.loads_from(newer):
            evidence = tr(
                "{engine} cannot load the data of its primary, {newer}: the file format is newer",
                engine=engine.name,
                newer=newer.name,
            )
            if not newer.is_known:
                evidence = tr(
                    "Redkeep does not know the data format of {running}, so {engine} counts as unable to load it",
                    engine=engine.name,
                    running=newer.name,
                )
            fix = _upgrade_fix(checkup, nodes, engine, newer)
            yield FindingDraft(
                listed(nodes), tr("{evidence} (INFO server)", evidence=evidence), fix, about=nodes
            )


def _upgrade_fix(checkup: Checkup, nodes: list[Node], engine: Engine, newer: Engine) -> Fix:
    oldest = oldest_that_reads(engine.flavor, newer.rdb_version) if engine.flavor == newer.flavor else None
    wanted = (
        tr("{flavor} {oldest} or newer", flavor=engine.flavor.capitalize(), oldest=oldest)
        if oldest and newer.is_known
        else newer.name
    )
    install = tr(
        "then install {engine} on its host, and start it with the same configuration file", engine=wanted
    )
    if checkup.spec:
        install = tr(
            "then install {engine} in the deployment file, then run {apply}",
            engine=wanted,
            apply=Run("apply"),
        )
    setting = ("cluster-replica-no-failover", "yes") if nodes[0].cluster else ("replica-priority", "0")
    commands = [set_now(checkup, node, *setting) for node in nodes]
    return tr("first prevent the promotion of the empty replica:"), *commands, install


#: Log lines of the primary or replica that show how a full sync ended (replication.c, networking.c).
_BUFFER_OVERRUN = re.compile(r"flags=S.* omem=(\d+).*overcoming of output buffer limits")
#: "MASTER timeout" is not among them: it ends a link that was in sync, as every network cut does.
_TIMED_OUT = re.compile(r"Timeout receiving bulk data|Disconnecting timedout replica \(full sync\)")
_DISK_ERROR = re.compile(
    r"(?:Write error|Failed (?:opening|creating|trying to (?:rename|sync))|Opening the temp file)"
    r".*(?:MASTER|PRIMARY|DB).*: .*"
)
_SYNCED = re.compile(r"Synchronization with (?:replica|slave) .* succeeded|sync: Finished with success")

#: Each replica needs one full sync, and restarts can add one or two. Three or more extra syncs indicate a loop.
_EXTRA_SYNCS = 3
#: Minimum repl-timeout to suggest; the default is 60.
_SUGGESTED_TIMEOUT_S = 300


@rule("resync-loop", "error")
def resync_loop(checkup: Checkup) -> Iterator[FindingDraft]:
    for primary, view in checkup.primaries:
        waiting = [
            n for n, v in checkup.replicas_of(primary) if not v.link_up and v.engine.loads_from(view.engine)
        ]
        syncs = number(view.info.get("sync_full"))
        if not syncs or (view.replicas and all(map(_is_in_first_attempt, waiting))):
            yield from _counted_by_hosts(checkup, primary, view)
            continue
        nodes = (primary, *waiting)
        errors = [(node, error) for node in nodes if (error := _last_sync_error(node))]
        if disk_errors := [(n, error) for n, error in errors if error.re is _DISK_ERROR and n is not primary]:
            node, error = disk_errors[0]
            fix: Fix = (
                tr(
                    "{folder} on {host} must be writable and have free space (df -h), and "
                    "{file} in it must not be a folder or a mount point. "
                    "Until that is fixed, sync without the disk:",
                    folder=node.setting("dir") or "/",
                    host=node.host,
                    file=node.setting("dbfilename") or "dump.rdb",
                ),
                set_now(checkup, node, "repl-diskless-load", "swapdb"),
            )
            yield FindingDraft(
                node.name,
                tr("it cannot write the copy to its disk: {error} (its log)", error=error[0]),
                fix,
                about=nodes,
            )
        elif any(error.re is _TIMED_OUT for _, error in errors):
            seconds = max(number(n.setting("repl-timeout"), 60) for n in nodes)
            fix = set_on_each(checkup, nodes, "repl-timeout", str(max(seconds * 5, _SUGGESTED_TIMEOUT_S)))
            yield FindingDraft(
                listed(waiting or [primary]),
                tr(
                    "full syncs are aborted after repl-timeout, {seconds} s (its log); {syncs} were started (sync_full)",
                    seconds=seconds,
                    syncs=syncs,
                ),
                (tr("give the full sync more time:"), *fix),
                about=nodes,
            )
        else:
            drafts = [*_repeated_syncs(checkup, primary, view, waiting, syncs)]
            yield from drafts or _counted_by_hosts(checkup, primary, view)


def _counted_by_hosts(checkup: Checkup, primary: Node, view: NodeView) -> Iterator[FindingDraft]:
    """Each of these full syncs succeeds, and the link breaks afterwards."""
    for problem in checkup.health.problems if checkup.health else ():
        if (problem.kind, problem.node) != ("resync-loop", primary.name):
            continue
        if any(map(_BUFFER_OVERRUN.search, primary.log.lines if primary.log else ())):
            limit, _ = _buffer_limits(primary)
            cause = tr(
                "it disconnects them at client-output-buffer-limit, {limit} (its log)", limit=human(limit)
            )
            fix = _larger_buffers_fix(checkup, primary, view, limit)
        else:
            cause = tr("after a broken link, its backlog no longer has the writes that they lack")
            fix = tr("raise settings.repl-backlog-size. The logs of both sides say why the link breaks")
        yield FindingDraft(primary.name, joined(": ", (problem.fact, cause)), fix)


def _buffer_limits(primary: Node) -> tuple[int, int]:
    """Returns the hard limit for replicas, and the lower one of the hard and the soft limit."""
    # For each class of clients, the setting has a hard limit, a soft limit and seconds. The limits are in bytes, and
    # 0 means no limit: normal 0 0 0 slave 268435456 67108864 60 pubsub ...
    words = (primary.setting("client-output-buffer-limit") or "").split()
    index = next((i for i, word in enumerate(words) if word in ("slave", "replica")), -1)
    limit = number(words[index + 1]) if index >= 0 else 256 * 1024**2
    return limit, min(limit, number(words[index + 2]) or limit) if index >= 0 else limit // 4


def _repeated_syncs(
    checkup: Checkup, primary: Node, view: NodeView, waiting: list[Node], syncs: int
) -> Iterator[FindingDraft]:
    """Reports full syncs that fail because of the output buffer limit, or for an unknown reason.

    ``waiting`` has the replicas whose link is down. ``syncs`` is the number of full syncs since the primary started.
    """
    error, disconnects = _last_sync_error(primary), view.info.get("client_output_buffer_limit_disconnections")
    too_many = syncs >= len(view.replicas) + _EXTRA_SYNCS and (waiting or number(disconnects))
    if not too_many and not (error and error.re is _BUFFER_OVERRUN):
        return
    limit, lowest = _buffer_limits(primary)
    started = tr("{syncs} full syncs were started (sync_full)", syncs=syncs)
    if error or (number(view.info.get("used_memory_peak")) >= lowest and disconnects != "0"):
        evidence = tr(
            "{started}, and the last was aborted: client-output-buffer-limit is {limit}",
            started=started,
            limit=human(limit),
        )
        fix = _larger_buffers_fix(checkup, primary, view, limit)
    elif waiting:
        evidence = tr(
            "{started}, and the link is still down. The primary's output buffer never reached its limit (INFO)",
            started=started,
        )
        fix = (
            tr("read the replica's log for the reason. If the cause is its disk, sync without the disk:"),
            *(set_now(checkup, node, "repl-diskless-load", "swapdb") for node in waiting),
        )
    else:
        return
    yield FindingDraft(listed(waiting or [primary]), evidence, fix, about=(primary, *waiting))


def _is_in_first_attempt(node: Node) -> bool:
    """Whether the log shows that the running full sync is the only one since the replica started, or was in sync."""
    attempts = 0
    for line in reversed(node.log.lines if node.log else ()):
        if _SYNCED.search(line) or "Ready to accept" in line:
            break
        attempts += "Full resync from" in line
    return attempts == 1 and node.info.get("master_sync_in_progress") == "1"


def _last_sync_error(node: Node) -> re.Match[str] | None:
    """Returns the error that ended the node's last full sync, as a match in its log; ``None`` if there is none."""
    for line in reversed(node.log.lines if node.log else ()):
        if _SYNCED.search(line):
            return None
        for pattern in (_BUFFER_OVERRUN, _TIMED_OUT, _DISK_ERROR):
            if match := pattern.search(line):
                return match
    return None


def _larger_buffers_fix(checkup: Checkup, primary: Node, view: NodeView, limit: int) -> Fix:
    """Returns commands that enlarge the output buffer for replicas, and the backlog if that is too small.

    The output buffer holds the writes during a full sync. The backlog avoids a full sync after a short disconnect.
    """
    memory = number(view.info.get("total_system_memory")) or 4 * 1024**3
    wanted = int(min(max(limit * 4, 1024**3), memory / 4)) // 1024**2
    value = f"replica {wanted}mb {wanted}mb 60"
    lines = set_on_each(checkup, [primary], "client-output-buffer-limit", value)
    backlog, rate = number(view.info.get("repl_backlog_size")), input_rate(view)
    if backlog < rate * BACKLOG_S:
        backlog_mib = min(int(rate * BACKLOG_S * 2), MAX_BACKLOG_BYTES) // 1024**2 + 1
        lines += set_on_each(checkup, [primary], "repl-backlog-size", f"{backlog_mib}mb")
    return tr("raise the output buffer limit for replicas:"), *lines
