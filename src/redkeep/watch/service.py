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
from redkeep.model.files import RemoteFile
from redkeep.state.localstate import LocalState
from redkeep.watch.notify import urls

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec
    from redkeep.watch.deployments import WatchedDeployment


def notify(state: str) -> None:
    """Notifies systemd, if it started this process (sd_notify(3))."""
    if address := os.environ.get("NOTIFY_SOCKET"):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
            sock.sendto(state.encode(), re.sub("^@", "\0", address))


async def install(spec: Spec, deployment: WatchedDeployment, page_options: Sequence[str]) -> str:
    """Installs, enables and starts the unit, and returns its name."""
    name, host = f"redkeep-watch-{spec.name}", LocalHost(sudo=False)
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
    variables |= {key: os.environ[key] for key in ("SSH_ASKPASS", "XDG_STATE_HOME") if os.environ.get(key)}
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
EnvironmentFile=/etc/redkeep/{name}.env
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
        RemoteFile(f"/etc/redkeep/{name}.env", environment.encode(), 0o600),
        RemoteFile(f"/etc/systemd/system/{name}.service", unit.encode(), 0o644),
    ]


def _quoted(text: str) -> str:
    """Quotes a value for systemd units and environment files."""
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
