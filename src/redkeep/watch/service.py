"""The systemd unit that keeps ``redkeep watch`` running."""

from __future__ import annotations

import os
import pwd
import re
import shlex
import socket
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from redkeep.errors import RedkeepError, RefusedError
from redkeep.hosts.local import LocalHost
from redkeep.hostscripts import LAUNCHER
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.hostfiles import RemoteFile
from redkeep.sending.notify import urls
from redkeep.state.localstate import LocalState
from redkeep.watch.history.store import WatchedByService, watch_lock

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec
    from redkeep.watch.deployments import WatchedDeployment


_UNITS, _ENVIRONMENTS = Path("/etc/systemd/system"), Path("/etc/redkeep")
#: With these, the service connects and sends in the same way as ``redkeep watch --test`` in this shell.
_INHERITED = (
    *("SSH_ASKPASS", "XDG_STATE_HOME", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"),
    *(case(f"{name}_proxy") for name in ("http", "https", "all", "no") for case in (str.lower, str.upper)),
)


def _unit(deployment: str) -> str:
    return f"redkeep-watch-{deployment}"


def notify(state: str) -> None:
    """Notifies systemd, if it started this process (sd_notify(3))."""
    if address := os.environ.get("NOTIFY_SOCKET"):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
            sock.sendto(state.encode(), re.sub("^@", "\0", address))


async def install(spec: Spec, deployment: WatchedDeployment, page_options: Sequence[str]) -> str:
    """Installs, enables and starts the unit, and returns its name."""
    name, host = _unit(spec.name), LocalHost(sudo=False)
    await host.write(_files(name, spec, deployment, page_options))
    started = await host.run(
        f"systemctl daemon-reload && systemctl enable -q {name} && systemctl restart {name}",
        timeout=120,
        check=False,
    )
    if not started.ok:
        raise RedkeepError(
            tr("the service for redkeep watch failed to start"),
            where=name,
            next=tr("see why: journalctl -u {name} -n 20", name=name),
        )
    return name


async def uninstall(deployment: str) -> bool:
    """Stops and removes the unit and its secrets. Returns whether there was anything. The history stays."""
    name, host = _unit(deployment), LocalHost(sudo=False)
    unit, environment = _UNITS / f"{name}.service", _ENVIRONMENTS / f"{name}.env"
    if not any(map(os.path.lexists, (unit, environment))):
        return False
    if os.geteuid():
        raise RefusedError(
            tr("only root can remove a systemd service"),
            where=name,
            next=shlex.join(["sudo", sys.executable, "-P", "-m", *Run("watch", "--uninstall").argv]),
        )
    if unit.exists():
        await host.run(f"systemctl disable -q --now {name}", timeout=120)
        await host.run(f"systemctl reset-failed {name}", check=False)
    environment.unlink(missing_ok=True)
    unit.unlink(missing_ok=True)
    await host.run("systemctl daemon-reload", timeout=120)
    return True


def refuse_second_watch(deployment: WatchedDeployment, page_options: Sequence[str]) -> None:
    """Raises ``RefusedError`` if a watch runs. A service is not to be stopped, because that would end the alerts."""
    try:
        with watch_lock(deployment.file, deployment.name):
            pass
    except WatchedByService as error:
        if page_options:
            error.next = tr(
                "let its service show this page: {watch}", watch=Run("watch", "--install", *page_options)
            )
        raise


def _files(
    name: str, spec: Spec, deployment: WatchedDeployment, page_options: Sequence[str]
) -> list[RemoteFile]:
    """Returns the unit and its environment file. Raises ``RefusedError`` without root or without systemd.

    The service runs as the user who owns the local state (``.redkeep/``), because that user has the SSH keys.
    """
    from redkeep.state.secrets.passwords import password_from_environment

    file, arguments = deployment.file, deployment.arguments
    if os.geteuid() or not Path("/run/systemd/system").is_dir():
        options = shlex.join([*arguments, *page_options])
        raise RefusedError(
            tr("only root can install a systemd service, and only where systemd runs"),
            where=f"user ID {os.geteuid()}",
            next=f"sudo --preserve-env {Path(sys.argv[0]).resolve()} watch --install {options}",
        )
    folder = LocalState(file, spec.name).folder
    directory = file.absolute().parent  # the file does not exist if the deployment is given by URL
    user = pwd.getpwuid(next(p for p in (folder, file, directory) if p.exists()).stat().st_uid)
    variables = urls(deployment.alerts)
    if heartbeat := deployment.alerts.heartbeat:
        variables[heartbeat] = os.environ.get(heartbeat, "")
    for role, source in spec.passwords:
        if source and source.env:
            variables[source.env] = password_from_environment(source.env, f"{file}: passwords.{role}")
    variables |= {key: os.environ[key] for key in _INHERITED if os.environ.get(key)}
    variables |= deployment.environment
    command = [sys.executable, "-P", "-m", "redkeep", "watch", *arguments, *page_options]
    unit = f"""\
# Written by redkeep watch --install.
[Unit]
Description=Watches the deployment {spec.name} (Redkeep)
Wants=network-online.target
After=network-online.target

[Service]
Type=notify
User={user.pw_name}
EnvironmentFile={_ENVIRONMENTS}/{name}.env
WorkingDirectory={str(directory).replace("%", "%%")}
SyslogIdentifier=redkeep
ExecStart={LAUNCHER} {" ".join(_quoted(word).replace("%", "%%").replace("$", "$$") for word in command)}
Restart=always
RestartSec=5
KillMode=mixed
OOMScoreAdjust=500
WatchdogSec=120

[Install]
WantedBy=multi-user.target
"""
    environment = "".join(f"{key}={_quoted(value)}\n" for key, value in variables.items())
    return [
        RemoteFile(f"{_ENVIRONMENTS}/{name}.env", environment.encode(), 0o600),
        RemoteFile(f"{_UNITS}/{name}.service", unit.encode(), 0o644),
    ]


def _quoted(text: str) -> str:
    """Quotes a value for systemd units and environment files."""
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
