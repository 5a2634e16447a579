"""Diagnoses why a server does not start, from its log, journal and unit, with the causes of ``startcauses.py``."""

from __future__ import annotations

import posixpath
import re
import shlex
from dataclasses import replace

from redkeep.doctor.rulehelpers.containerfixes import compose_up_commands, definition_of
from redkeep.doctor.rulehelpers.startcauses import known_causes
from redkeep.doctor.rulehelpers.startcommands import MakeCommands, allow_socket
from redkeep.doctor.rulehelpers.unitfaults import StartFailure, unit_fault
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.containers.container import Container
from redkeep.model.doctor.nodedetails import ServerLog

#: Log text that is safe to put into a command.
_SAFE_IN_COMMAND = re.compile(r"[\w./:*-]*", re.ASCII)
#: A server quotes the line or the rule that it refuses, also with a misspelt directive or a password in it.
_SECRET = re.compile(
    r"(?im)(>>> '(?:sentinel auth-pass \S+|user \S+|(?:sentinel )?\S*(?:pass|auth(?!-clients)|requir)\S*) |operation '[<>])"
    r".*(?=')"
)


def start_failure(log: ServerLog) -> StartFailure:
    """Returns the diagnosis. Checks the journal first: a server that cannot read its configuration writes no log."""
    if log.properties.get("LoadState") == "masked":
        unmask = f"systemctl unmask {shlex.quote(log.unit)}"
        return StartFailure(
            tr("it is masked, so systemd does not start it"), tr("start it:"), (unmask, restart_command(log))
        )
    # A server goes on without its PID file.
    errors = "\n".join(line for line in (*log.journal, *log.lines) if "PID file" not in line)
    if fault := unit_fault(
        log, has_error=any(re.search(pattern, errors) for pattern, _, _ in known_causes())
    ):
        return replace(fault, commands=(*fault.commands, restart_command(log)))
    if log.definition and log.settings.get("daemonize") == "yes" and log.properties["ExecMainStatus"] == "0":
        return _daemonized(log, log.definition)
    if log.properties.get("ActiveState") == "inactive" and log.properties.get("Result") == "success":
        commands = [restart_command(log)]
        if log.container and log.properties.get("Restart") == "no":
            commands.append(f"{log.container} update --restart unless-stopped {shlex.quote(log.unit)}")
            if log.definition and log.definition.service:
                return StartFailure(
                    tr(
                        "it was stopped, and has no restart policy: it stays off after a restart of Docker or the host"
                    ),
                    tr(
                        "add `restart: unless-stopped` to {where}, and start it:",
                        where=definition_of(log.definition),
                    ),
                    tuple(commands),
                )
        if log.properties.get("UnitFileState") == "disabled" and not log.unit.startswith("redkeep-"):
            return StartFailure(
                tr("it was stopped, or has not started since the last boot: it is not enabled"),
                tr("start it, also at each boot:"),
                (f"systemctl enable {shlex.quote(log.unit)}", *commands),
            )
        return StartFailure(tr("it was stopped, and did not fail"), tr("start it:"), tuple(commands))
    for text in ("\n".join(log.journal), "\n".join(_of_failed_start(log))):
        matches = [
            (m, advice, make_commands)
            for pattern, advice, make_commands in known_causes()
            for m in re.finditer(pattern, text)
        ]
        if matches:
            # The last match is the cause; earlier ones might be warnings.
            return _from_log_line(log, *max(matches, key=lambda item: item[0].end()))
    result = log.properties.get("Result", "")
    if result == "oom-kill":
        advice = tr(
            "start it again, then set a lower maxmemory ({explain})",
            explain=Run("explain", "maxmemory-unset"),
        )
        return StartFailure(
            tr("the kernel killed it: the host had no memory left"), advice, (restart_command(log),)
        )
    if log.properties.get("ExecMainStatus") == "203" and not log.container:  # systemd's EXIT_EXEC
        advice = tr("install the server's package again, then:")
        return StartFailure(tr("its program is missing"), advice, (restart_command(log),))
    advice = tr("read the end of its log, fix the cause, and start it again:")
    return StartFailure(_last_words(log), advice, (_log_command(log), restart_command(log)))


def _daemonized(log: ServerLog, container: Container) -> StartFailure:
    evidence = tr("with `daemonize yes`, the server goes to the background, and that ends its container")
    if log.config_file and not any("--daemonize" in word for word in container.command):
        edit = f"sed -i 's/^ *daemonize .*/daemonize no/I' {shlex.quote(log.config_file)}"
        return StartFailure(evidence, tr("keep it in the foreground:"), (edit, restart_command(log)))
    advice = tr("start it with `--daemonize no` in {where}", where=definition_of(container))
    return _with_new_container(evidence, advice, container)


