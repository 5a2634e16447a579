"""Starts that fail because a unit or an init script does not fit the server. The server's log shows no error then."""

from __future__ import annotations

import re
import shlex

from redkeep.messages import tr
from redkeep.model.doctor.nodedetails import ServerLog
from redkeep.model.values import Value

#: Exit statuses of systemd.exec(5), with which the server's program was never started.
_CHDIR, _GROUP, _USER, _NAMESPACE = "200", "216", "217", "226"
_NO_ACCESS = "(?:No such file or directory|Read-only file system|Permission denied)"


class StartFailure(Value):
    """Why a server does not start. ``log_line`` shows the cause. ``advice`` is printed before the commands."""

    log_line: str
    advice: str
    commands: tuple[str, ...] = ()


def drop_in_command(unit: str, name: str, *lines: str) -> str:
    """Returns the commands that add lines to a unit. They begin in the section [Service]."""
    folder = shlex.quote(f"/etc/systemd/system/{unit}.d")
    # Double quotes stay readable inside the quotes of ssh.
    words = " ".join(
        f'"{line}"' if re.fullmatch(r"[\w =./:@[\]-]+", line) else shlex.quote(line)
        for line in ("[Service]", *lines)
    )
    return f'mkdir -p {folder} && printf "%s\\n" {words} > {folder}/{name}.conf && systemctl daemon-reload'


def wait_for_network_command(unit: str) -> str:
    order = ("[Unit]", "After=network-online.target", "Wants=network-online.target")
    return drop_in_command(unit, "network", "Restart=always", "RestartSec=10", *order)


def same_path(one: str, other: str) -> bool:
    return one.removeprefix("/var") == other.removeprefix("/var")


def unit_fault(log: ServerLog, *, has_error: bool) -> StartFailure | None:
    """The commands lack the restart. ``has_error`` says that the log has a known error, which might be the real cause."""
    unit, text = log.properties, "\n".join((*log.journal, *log.lines))
    if log.container or log.unit.startswith("redkeep-"):
        return None
    if unit.get("PidFileState") == "stale" and not has_error:
        evidence = tr(
            "{script} starts no server while {file} exists, and that file is left from a process that has ended",
            script=unit["InitScript"],
            file=unit["ScriptPidFile"],
        )
        return StartFailure(evidence, tr("delete that file:"), (shlex.join(["rm", unit["ScriptPidFile"]]),))
    if fault := _late_address(log, text) or _run_folder(log, text) or _hidden_home(log, text):
        return fault
    if has_error:
        return None
    is_ready = "eady to accept connections" in text or "Sentinel ID" in text
    has_loaded = re.search("during loading|Loading RDB|Reading RDB", text)
    if (unit.get("Result") == "timeout" or unit.get("StartTimedOut")) and has_loaded and not is_ready:
        return slow_load(log)
    return _not_executed(log) or wrong_type(log)


def slow_load(log: ServerLog) -> StartFailure:
    return StartFailure(
        tr(
            "systemd ends each start after {limit} (TimeoutStartSec), before the data is loaded",
            limit=log.properties.get("TimeoutStartUSec", "?"),
        ),
        tr("let a start take as long as it needs:"),
        (drop_in_command(log.unit, "start-timeout", "TimeoutStartSec=0"),),
    )


def wrong_type(log: ServerLog) -> StartFailure | None:
    """Whether systemd misjudges the start. A server in the foreground needs neither a PID file nor a notification."""
    unit, settings = log.properties, log.settings
    kind, forks = unit.get("Type"), settings.get("daemonize") == "yes"
    waits = (
        unit.get("Result") in ("timeout", "protocol")
        or unit.get("SubState") == "start"
        or unit.get("StartTimedOut")
    )
    pid_file, own_pid_file = unit.get("PIDFile", ""), settings.get("pidfile", "/var/run/redis.pid")
    command = re.search(r"argv\[\]=(\S+-(?:server|sentinel) [\w ./:=-]+) ;", unit.get("ExecStart", ""))
    text = "\n".join((*log.journal, *log.lines))
    if kind in ("simple", "exec") and forks and command:
        evidence = tr(
            "the server goes into the background (daemonize yes), so systemd ends it (Type={type})", type=kind
        )
    elif not waits:
        return None
    elif kind == "forking" and not forks:
        evidence = tr(
            "systemd waits for the server to go into the background (Type=forking), but it has daemonize no"
        )
    elif kind == "forking" and pid_file and not same_path(pid_file, own_pid_file):
        evidence = tr(
            "systemd waits for {file} (PIDFile), but the server writes {other}",
            file=pid_file,
            other=own_pid_file,
        )
    elif kind == "forking" and pid_file:
        evidence = tr("systemd waits for {file} (PIDFile), which the server cannot write", file=pid_file)
    elif kind == "notify" and "without libsystemd" in text:
        evidence = tr(
            "systemd waits for a notification (Type=notify), but this build of the server cannot send one"
        )
    elif kind == "notify" and settings.get("supervised") not in ("systemd", "auto"):
        evidence = tr(
            "it did not notify systemd that it is ready (Type=notify, but `supervised systemd` is not set)"
        )
    else:
        return None
    if unit.get("InitScript") and not forks and log.config_file:
        daemonize = f'printf "\\ndaemonize yes\\n" >> {shlex.quote(log.config_file)}'
        return StartFailure(evidence, tr("let it go into the background:"), (daemonize,))
    if not command or "pass" in command[1] or "auth" in command[1]:
        return StartFailure(
            evidence, tr("give the unit Type=simple and no PIDFile, and the server daemonize no. Then:")
        )
    lines = ("Type=simple", "PIDFile=", "ExecStart=", f"ExecStart={command[1]} --daemonize no")
    advice = tr("let systemd run the server in the foreground:")
    return StartFailure(evidence, advice, (drop_in_command(log.unit, "foreground", *lines),))


