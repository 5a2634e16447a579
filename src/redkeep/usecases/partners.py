"""``redkeep migrate OLD.yaml``: turns a deployment into the address and login that a migration begins with.

The two deployments let each other's hosts in until the migration ends, and the new one gets the applications' passwords.
"""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path

from redkeep.errors import RefusedError, UsageError
from redkeep.messages import tr
from redkeep.model.advice import Run, about
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit, Note, confirm, question
from redkeep.model.migrate.otherdeployment import PARTNER, Partner
from redkeep.model.topology import Address
from redkeep.model.typed.targets import Access, Target
from redkeep.planning.derive import State
from redkeep.planning.failover.switchover import is_primary, is_writable
from redkeep.planning.firewall.hostfirewall import firewall_steps
from redkeep.planning.hostfiles.acl import ADMIN, is_application_role
from redkeep.planning.planner import plan
from redkeep.planning.provision import provision_steps
from redkeep.planning.request import Request
from redkeep.run.door import begin_change
from redkeep.run.migrate.storing import stored_migration
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.session import Session
from redkeep.run.steps import ACTIONS, Context
from redkeep.state.localstate import LocalState
from redkeep.state.secrets.rotation import begin_rotation
from redkeep.usecases.apply.runplan import run_plan

#: A file in the local state of the new deployment, with the path of the old one's deployment file.
_SOURCE_FILE = "migration-source"
_FIREWALL_ACTIONS = ("prepare-host", "open-ports", "close-ports")

#: A deployment file: its content and its path.
File = tuple[Spec, Path]


def remembered_source(spec: Spec, file: Path) -> Path | None:
    path = LocalState(file, spec.name).read(_SOURCE_FILE)
    return Path(os.fsdecode(path)) if path else None


async def open_source(
    source: File, into: File, access: Access, approve: Approve, emit: Emit
) -> tuple[str, Access]:
    """Prepares both deployments, unless the migration has begun. Returns the old one's URL and login."""
    async with (
        open_deployment(*source, save_state=True, approve=approve) as old,
        open_deployment(*into, save_state=True, approve=approve, proxies=True) as new,
    ):
        with about(old.file):
            old_state = await _enter(old, "migrate (begun)")
        if old.secrets_file.deployment_id == new.secrets_file.deployment_id:
            raise UsageError(
                tr("both files describe the same deployment"),
                where=str(new.file),
                next=tr("give the new deployment other values for `name` and `port`"),
            )
        ca = old.local_state.ca_file if old_state.tls.on else None
        access = replace(access, user=ADMIN, password=old.secrets.admin, ca=ca)
        begun, partner = stored_migration(new), Partner.read(old.unfinished.requests)
        if partner and partner.name != new.spec.name:
            raise RefusedError(
                tr("the keys of this deployment move, or have moved, to {name}", name=partner.name),
                where=str(old.file),
                next=tr("{status} says how to end it", status=Run("status")),
            )
        if begun:
            return begun.source if partner else _url(old, old_state), access
        state = await _enter(new, "migrate")
        if (
            any(step.action not in _FIREWALL_ACTIONS for step in plan(state.desired, state.observed))
            and not new.rotating
        ):
            raise _not_applied(new)
        url, secrets = _url(old, old_state), new.secrets_file
        roles = secrets.passwords.keys() - secrets.external_roles
        passwords = {
            r: p for r, p in old.secrets_file.passwords.items() if r in roles and is_application_role(r)
        }
        rotated = begin_rotation(secrets, passwords)
        text = tr("prepare the migration from {old} to {new}?", old=old.spec.name, new=new.spec.name)
        detail = tr(
            "Their firewalls let each other in until it ends. The new deployment gets the applications' passwords."
        )
        await confirm(approve, question(text, detail), next=tr("run the command again"))
        new.local_state.write(_SOURCE_FILE, os.fsencode(old.file.absolute()))
        await _set_partner(old, Partner(new.spec.name, _addresses(state), True), approve, emit)
        await _set_partner(new, Partner(old.spec.name, _addresses(old_state), False), approve, emit)
        new.keyring.use(rotated)
        if new.rotating:
            await run_plan(new, state, approve, emit, command="rotate")
        if new.rotating:
            raise _not_applied(new)
        return url, access


