"""Backups and restores while hosts are off: when that is safe, and what keeps their old keys from coming back."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Mapping

from redkeep.backup.restore.fill.loading import HOLDS
from redkeep.errors import RefusedError
from redkeep.hosts.base import Host
from redkeep.hostscripts import LAUNCHER, script
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.hostfiles import RemoteFile
from redkeep.planning.derive import State
from redkeep.planning.failover.confirmedprimaries import confirmed_primaries
from redkeep.planning.failover.switchover import is_primary
from redkeep.planning.hostfiles.acl import ADMIN
from redkeep.planning.hostfiles.gate import GateSettings, gate_env, shell_variables
from redkeep.planning.hostfiles.layout import Layout
from redkeep.run.session import Session


def absent_hosts(state: State) -> dict[str, list[str]]:
    """Returns each host that cannot be reached, with ``ADDRESS,PORT`` of its servers."""
    return {
        host.name: [
            f"{n.network.announce},{n.port}" for n in state.desired.all_servers if n.host == host.name
        ]
        for host in state.desired.spec.hosts
        if host.name not in state.observed.facts
    }


def require_primaries(deployment: Session, state: State) -> None:
    """Raises ``RefusedError`` if the current keys of a shard might be on an absent host."""
    desired, observed, absent = state.desired, state.observed, absent_hosts(state)
    if not any(absent.values()):
        return
    primaries = [node for node in desired.all_servers if is_primary(observed, node)]
    followed = (desired.at(view.primary) for _, view in desired.answering_servers(observed))
    if (
        not primaries
        or primaries != confirmed_primaries(desired, observed)
        or any(node and node.host in absent for node in followed)
    ):
        raise RefusedError(
            tr(
                "{hosts} cannot be reached, and not every shard has a primary on the other hosts that most nodes agree on",
                hosts=", ".join(absent),
            ),
            where=str(deployment.file),
            next=tr(
                "start {hosts}, or try again after the failover. To see what is missing: {status}",
                hosts=", ".join(absent),
                status=Run("status", file=deployment.file),
            ),
        )


def require_writes(deployment: Session, state: State) -> None:
    """Raises ``RefusedError`` if a restore would lock applications out, and then could not write a key."""
    for name, view in state.observed.views.items() if absent_hosts(state) else ():
        needed = int(view.config.get("min-replicas-to-write", 0))
        if view.role == "primary" and int(view.info.get("min_slaves_good_slaves", needed)) < needed:
            raise RefusedError(
                tr("this primary has too few replicas for min-replicas-to-write, so it accepts no keys"),
                where=name,
                next=tr(
                    "start the missing hosts, or remove that setting and run: {apply}",
                    apply=Run("apply", file=deployment.file),
                ),
            )


async def install_guard(deployment: Session, state: State) -> None:
    """Gives the reachable hosts ``outdated.sh``. It does nothing before ``start_guard``."""
    layout, spec, servers = deployment.layout, deployment.spec, state.desired.all_servers
    if unknown := [node.name for node in servers if not node.network.announce]:
        raise RefusedError(
            tr("the address of an unreachable server is not known, so its old keys could come back"),
            where=", ".join(unknown),
            next=tr("start the hosts, then run the command again"),
        )
    setting, barred, usual = HOLDS[spec.mode == "cluster"]
    own = {
        "UNIT": layout.outdated_unit,
        "SETTING": setting,
        "BARRED": barred,
        "USUAL": spec.settings.get(setting, usual),
    }
    unit = f"""\
# Written by Redkeep.
[Unit]
Description=Waits for the servers of {layout.name} that have missed a restore (Redkeep)
ConditionPathExists={layout.outdated}/settings

[Service]
ExecStart={LAUNCHER} {layout.outdated_script} watch
Restart=on-failure
RestartSec=3

[Install]
WantedBy=multi-user.target
"""

    async def install(name: str) -> None:
        host, installed = deployment.fleet.hosts[name], state.installed.get(name)
        settings = GateSettings(
            spec.mode,
            address="",
            port=0,
            peers=tuple(node.announced for node in servers),
            server="",
            user=ADMIN,
            password=deployment.secrets.admin,
            cli=installed.cli if installed else None,
            tls=layout if state.tls.on else None,
            persistence="aof" if spec.aof else "rdb" if spec.rdb else "none",
        )
        await host.run(
            f"umask 022 && mkdir -p {shlex.quote(layout.outdated)}/servers"
        )  # the gate is not root
        await host.write(
            [
                RemoteFile(layout.outdated_script, script("outdated").encode(), 0o755),
                RemoteFile(
                    f"{layout.outdated}/settings", (gate_env(settings) + shell_variables(own)).encode(), 0o600
                ),
                RemoteFile(f"{layout.outdated}/unit", unit.encode(), 0o644),
            ]
        )

    await asyncio.gather(*map(install, state.observed.facts))


async def start_guard(host: Host, layout: Layout, absent: Mapping[str, list[str]]) -> None:
    """Call this once the host has recorded that the ``absent`` hosts are behind."""
    servers = [f"{name}={address}" for name, addresses in absent.items() for address in addresses]
    await host.run(shlex.join([layout.outdated_script, "begin", *servers]))