def _late_address(log: ServerLog, text: str) -> StartFailure | None:
    failed = re.search(r"socket (\S+):\d+: bind: Cannot assign requested address", text)
    if not failed or failed[1] not in log.properties.get("HostAddresses", "").split():
        return None
    return StartFailure(
        tr(
            "it started before the host had the address {address} (Cannot assign requested address)",
            address=failed[1],
        ),
        tr("let it wait for the network, and try again after a failure:"),
        (wait_for_network_command(log.unit),),
    )


def _run_folder(log: ServerLog, text: str) -> StartFailure | None:
    """/run is empty after each boot, so a folder that was made by hand is gone."""
    of_socket = re.search(rf"(?i)[^#\n]*opening Unix socket: .*{_NO_ACCESS}", text)
    path = log.settings.get("unixsocket" if of_socket else "pidfile", "")
    own = re.fullmatch(
        r"(?:/var)?(/run/[\w.-]*(?:redis|valkey|keydb|sentinel)[\w.-]*(?:/\w+)*)/[^/]+", path, re.ASCII
    )
    if of_socket and not own:
        advice = tr(
            "let the server's user create {path}, or choose a path in /run/redis for `unixsocket`. Then:",
            path=path,
        )
        return StartFailure(of_socket[0].strip(), advice)
    line = of_socket or (own and re.search(rf".*{re.escape(own[1])}\b.*{_NO_ACCESS}", text))
    if not (own and line):
        return None
    file = shlex.quote(f"/etc/tmpfiles.d/{log.unit}.conf")
    entry = shlex.quote(f"d {own[1]} 0755 {log.properties.get('User') or '-'}")
    return StartFailure(
        line[0].strip()[:300],
        tr("/run is empty after each boot. Have {folder} created for the server:", folder=own[1]),
        (
            f"echo {entry} > {file} && systemd-tmpfiles --create {file}",
            drop_in_command(log.unit, "run", f"ReadWritePaths=-{own[1]}"),
        ),
    )


def _hidden_home(log: ServerLog, text: str) -> StartFailure | None:
    paths = (log.settings.get("dir", ""), log.file, log.config_file)
    # A folder such as .ssh was set by an attacker.
    path = next((path for path in paths if path.startswith(("/home/", "/root/")) and "/." not in path), "")
    if not path or log.properties.get("ProtectHome", "no") == "no" or not re.search(_NO_ACCESS, text):
        return None
    return StartFailure(
        tr("the unit keeps the server from using {path} (ProtectHome)", path=path),
        tr("allow that:"),
        (drop_in_command(log.unit, "home", "ProtectHome=no", f"ReadWritePaths=-{path}"),),
    )


def _not_executed(log: ServerLog) -> StartFailure | None:
    status = log.properties.get("ExecMainStatus")
    if status in (_USER, _GROUP):
        evidence = tr(
            "the user or the group of its unit does not exist (User={user})", user=log.properties.get("User")
        )
        return StartFailure(
            evidence, tr("create it, and give it the server's files. Or correct the unit. Then:")
        )
    if status == _CHDIR:
        return StartFailure(
            tr("its WorkingDirectory is missing or closed"), tr("create that folder for its user. Then:")
        )
    if status == _NAMESPACE:
        return StartFailure(
            tr("systemd cannot set up the sandbox of its unit (226/NAMESPACE)"),
            tr(
                "in an LXC container, turn on nesting. Or remove the lines Private*, Protect* and *Paths "
                "from the unit. Then:"
            ),
        )
    return None
