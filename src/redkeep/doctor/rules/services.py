"""The rule on a running server whose unit or init script does not fit it. For a stopped one, see start-failed."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.commands import on_host, restart_advice
from redkeep.doctor.rulehelpers.startfailures import restart_command
from redkeep.doctor.rulehelpers.unitfaults import (
    StartFailure,
    drop_in_command,
    same_path,
    slow_load,
    wait_for_network_command,
    wrong_type,
)
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.nodedetails import ServerLog

#: A server that answers has told systemd so within this time, if it ever does.
_START_S = 2


@rule("service-mismatch", "error")
def service_mismatch(checkup: Checkup) -> Iterator[FindingDraft]:
    for node in checkup.nodes:
        own = next((unit for unit in node.services if _runs(unit, node)), None)
        if own:
            for fault in filter(None, (_endless_start(checkup, node, own), *_listeners(checkup, node, own))):
                fix = (
                    fault.advice,
                    *(on_host(checkup, node, c) for c in fault.commands),
                    _restart(checkup, node, own),
                )
                yield FindingDraft(node.name, f"{own.unit}: " + fault.log_line, fix)
        later = [*_stops(checkup, node, own)] if own and node.live_view else []
        for fault in (*later, *_rivals(node, own)):
            fix = (fault.advice, *(on_host(checkup, node, command) for command in fault.commands))
            yield FindingDraft(node.name, fault.log_line, fix, severity="warning")


def _runs(service: ServerLog, node: Node) -> bool:
    """Whether the node is the server of this service. systemd knows no main process of an init script, or of a fork."""
    unit, file = service.properties, node.info.get("config_file")
    if not node.live_view and not node.log and unit.get("StartTimedOut"):
        return True  # it was loading a moment ago, and is between two starts
    if node.process and node.process.supervisor:
        return node.process.supervisor == service.unit
    is_up = unit.get("SubState") in ("running", "start") or bool(file and unit.get("InitScript"))
    return (
        is_up and file in (None, service.config_file) and not (node.process and number(unit.get("MainPID")))
    )


def _is_loading(checkup: Checkup, node: Node) -> bool:
    return bool(checkup.error_reply(node, "LOADING")) or node.info.get("loading") == "1"


def _restart(checkup: Checkup, node: Node, service: ServerLog) -> str:
    """Returns a command only if the restart loses nothing."""
    if checkup.has_replicas(node) and node.live_view:
        return restart_advice(checkup)
    has_saved = node.persists and node.info.get("rdb_last_bgsave_status") == "ok"
    if has_saved or _is_loading(checkup, node):
        return on_host(checkup, node, restart_command(service))
    return tr(
        "then restart it, which loses what it does not save: {command}", command=restart_command(service)
    )


def _endless_start(checkup: Checkup, node: Node, service: ServerLog) -> StartFailure | None:
    unit = service.properties
    if _is_loading(checkup, node):
        has_limit = unit.get("TimeoutStartUSec") not in ("0", "infinity")
        return slow_load(service) if unit.get("StartTimedOut") and has_limit else None
    is_overdue = unit.get("StartTimedOut") or number(node.info.get("uptime_in_seconds")) >= _START_S
    return wrong_type(service) if is_overdue and unit.get("SubState") == "start" else None


def _listeners(checkup: Checkup, node: Node, service: ServerLog) -> Iterator[StartFailure]:
    """Yields the addresses of its configuration at which it cannot be reached."""
    unit, facts, path = service.properties, checkup.facts_of(node), service.settings.get("unixsocket", "")
    if unit.get("SocketMissing") and node.setting("unixsocket") in (None, path):
        yield _missing_socket(checkup, node, service, path)
    bound = (
        {s.address for s in facts.listeners if str(s.port) == node.info.get("tcp_port")} if facts else set()
    )
    optional = {word[1:] for word in (node.setting("bind") or "").split() if word.startswith("-")}
    if bound and (late := optional.intersection(unit.get("HostAddresses", "").split()) - bound - {"::1"}):
        yield StartFailure(
            tr(
                "it does not listen on {address}, which the host got after its start",
                address=listed(sorted(late)),
            ),
            tr("let it wait for the network, and try again after a failure:"),
            (wait_for_network_command(service.unit),),
        )


def _missing_socket(checkup: Checkup, node: Node, service: ServerLog, path: str) -> StartFailure:
    if service.properties.get("PrivateTmp", "no") != "no" and path.startswith(("/tmp/", "/var/tmp/")):
        return StartFailure(
            tr(
                "no other program sees its socket {path}, because the unit has its own /tmp (PrivateTmp)",
                path=path,
            ),
            tr("give the server and its applications a path in /run/redis. Or, to keep the path:"),
            (drop_in_command(service.unit, "tmp", "PrivateTmp=no", "ReadWritePaths=/tmp /var/tmp"),),
        )
    sharing = [
        other.unit
        for other in checkup.hosts[node.host].services
        for folder in other.properties.get("RuntimeDirectory", "").split()
        if path.removeprefix("/var").startswith(f"/run/{folder}/")
        if other.properties.get("RuntimeDirectoryPreserve") != "yes"
    ]
    if others := [name for name in sharing if name != service.unit]:
        evidence = tr(
            "its socket {path} is gone: systemd deletes that folder whenever {units} stops (RuntimeDirectory)",
            path=path,
            units=listed(others),
        )
        keep = (drop_in_command(name, "keep-run", "RuntimeDirectoryPreserve=yes") for name in sharing)
        return StartFailure(evidence, tr("let these units keep the folder:"), tuple(keep))
    return StartFailure(
        tr("its socket {path} is missing, and only a start creates it", path=path),
        tr("make sure that no other server has this path, and that no job cleans its folder"),
    )


def _stops(checkup: Checkup, node: Node, service: ServerLog) -> Iterator[StartFailure]:
    """After a unit's own stop command, systemd sends SIGTERM. An init script has no such help."""
    unit, visit = service.properties, checkup.visit(node)
    script, pid_file, own_pid_file = (
        unit.get("InitScript"),
        unit.get("ScriptPidFile"),
        node.setting("pidfile"),
    )
    if (
        script
        and pid_file
        and own_pid_file
        and not unit.get("PidFileState")
        and not same_path(pid_file, own_pid_file)
    ):
        yield StartFailure(
            tr(
                "{script} cannot stop the server: it reads {file}, but the server writes {other}",
                script=script,
                file=pid_file,
                other=own_pid_file,
            ),
            tr("write {path} into the script in its place", path=own_pid_file),
        )
    elif script and unit.get("StopsWithoutPassword") and visit and not visit.allows_anonymous:
        has_pid = unit.get("PidFileState") == "valid" and shlex.quote(str(pid_file)) == pid_file
        edit = rf"s#^([[:space:]]*)[^[:space:]\#]*(-cli|CLI)[^;&|]* shutdown[[:space:]]*$#\1kill $(cat {pid_file})#I"
        yield StartFailure(
            tr(
                "{script} cannot stop the server: it sends SHUTDOWN without the password (NOAUTH)",
                script=script,
            ),
            tr("let the script send SIGTERM instead, on which the server saves and ends:"),
            (shlex.join(["sed", "-i", "-E", "--follow-symlinks", edit, script]),) if has_pid else (),
        )
    elif unit.get("StopTimedOut") and unit.get("TimeoutStopUSec") not in ("0", "infinity") and node.persists:
        yield StartFailure(
            tr(
                "{unit} killed the server at its last stop, before it had saved (TimeoutStopSec)",
                unit=service.unit,
            ),
            tr("let a stop take as long as it needs:"),
            (drop_in_command(service.unit, "stop-timeout", "TimeoutStopSec=0"),),
        )


def _rivals(node: Node, own: ServerLog | None) -> Iterator[StartFailure]:
    """Yields the services that failed because this server has their port. After a boot, they might get it first."""
    for other in node.services if node.process else ():
        has_failed = other.properties.get("SubState") in ("failed", "auto-restart", "exited")
        if (
            other is own
            or not has_failed
            or "Address already in use" not in "".join((*other.journal, *other.lines))
        ):
            continue
        evidence = tr(
            "{unit} cannot start, because this server has its port ({starter}). After a reboot, {unit} can come first, "
            "with other data",
            unit=other.unit,
            starter=own.unit if own else (node.process and node.process.supervisor) or tr("started by hand"),
        )
        advice = tr(
            "keep only one. If this server has the right data: systemctl disable {unit}; systemctl reset-failed {unit}. "
            "Otherwise stop it, and start that unit",
            unit=other.unit,
        )
        yield StartFailure(evidence, advice)