async def close_source(source: File, into: File, goal: str, approve: Approve, emit: Emit) -> None:
    """Closes the firewalls if no migration is under way. ``goal`` is the option of the command that has just run."""
    async with open_deployment(*into, save_state=True, approve=approve) as new:
        migration = stored_migration(new)
        if migration and migration.ending != "abandoned":
            return
        if not migration and Partner.read(new.unfinished.requests):
            await begin_change(new, "migrate (begun)")
            await _set_partner(new, None, approve, emit)
        with about(source[1]):
            async with open_deployment(*source, save_state=True, approve=approve) as old:
                if not old.fleet.reachable_hosts:
                    raise old.fleet.none_reachable_error()
                partner = Partner.read(old.unfinished.requests)
                if partner and partner.name == new.spec.name:
                    state = await begin_change(old, "migrate (begun)")
                    # Only --cancel gives a fenced deployment back to apply.
                    stays_fenced = goal != "cancel" and (
                        goal == "finish"
                        or not partner.addresses
                        or not is_writable(state.desired, state.observed)
                    )
                    left = replace(partner, addresses=()) if stays_fenced else None
                    await _set_partner(
                        old, replace(partner, takes_keys=False) if migration else left, approve, emit
                    )
        if not migration:
            (new.local_state.folder / _SOURCE_FILE).unlink(missing_ok=True)


async def _enter(deployment: Session, command: str) -> State:
    deployment.require_created()
    state = await begin_change(deployment, command)
    if not _is_applied(deployment):
        raise _not_applied(deployment)
    return state


def _is_applied(deployment: Session) -> bool:
    return not (deployment.edit.waits or deployment.unfinished.upgraded)


def _not_applied(deployment: Session) -> RefusedError:
    return RefusedError(
        tr("the deployment differs from its file"),
        where=str(deployment.file),
        next=tr("{apply}, then run the command again", apply=Run("apply")),
    )


def _url(old: Session, state: State) -> str:
    desired, observed = state.desired, state.observed
    seeds = [node for node in desired.sentinels if node.name in observed.views]
    seeds = seeds if desired.sentinels else [node for node in desired.servers if is_primary(observed, node)]
    if not seeds or not is_writable(desired, observed):
        with about(old.file):
            raise RefusedError(
                tr("no primary of this deployment runs"), where=str(old.file), next=Run("status")
            )
    if old.spec.is_on_loopback and not old.spec.is_local:
        raise RefusedError(
            tr("{node} accepts no connections from other hosts", node=seeds[0].name),
            where=str(old.file),
            next=tr("remove `private: 127.0.0.1` from the host") + "; " + Run("apply", file=old.file),
        )
    seed = seeds[0]
    address = Address(seed.network.for_clients, seed.port)
    return str(
        Target(address, tls=state.tls.on, sentinel=seed.sentinel, name=old.spec.name if seed.sentinel else "")
    )


def _addresses(state: State) -> tuple[str, ...]:
    return tuple(
        sorted({a for host in state.addresses.hosts.values() for a in (host.private, host.public) if a})
    )


async def _set_partner(deployment: Session, partner: Partner | None, approve: Approve, emit: Emit) -> None:
    """Updates the firewalls, and changes no server. An interruption leaves the record that lists the open addresses."""
    async with deployment.locked("migrate"):
        record = partner.as_json() if partner else None
        if partner and partner.addresses:
            await deployment.unfinished.put(PARTNER, record)
        request = Request(admits_partner=bool(partner and partner.addresses))
        state = await current_state(deployment, request=request)
        desired, observed = state.desired, state.observed
        context = Context(deployment.fleet, desired, observed, approve, emit)
        for step in (*provision_steps(desired, observed), *firewall_steps(desired, observed)):
            # With an edited file, these steps would apply a part of the edit. They are left to the next apply.
            if step.action in _FIREWALL_ACTIONS and step.host in observed.facts and _is_applied(deployment):
                await ACTIONS[step.action](context, step)
                emit(Note(f"{deployment.spec.name}, {step.host}: " + step.why))
        await deployment.unfinished.put(PARTNER, record)
