"""Starts and cancels ``unfence.sh``, which lets servers accept writes again if Redkeep is killed or disconnected."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from redkeep.errors import RefusedError
from redkeep.hosts.facts.host import OPERATOR_LOCK
from redkeep.messages import tr
from redkeep.migrate.replication.tls import local_addresses
from redkeep.migrate.sides import Sides
from redkeep.model.topology import Address
from redkeep.planning.hostfiles.acl import ADMIN

#: A server, and a command for it. No word of the command has a space.
UndoStep = tuple[Address, Sequence[str]]


async def undo_on_old_if_interrupted(sides: Sides, steps: Iterable[UndoStep]) -> None:
    await _start(sides, steps, sides.old_login_variables)


async def undo_on_new_if_interrupted(sides: Sides, command: Sequence[str]) -> None:
    login = {"GATE_USER": ADMIN, "GATE_PASSWORD": sides.deployment.secrets.admin, "TLS": "", "CLI": ""}
    await _start(sides, [(local_addresses(sides)[1], command)], login)


async def _start(sides: Sides, steps: Iterable[UndoStep], login: dict[str, str]) -> None:
    lines = "\n".join(f"{host},{port} {' '.join(command)}" for (host, port), command in steps)
    lock = f"{sides.deployment.layout.base}/{OPERATOR_LOCK}"
    await sides.start_script("unfence", {**login, "STEPS": lines}, lock)


async def cancel_undo(sides: Sides, again: str) -> None:
    """Raises ``RefusedError`` if the script has already begun to allow writes. ``again`` is the command to repeat."""
    folder = sides.script_folder("unfence")
    if not (await sides.new_host.run(f"rm {folder}/settings && rm -r {folder}", check=False)).ok:
        raise RefusedError(
            tr("the connection to a host was lost, so writes were allowed again"),
            where=sides.new_node.host,
            next=again,
        )


async def remove_undo(sides: Sides) -> None:
    await sides.new_host.run(f"rm -rf {sides.script_folder('unfence')}")