def _with_new_container(evidence: str, advice: str, container: Container) -> StartFailure:
    """A restart would keep the old image and the old options."""
    commands = compose_up_commands(container)
    end = (
        tr(". Then create the container again:")
        if commands
        else tr(". Then create the container again, with the same volumes")
    )
    return StartFailure(evidence, advice + end, commands)


def _edit_of_definition(log: ServerLog, container: Container, line: str) -> str:
    """Returns the advice for a cause that is in the container's image or options. Otherwise empty."""
    where = definition_of(container)
    if ">>> 'requirepass" in line and log.settings.get("requirepass") == "":
        return tr(
            "--requirepass has no value in {where}. If a variable follows it, that variable was empty: set it, "
            "for Compose in the file .env",
            where=where,
        )
    if "Can't handle RDB format version" in line:
        return tr(
            "its data was written by a newer server than {image}. Put the earlier image back into {where}",
            image=container.image,
            where=where,
        )
    if ">>> '" in line and not log.config_file and "Permission denied" not in line:
        return tr("correct this option in {where}", where=where)
    return ""


def _of_failed_start(log: ServerLog) -> tuple[str, ...]:
    """A server that fails before it opens its log leaves the lines of the last good run there."""
    return () if log.lines and "ready to exit, bye bye" in log.lines[-1] else log.lines


def _last_words(log: ServerLog) -> str:
    """The last warning often only says that the server gives up. The cause is in those before it."""
    lines = [line for line in (*_of_failed_start(log), *log.journal) if line.strip()]
    harmless = "WARNING|-----|!!!|oO0O|\\w+ version=|Configuration loaded|Server initialized"
    warnings = [line for line in lines if re.match(rf"\d+:\w [\w :.]+ # (?!{harmless})", line)]
    return _one_line("\n".join(warnings[-3:] or lines[-1:])) or tr("its log is empty")


def for_managed_server(failure: StartFailure, log: ServerLog) -> StartFailure:
    """Leaves out what ``redkeep apply`` does: it writes the configuration and the unit, and starts the server."""
    if any(_EDITS_SETTINGS.search(command) for command in failure.commands) or ">>> '" in failure.log_line:
        advice = tr(
            "if the deployment file has this setting or address, correct it there. Then write the server's files again:"
        )
        return StartFailure(failure.log_line, advice)
    commands = () if log.properties.get("LoadState") == "masked" else failure.commands
    return StartFailure(
        failure.log_line, failure.advice, tuple(c for c in commands if c != restart_command(log))
    )


_EDITS_SETTINGS = re.compile(r"sed -i|>> |/etc/systemd/")


def _from_log_line(
    log: ServerLog, match: re.Match[str], advice: str, make_commands: MakeCommands | None
) -> StartFailure:
    line = _one_line(match[0])
    if log.definition and (edit := _edit_of_definition(log, log.definition, line)):
        return _with_new_container(line, edit, log.definition)
    if make_commands is allow_socket and (folder := posixpath.dirname(log.settings.get("unixsocket", ""))):
        advice = tr(
            "let the server's user write into {folder}, the folder of its Unix socket:", folder=folder
        )
    groups = match.groups(default="")
    if not all(map(_SAFE_IN_COMMAND.fullmatch, groups)):  # applications can write any text into the log
        return StartFailure(line, tr("read the end of its log:"), (_log_command(log), restart_command(log)))
    commands = make_commands(log, groups) if make_commands else ()
    # Without a command, the owner might edit the service. `up` applies that, and otherwise only starts the container.
    up = compose_up_commands(log.definition) if log.definition and not commands else ()
    return StartFailure(line, advice, up or (*commands, restart_command(log)))


def restart_command(log: ServerLog) -> str:
    """Returns the command that restarts the server. It also resets systemd's count of failed starts."""
    unit = shlex.quote(log.unit.removesuffix(".service"))
    if log.container:
        return f"{log.container} restart {unit}"
    if log.properties.get("ActiveState") == "inactive":
        return f"systemctl start {unit}"
    return f"systemctl reset-failed {unit}; systemctl restart {unit}"


def _log_command(log: ServerLog) -> str:
    if log.container:
        return f"{log.container} logs --tail 30 {shlex.quote(log.unit)}"
    journal = f"journalctl -u {shlex.quote(log.unit)} -n 30 --no-pager"
    return f"{journal}; tail -n 30 {shlex.quote(log.file)}" if log.file else journal


def _one_line(text: str) -> str:
    """Returns log text as one line, without timestamps, process IDs and passwords."""
    text = _SECRET.sub(r"\1...", text)
    lines = [re.sub(r"^\d+:\w \d+ \w+ \d+ [\d:.]+ [#*.-] ", "", line).strip() for line in text.splitlines()]
    return " ".join(filter(None, lines))[:500]
