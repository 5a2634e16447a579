"""Opens a deployment: loads its local state and its passwords, and connects to its hosts."""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import AsyncIterator, Callable, Collection
from dataclasses import replace
from functools import partial
from pathlib import Path

from redkeep.errors import HostUnreachable, RedkeepError, RefusedError
from redkeep.hosts.local import LocalHost
from redkeep.hosts.ssh.sessions import Sessions, connect, host_key_prompt, refuse_adopted
from redkeep.messages import tr
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Note
from redkeep.model.migrate.advice import migrate_instead, source_url
from redkeep.planning.backup.restore import REQUEST_KEY as RESTORE
from redkeep.planning.derive import State
from redkeep.planning.edits.newdefault import before_new_default
from redkeep.planning.growth.runningform import running_form
from redkeep.planning.hostfiles.acl import account_role
from redkeep.planning.hostfiles.quoting import check_secret
from redkeep.planning.migrate.record import MIGRATE
from redkeep.run.endpoint import Proxies
from redkeep.run.fleet import Fleet, layout_for
from redkeep.run.observing import current_state
from redkeep.run.readahead import Read, reading_ahead
from redkeep.run.session import Session, wanted_engine
from redkeep.run.waiting import REPORT_TO
from redkeep.state import appliedfile, format0, members, oldcontainer
from redkeep.state.hostrecords import read_host_records
from redkeep.state.localstate import LocalState
from redkeep.state.lock import require_no_turn_on
from redkeep.state.secrets.hostsecrets import load_from_hosts
from redkeep.state.secrets.keyring import Keyring
from redkeep.state.secrets.passwords import (
    read_external,
    require_same_backup_key,
    with_accounts,
    with_backup_key,
    with_external_passwords,
)
from redkeep.state.secrets.rotation import blocked_roles, blocked_warning
from redkeep.state.secrets.secretsfile import SecretsFile
from redkeep.state.unfinished import Unfinished
from redkeep.tasks import in_background

#: A command names the hosts that are still silent after this many seconds.
_QUIET_SECONDS = 1.0


@contextlib.asynccontextmanager
async def open_deployment(
    spec: Spec,
    file: Path,
    *,
    save_state: bool,
    approve: Approve,
    sessions: Sessions | None = None,
    base: str | None = None,
    adopt: str | None = None,
    proxies: bool = False,
    reads_accounts: bool = False,
    unset: Collection[str] = (),
    as_running: bool = False,
    reads: Collection[Read] = (),
) -> AsyncIterator[Session]:
    """Connects to all hosts, unless ``sessions`` is given. Unreachable hosts are listed in ``fleet.failed``.

    If ``save_state`` is true, new passwords and certificates are saved in the local state (``.redkeep/``). Otherwise
    they exist only in memory. A new deployment saves nothing until ``Keyring.save`` is called.

    ``base`` is a temporary folder for the servers of ``redkeep demo``. To take over a deployment that was set up by
    hand, pass its application password as ``adopt``. With ``proxies``, the application hosts of ``endpoint`` are
    observed too.

    ``reads_accounts`` is for ``plan`` and ``apply``, which give the servers the passwords of the file. Only they read the
    sources of accounts, and need every source but the variables in ``unset``. For other commands, the hosts' copy stands
    in for a password whose source this computer lacks, or that the servers cannot get yet.
    Only they get a new default of ``persistence`` (``planning/edits/newdefault.py``).

    With ``as_running``, ``Session.spec`` leaves out an edit of ``mode`` or ``tls`` that no ``apply`` has begun.
    For ``reads``, see ``readahead.py``.

    Raises ``NewerRecord`` or ``DamagedRecord``; see ``state/hostrecords.py``.
    """
    refuse_adopted(spec, file)
    local_state = LocalState(file, spec.name)
    async with contextlib.AsyncExitStack() as stack:
        if sessions is not None:
            stack.push_async_callback(sessions.close)
            sources = [*dict(spec.passwords).values(), *(a.password for a in spec.accounts.values())]
            # Such a command blocks this process, and a login that is under way would run out of time.
            if any(source and source.command for source in sources):
                async with in_background(_name_silent_hosts(sessions)):
                    await sessions.complete()
        external = read_external(
            spec.passwords,
            str(file),
            spec.accounts if reads_accounts else {},
            required=reads_accounts,
            unset=unset,
        )
        # remote hosts need systemd; on this computer it is optional
        systemd = not spec.is_local or (
            base is None and os.geteuid() == 0 and Path("/run/systemd/system").is_dir()  # noqa: ASYNC240 - /run is in memory
        )
        if adopt is not None and not systemd:
            raise RefusedError(
                tr("Redkeep did not create this deployment, and a takeover needs root and systemd"),
                where=str(file),
                next=tr(
                    "run this as root on a host with systemd, or {advice}",
                    advice=migrate_instead(source_url(spec), spec.mode),
                ),
            )
        layout = layout_for(spec, base=base, systemd=systemd)
        connected = sessions or connect(spec, local_state.root, host_key_prompt(approve))
        async with in_background(_name_silent_hosts(connected)):
            await connected.complete()
        fleet = Fleet(layout, systemd, connected.hosts, connected.failed)
        stack.push_async_callback(fleet.close)
        if refused := [error for error in connected.failed.values() if isinstance(error, RefusedError)]:
            raise _unknown_host_keys_error(refused)
        hosts, last_seen = fleet.reachable_hosts, appliedfile.as_of_now(local_state)
        with reading_ahead(spec, wanted_engine(spec, file, temporary=base is not None), fleet, reads):
            records, fleet.layout = await asyncio.gather(
                read_host_records(hosts, layout), format0.with_existing_user(layout, hosts)
            )
        for host in connected.hosts.values():
            if isinstance(host, LocalHost):
                host.server_user = fleet.layout.user
        if save_state or not records.mostly_readable:
            records.require_readable()
        members.read(local_state)  # refuse an unreadable file before anything is saved
        unfinished = Unfinished(hosts, layout, local_state)
        unfinished.load(records)
        # An apply that repairs, without a host or in the middle of other work, leaves the servers' files alone.
        is_repair = connected.failed or unfinished.requests.keys() & {MIGRATE, RESTORE}
        if is_repair or not reads_accounts:
            applied = unfinished.applied.keys if unfinished.applied else None
            spec = before_new_default(spec, applied, upgraded=unfinished.upgraded)
        written = spec
        if as_running and unfinished.edit(spec).waits:
            spec = running_form(spec, records.identities.values())
        await load_from_hosts(local_state, records.secrets, hosts, layout)
        stored = local_state.load_secrets()
        save_state = save_state and stored is not None
        secrets_file = local_state.ensure() if save_state else stored or SecretsFile.fresh(spec.name)
        secrets_file = with_accounts(secrets_file, spec.accounts, external)
        for role in (account_role(name) for name, account in spec.accounts.items() if account.password):
            external.setdefault(role, secrets_file.passwords[role])
        for role in (role for role, source in spec.passwords if source and role in secrets_file.passwords):
            external.setdefault(role, secrets_file.passwords[role])
        for role in () if reads_accounts else blocked_roles(secrets_file, external):
            REPORT_TO.get()(Note(blocked_warning(secrets_file, role)))
            external[role] = secrets_file.passwords[role]
        secrets_file = with_external_passwords(secrets_file, external, fresh=stored is None, file=str(file))
        if (
            stored is None
            and not (adopt or spec.passwords.app)
            and (origin := oldcontainer.load(local_state))
        ):
            adopt = origin.password
        if stored is None and adopt:
            check_secret(adopt, where="REDKEEP_PASSWORD")
            secrets_file = replace(secrets_file, passwords={**secrets_file.passwords, "app": adopt})
        if spec.backup:
            destroyed = not (connected.failed or records.identities or records.secrets or records.damaged)
            secrets_file = with_backup_key(secrets_file, replaceable=destroyed)
            if save_state:  # destroy and the commands that only look do not use the key
                require_same_backup_key(secrets_file)
        deployment = Session(
            spec,
            file,
            local_state,
            Keyring(local_state, secrets_file, saves=save_state),
            fleet,
            Proxies(spec, fleet, local_state, approve if proxies else None),
            unfinished,
            last_seen,
            temporary=base is not None,
            hides_edit=spec != written,
            written=written if spec != written else None,
        )
        try:
            yield deployment
        except HostUnreachable:
            if spec.has_window:
                await require_no_turn_on(fleet.reachable_hosts.values(), layout.base)
            raise
        await deployment.end_changes()


