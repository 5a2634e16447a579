"""The rule on servers that cannot save their data. The fix depends on the reason in their log."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import (
    cli,
    container_cli,
    largest_files,
    on_host,
    set_now,
    snapshot_caveat,
)
from redkeep.doctor.rulehelpers.containerfixes import definition_of
from redkeep.doctor.rulehelpers.intrusionsigns import signs_in_settings
from redkeep.doctor.rulehelpers.promotion import replace_primary_fix
from redkeep.doctor.rulehelpers.startcommands import (
    DEFAULT_DATA_DIR,
    allow_write_command,
    is_dedicated_folder,
)
from redkeep.messages import joined, tr
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.containers.container import Container
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.engine.process import Disk
from redkeep.model.topology import NodeView
from redkeep.model.typed.sizes import duration, human
from redkeep.planning.health.writewarnings import failed_saves

#: A disk with less free space counts as full.
_MIN_FREE_BYTES = 1024**2


@rule("persistence-failing", "error")
def persistence_failing(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, view in checkup.servers:
        failed = list(_failures(checkup, node, view))
        if not failed:
            continue
        refusing = view.info.get("aof_last_write_status") == "err" or (
            node.setting("save") != "" and node.setting("stop-writes-on-bgsave-error") != "no"
        )
        consequence = tr("Applications notice nothing until the next restart.")
        if refusing:
            consequence = tr("Writes are refused until saving works again (MISCONF).")
        why = tr(
            "Newer writes are only in memory, and are lost if the server stops. {consequence}",
            consequence=consequence,
        )
        only_snapshot = failed_saves(view) == ["rdb_last_bgsave_status"] and not _full_disk(node)
        if only_snapshot and not refusing and view.info.get("aof_enabled") == "1":
            why = tr("Only the append-only file gets newer writes, and the same cause can break that too.")
        if not _full_disk(node) and (reason := _failure_reason(node)):
            failed.append(tr("its log says: {reason}", reason=reason))
        yield FindingDraft(
            node.name,
            "; ".join(failed),
            (refusing and _failover_fix(checkup, node, view)) or _persistence_fix(checkup, node),
            why=why,
        )


def _failover_fix(checkup: Checkup, node: Node, view: NodeView) -> tuple[str, ...]:
    """Returns the fix that promotes a replica in a Cluster; empty unless all replicas are healthy.

    Sentinels replace a primary that cannot save, but a Cluster does not.
    """
    healthy = [v.link_up and not any(_failures(checkup, n, v)) for n, v in checkup.replicas_of(node)]
    promote = (Run("switchover", node),) if checkup.spec else replace_primary_fix(checkup, node)
    if not (view.cluster and healthy and all(healthy) and promote):
        return ()
    return (
        tr("the Cluster does not replace a primary that cannot save. Promote the replica:"),
        *promote,
        tr(
            "then check again for advice on {node}. That server exits if it cannot write its nodes.conf",
            node=node,
        ),
    )


def _failures(checkup: Checkup, node: Node, view: NodeView) -> Iterator[str]:
    info = view.info
    if info.get("rdb_last_bgsave_status") == "err":
        saved = number(info.get("rdb_last_save_time"))
        age = duration(max(0.0, checkup.time.timestamp() - saved))
        since = tr(", the last good snapshot is {age} old", age=age) if saved > 0 else ""
        yield tr("rdb_last_bgsave_status:err (INFO persistence){since}", since=since)
    yield from (f"{field}:err (INFO persistence)" for field in failed_saves(view) if field.startswith("aof"))
    if disk := _full_disk(node):
        yield tr(
            "{free} of {size} are free in {folder}",
            free=human(disk.free),
            size=human(disk.size),
            folder=disk.folder,
        )


def _full_disk(node: Node) -> Disk | None:
    return node.disk if node.disk and node.disk.free < _MIN_FREE_BYTES and node.persists else None


#: How both engines log that a snapshot, a rewrite or an append failed (rdb.c, aof.c).
_FAILURE_IN_LOG = re.compile(
    r"(?:Can't (?:save in background|open|rewrite)|Failed (?:opening|to)|Write error|Error (?:moving|writing|trying)|"
    r"Background .* error|Opening the temp).*: ([A-Z][a-z][\w -]+)$|"
    r"Background (?:saving|append only file rewriting|AOF rewrite) (terminated by signal \d+)"
)


def _failure_reason(node: Node) -> str:
    if _full_disk(node):
        return "No space left on device"
    lines = reversed(node.log.lines if node.log else ())
    return next((match[1] or match[2] for line in lines if (match := _FAILURE_IN_LOG.search(line))), "")


def _snapshot_path(node: Node, folder: str) -> str:
    return shlex.quote(f"{folder}/{node.setting('dbfilename') or 'dump.rdb'}")


def _restart_with_data_commands(
    checkup: Checkup, node: Node, unit: str, folder: str, prepare: str
) -> tuple[str, ...]:
    """Returns commands that restart the server without data loss: pause writes, copy and verify a snapshot, restart.

    ``prepare`` is a shell command that first makes the ``folder`` usable.
    """
    file, unit = _snapshot_path(node, folder), unit.removesuffix(".service")
    flavor = node.live_view.engine.flavor if node.live_view else "redis"
    steps = (
        prepare,
        f"cat > {file}.new",
        f"{flavor}-check-rdb {file}.new",
        f"chown --reference={shlex.quote(folder)} {file}.new",
        f"mv {file}.new {file}",
        f"{{ systemctl kill -s KILL {unit}; systemctl restart {unit}; }}",
    )
    in_subshell = f"({' && '.join(steps)})"  # so that the pipe reaches `cat`, also without ssh
    return (
        *snapshot_caveat(node),
        cli(checkup, node, "CLIENT", "PAUSE", "30000", "WRITE"),
        Command(cli(checkup, node, "--rdb", "-") + " | " + on_host(checkup, node, in_subshell)),
    )


def _save_commands(checkup: Checkup, node: Node) -> tuple[Command, ...]:
    """Returns the commands that write the files again. Only a good snapshot ends the error of a failed one."""
    if node.setting("appendonly") != "yes":
        return (cli(checkup, node, "BGSAVE"),)
    rewrite, snapshot = cli(checkup, node, "BGREWRITEAOF"), cli(checkup, node, "BGSAVE", "SCHEDULE")
    if node.info.get("rdb_last_bgsave_status") != "err":
        return (rewrite,)
    aof_failed = "err" in (node.info.get("aof_last_write_status"), node.info.get("aof_last_bgrewrite_status"))
    return (rewrite, snapshot) if aof_failed else (snapshot,)


def _persistence_fix(checkup: Checkup, node: Node) -> Fix:
    if any(signs_in_settings(node)):
        return tr("do not let the server save to its current path: see signs-of-intrusion first")
    # a server cannot report a ``dir`` that was removed, so fall back to the last ``dir`` line in its file
    folder = node.setting("dir") or (tr("its dir"), *node.file_values("dir"))[-1]
    reason = _failure_reason(node)
    if node.container:
        if reason in _OF_MOUNT:
            return _mount_fix(checkup, node, node.container, folder, reason)
        folder = node.disk.folder if node.disk else folder  # where its host has it
    path, dedicated = shlex.quote(folder), is_dedicated_folder(folder)
    append_only = node.setting("appendonly") == "yes"
    save = _save_commands(checkup, node)
    owner = f"$(ps -o user= -p {node.process.pid if node.process else 'PID'}):"
    chown = f"chown -R {owner} {path}"
    supervisor = node.process.supervisor if node.process else ""
    unit = supervisor if supervisor.endswith(".service") and not append_only else ""
    if checkup.spec and reason == "No such file or directory":
        return tr("the data folder was removed while the server ran. This sets the node up again:"), Run(
            "apply"
        )
    if checkup.spec and reason == "Read-only file system":
        return tr(
            "the disk of {folder} is read-only, often after disk errors (dmesg). Repair it, then:",
            folder=folder,
        ), *save
    if reason == "Permission denied" and checkup.spec:
        return tr("let the server's user write to the data folder:"), Run("apply")
    if reason == "Permission denied" and dedicated:
        return tr("let the server's user write to the data folder:"), on_host(checkup, node, chown), *save
    if reason == "No such file or directory" and dedicated and unit:
        return (
            tr(
                "the data folder was removed while the server ran. Create it again, and restart the server "
                "with its current data:"
            ),
            *_restart_with_data_commands(checkup, node, unit, folder, f"mkdir -p {path} && {chown}"),
        )
    if reason in ("Permission denied", "No such file or directory"):
        removed = folder if reason != "Permission denied" and folder.startswith("/") else ""
        return _new_folder_fix(checkup, node, removed, owner)
    if reason == "Read-only file system" and unit:
        return (
            tr(
                "systemd forbids {unit} to write to {folder} (ProtectSystem). Allow it, and restart with the current data:",
                unit=unit,
                folder=folder,
            ),
            *_restart_with_data_commands(checkup, node, unit, folder, allow_write_command(unit, folder)),
        )
    if reason in ("Is a directory", "File exists", "Directory not empty"):
        advice = tr("a folder has the same name as the snapshot file. Move the folder away:")
        file = _snapshot_path(node, folder)
        command = f"mv {file} {file}.old"
    elif reason.startswith("terminated by signal"):
        advice = tr(
            "the saving process was killed, usually by the kernel when memory ran out. Free some memory:"
        )
        command = "free -m; ps -eo rss,args --sort=-rss | head"
    elif reason == "Cannot allocate memory":
        advice = tr("allow the fork that a snapshot needs:")
        command = "sysctl -w vm.overcommit_memory=1 | tee /etc/sysctl.d/90-redis-overcommit.conf"
    elif reason == "No space left on device":
        advice = tr(
            "make room in {folder}. This deletes the leftovers of interrupted saves and lists the largest files:",
            folder=folder,
        )
        command = (
            f"find {path} '(' -name 'temp-*.rdb' -o -name 'temp-rewriteaof-*.aof' ')' -mmin +60 -delete; "
            + largest_files(folder)
        )
    else:
        return _unknown_reason_fix(checkup, node, folder, save)
    return advice, on_host(checkup, node, command), *save


#: In a container, these reasons are faults of a mount. The last one is that of a snapshot that is mounted as a file.
_OF_MOUNT = (
    "Permission denied",
    "No such file or directory",
    "Read-only file system",
    "Device or resource busy",
)


def _mount_fix(checkup: Checkup, node: Node, container: Container, folder: str, reason: str) -> Fix:
    mount, path = container.mount_of(folder), container.host_path(folder)
    if reason == "Permission denied" and mount and mount.writable and path.count("/") > 2:  # no shared folder
        # Its host has no name for the server's user. The folder can have other files, which keep their owner.
        owner = f'"$(stat -c %u:%g /proc/{container.pid}/task)"'
        return (
            tr("let the server's user write to the data folder:"),
            on_host(checkup, node, f"chown {owner} {shlex.quote(path)}"),
            *_save_commands(checkup, node),
        )
    copy = f"{container.name}.rdb"
    return (
        tr("accept writes again, and save a copy:"),
        set_now(checkup, node, "stop-writes-on-bgsave-error", "no"),
        Command(container_cli(checkup, node, "--rdb", "-") + f" > {shlex.quote(copy)}"),
        *snapshot_caveat(node),
        tr(
            "then mount a whole, writable folder at {folder} in {where}, with that copy as {file}. Start the new container "
            "with appendonly no: it loads the copy, so later writes are lost",
            folder=folder,
            where=definition_of(container),
            file=node.setting("dbfilename") or "dump.rdb",
        ),
    )


def _unknown_reason_fix(checkup: Checkup, node: Node, folder: str, save: tuple[Command, ...]) -> Fix:
    log = node.setting("logfile") or tr("the server's log")
    accept_writes = (
        tr(
            "{log} shows the reason: no space in {folder} (df {folder}), no permission there, or no memory for a fork "
            "(vm.overcommit_memory). Until it is fixed, you can accept writes without saving them:",
            log=log,
            folder=folder,
        ),
        set_now(checkup, node, "stop-writes-on-bgsave-error", "no"),
    )
    if node.info.get("aof_last_write_status") != "err":
        return *accept_writes, tr("when it is fixed:"), *save
    no_aof = set_now(checkup, node, "appendonly", "no")
    return (
        *accept_writes,
        no_aof,
        tr(
            "when it is fixed: {command}",
            command=Run("apply") if checkup.spec else "CONFIG SET appendonly yes",
        ),
    )


def _new_folder_fix(checkup: Checkup, node: Node, removed: str, owner: str) -> tuple[str, ...]:
    """Returns the fix that saves the data in a new folder, which the server uses from its next start on.

    ``removed`` is the server's former folder if that was removed, and otherwise empty. ``owner`` is the argument for
    chown. The commands stop if the new folder has files, because those might be the data of another server.
    """
    folder = removed or f"{DEFAULT_DATA_DIR}-{node.address.port}"
    path, file = shlex.quote(folder), _snapshot_path(node, folder)
    append_only = node.setting("appendonly") == "yes"
    change = ([] if removed else [f"dir {folder}"]) + (["appendonly no"] if append_only else [])
    create, chown = f'mkdir -p {path} && [ -z "$(ls -A {path})" ]', f"chown {owner} {path} {file}"
    save_copy = on_host(checkup, node, f"{create} && {cli(checkup, node)} --rdb {file} && {chown}")
    return (
        tr("the data folder was removed while the server ran, and a new folder needs a restart")
        if removed
        else tr("the server cannot use its data folder. Give it a folder of its own"),
        tr("accept writes again, and save a copy:"),
        set_now(checkup, node, "stop-writes-on-bgsave-error", "no"),
        save_copy,
        *snapshot_caveat(node),
        (
            tr("write {lines} into its configuration file, ", lines=joined(" " + tr("and") + " ", change))
            if change
            else ""
        )
        + tr(
            "then restart the server without saving (SHUTDOWN NOSAVE). It loads this copy, so later writes are lost"
        )
        + (tr(". Afterwards: CONFIG SET appendonly yes, and the same in the file") if append_only else ""),
    )