@contextlib.asynccontextmanager
async def open_for_look(
    spec: Spec,
    file: Path,
    approve: Approve,
    suffices: Callable[[Session, State], bool],
    *,
    proxies: bool = False,
    sessions: Sessions | None = None,
    reads: Collection[Read] = (),
) -> AsyncIterator[tuple[Session, State | None]]:
    """Like ``open_deployment``, but while a minority of the hosts is silent, first observes the others.

    If that early view ``suffices``, it is yielded, and ``fleet.pending`` has the silent hosts. Otherwise these get their
    full time, and no observation is yielded.
    """
    refuse_adopted(spec, file)
    async with contextlib.AsyncExitStack() as stack:
        sessions = sessions or connect(spec, LocalState(file, spec.name).root, host_key_prompt(approve))
        stack.push_async_callback(sessions.close)
        async with in_background(_name_silent_hosts(sessions)):
            early = await sessions.early()
        state = None
        opened = partial(open_deployment, spec, file, save_state=False, approve=approve, as_running=True)
        if early:
            with contextlib.suppress(RedkeepError):  # the complete view reports it, if it remains
                deployment = await stack.enter_async_context(opened(sessions=early, reads=["observation"]))
                state = await current_state(deployment)
        if state and _records_agree(deployment, state) and suffices(deployment, state):
            await sessions.stop_connecting()
            yield deployment, state
            return
        async with opened(sessions=sessions, proxies=proxies, reads=["observation", *reads]) as deployment:
            yield deployment, None


def _records_agree(deployment: Session, state: State) -> bool:
    """Whether most hosts have the same passwords and members. The silent hosts then cannot outvote them."""
    paths, facts = (deployment.layout.secrets, deployment.layout.identity), state.observed.facts.values()
    digests = {tuple(each.digests.get(path) for path in paths) for each in facts}
    return 2 * len(facts) > len(state.observed.hosts) and len(digests) == 1 and all(digests.pop())


async def _name_silent_hosts(sessions: Sessions) -> None:
    await asyncio.sleep(sessions.begun + _QUIET_SECONDS - time.monotonic())
    named: list[str] = []
    while silent := sessions.silent:  # each has a time limit
        if silent != named:
            REPORT_TO.get()(Note(tr("waiting for {hosts} to answer over SSH", hosts=", ".join(silent))))
        named = silent
        await asyncio.sleep(_QUIET_SECONDS)


def _unknown_host_keys_error(refused: list[RefusedError]) -> RefusedError:
    """Combines the errors, so that the user can check all host keys at once."""
    if len(refused) == 1:
        return refused[0]
    return RefusedError(
        tr(
            "the SSH host keys of {count} hosts are unknown, and this is not an interactive terminal",
            count=len(refused),
        ),
        where="; ".join(error.where for error in refused),
        next=tr(
            "check each key on its host (ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub), "
            "then add `fingerprint: SHA256:...` to each host in the deployment file"
        ),
    )
