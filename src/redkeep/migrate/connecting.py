"""Connects to the old server: at its stored address, or at the one that this command names."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace

from redkeep.errors import HostError, RefusedError, UsageError, WireError
from redkeep.hosts.containers.logins import container_logins
from redkeep.keys.primaries import LoginError, Primaries, primaries_at_url
from redkeep.messages import tr
from redkeep.migrate.checks.sameserver import identity_of
from redkeep.migrate.container.naming import container_at, named_container
from redkeep.migrate.container.relay import is_alone, start_relay
from redkeep.migrate.control import name_connections
from redkeep.migrate.oldside import OldSide
from redkeep.migrate.sides import OldContainer, Sides
from redkeep.model.advice import Run
from redkeep.model.containers.container import ContainerName
from redkeep.model.events import Note
from redkeep.model.typed.pem import pem_text
from redkeep.model.typed.targets import Access, parse_target
from redkeep.planning.migrate.record import CERTIFICATES, Migration
from redkeep.planning.migrate.texts import OTHER_SERVER
from redkeep.run.migrate.relay import known_hosts, relay_state
from redkeep.run.migrate.storing import stored_access
from redkeep.smallfiles import read_small


def requested_migration(url: str, access: Access, node: str) -> Migration:
    """Creates the initial state from the command line. Raises ``UsageError``.

    Credentials in the URL override those in ``access``. There is one exception: if both have a password and the URL is
    a sentinel:// URL, its password is for the Sentinels, and the password in ``access`` is for the old server.
    """
    target = parse_target(url)
    sentinel_password = target.password if target.sentinel and access.password else ""
    login = target if target.password and not sentinel_password else access
    return Migration(
        str(target),
        node,
        login.user,
        login.password,
        access.allow_clear_text,
        sentinel_password,
        certificates=_read_certificates(access),
    )


def _read_certificates(access: Access) -> dict[str, str]:
    certificates = {}
    for name in CERTIFICATES:
        if path := getattr(access, name):
            try:
                certificates[name] = pem_text(read_small(path))
            except (OSError, ValueError) as error:
                what = tr("cannot read this file: {error}", error=error)
                raise UsageError(what, where=str(path), next=tr("give a file in PEM format")) from None
    return certificates


async def connect_old(sides: OldSide, given: Access | None) -> None:
    """Fills ``old_primaries``, or else ``old_error``. The credentials ``given`` count if the stored ones fail."""
    stored = sides.migration

    def candidates() -> Iterator[Migration]:
        yield stored
        if given is None:
            return
        renewed = replace(
            stored,
            user=given.user or stored.user,
            password=given.password or stored.password,
            clear_text=given.allow_clear_text or stored.clear_text,
            certificates={**stored.certificates, **_read_certificates(given)},
        )
        if renewed != stored:
            yield renewed

    try:
        await _log_in(sides, candidates())
    except WireError as error:
        sides.old_error = error
        return
    if _leads_to_deployment(sides):
        hint = tr(
            "make this name resolve to the old server on the new hosts (/etc/hosts), and repeat the command"
        )
        _disown(sides, tr("the old server's address leads to the deployment"), hint)
    elif not stored.relay and await identity_of(sides.old_primaries, stored, stored.seen) == "other":
        again = Run("migrate", stored.source).conditional
        _disown(sides, OTHER_SERVER, tr("if it is the old server after all: {migrate}", migrate=again))


def _disown(sides: OldSide, what: str, hint: str) -> None:
    sides.old_primaries = Primaries(sides.migration.source, [])
    sides.old_error = RefusedError(what, where=sides.migration.source, next=hint)


async def connect_named(sides: OldSide, requested: Migration) -> None:
    """Sets ``named`` if that is not the stored address of the stored server. The step ``readdress`` then stores it."""
    stored = sides.migration if sides.resumed else None
    is_repeated = stored is not None and requested.source == stored.source
    wanted = _with_credentials(stored, requested) if stored else sides.migration
    candidates = [wanted]
    if found := await _container(sides, requested, stored if is_repeated else None):
        assert isinstance(sides, Sides)
        candidates = await _through_relay(sides, found, wanted, stored)
    try:
        await _log_in(sides, candidates)
    except WireError as error:
        if not (is_repeated or (not stored and sides.choices.goal == "abandon")):
            raise
        sides.old_error = error
        return
    if stored is None:
        return
    if _leads_to_deployment(sides):
        sides.migration = stored
        if not is_repeated:
            what = tr("this address leads to the new server, not the old one")
            raise RefusedError(what, where=requested.source, next=tr("give the address of the old server"))
        await connect_old(sides, None)
        return
    is_moved = (sides.migration.source, sides.migration.relay) != (stored.source, stored.relay)
    has_same_name = stored.relay is not None and stored.relay == sides.migration.relay
    identity = (
        "same" if has_same_name else await identity_of(sides.old_primaries, sides.migration, stored.seen)
    )
    if is_moved and identity != "same":
        await _require_gone(sides, stored)
    if is_moved or identity == "other":
        sides.named = "unknown" if identity == "other" else "known"


async def _require_gone(sides: OldSide, stored: Migration) -> None:
    """While the old server answers at its address, another server is not that one."""
    is_there = False
    with suppress(WireError, RefusedError):
        access = stored_access(stored, sides.stack)
        async with primaries_at_url(stored.primary or stored.url, access, route=sides.route) as old:
            processes = {node.info.get("run_id") for node in old.nodes} - {None}
            if any(node.info.get("run_id") in processes for node in sides.old_primaries.nodes):
                return
            # A server without the copy's history might only have got the address. Then the keys decide.
            is_there = (
                bool(stored.relay or not stored.seen) or await identity_of(old, stored, stored.seen) == "same"
            )
    if is_there:
        raise RefusedError(
            tr("a migration from {source} is under way", source=stored.source),
            where=str(sides.deployment.file),
            next=tr("{status} says how to end it", status=Run("status")),
        )


def _with_credentials(stored: Migration, requested: Migration) -> Migration:
    if requested.password:
        stored = replace(
            stored,
            user=requested.user,
            password=requested.password,
            sentinel_password=requested.sentinel_password,
        )
    if requested.source != stored.source:
        clear_text = requested.clear_text or stored.clear_text
        stored = replace(stored, source=requested.source, relay=None, primary="", clear_text=clear_text)
    return replace(stored, certificates=requested.certificates or stored.certificates)


async def _container(sides: OldSide, requested: Migration, stored: Migration | None) -> OldContainer | None:
    """``stored`` is the migration that the command repeats."""
    target = parse_target(requested.source)
    if not isinstance(sides, Sides):
        if target.container and not stored:
            hint = tr(
                "in that container, send the server REPLICAOF NO ONE and CONFIG SET min-replicas-to-write 0"
            )
            raise UsageError(tr("no host of the deployment answers"), where=requested.source, next=hint)
        return None
    if stored is None:
        return await (
            named_container(sides, target.container) if target.container else container_at(sides, target)
        )
    if (relay := stored.relay) and (target.container or relay.host in known_hosts(sides.deployment)):
        # The name of its service can be that of another project's container too.
        with suppress(WireError, HostError):
            host = target.container.host if target.container else relay.host
            return await named_container(sides, ContainerName(host, relay.container))
    return None


async def _through_relay(
    sides: Sides, found: OldContainer, wanted: Migration, stored: Migration | None
) -> list[Migration]:
    """Returns the migration with each login that the container's server might accept."""
    if not (stored or parse_target(wanted.source).container):
        sides.emit(Note(tr("This address is that of the container {name}.", name=str(found.name))))
    relay = await start_relay(sides, found, tls="ca" in wanted.certificates)
    sides.container = found
    wanted = replace(wanted, relay=relay, clear_text=wanted.clear_text or is_alone(sides, found.host))
    logins = [(wanted.user, wanted.password)] * bool(wanted.password)
    if await relay_state(found.host, replace(relay, ip="127.0.0.1")) == "open":
        # The relay demands the deployment's password in its place.
        logins = [
            *(login for login in logins if login[0] not in ("", "default")),
            ("", sides.deployment.secrets.app or ""),
        ]
    else:
        logins += await container_logins(found.host, found.container)
    return [
        replace(wanted, user="" if user == "default" else user, password=password)
        for user, password in dict.fromkeys(logins or [("", "")])
    ]


async def _log_in(sides: OldSide, candidates: Iterable[Migration]) -> None:
    """Takes the first credentials that work. Otherwise raises the error of the last."""
    before, error = sides.migration, None
    for migration in candidates:
        access = stored_access(migration, sides.stack)
        try:
            opening = primaries_at_url(migration.primary or migration.url, access, route=sides.route)
            sides.old_primaries = await sides.stack.enter_async_context(opening)
        except (WireError, RefusedError) as failure:
            error = failure
            if migration.relay:
                error.where = migration.source
                if isinstance(error, WireError) and not isinstance(error, LoginError):
                    error.what = tr("the container's server does not answer")
                    again = Run("migrate", migration.source)
                    error.next = tr("start the container. If it runs: {migrate}", migrate=again)
            continue
        sides.migration, sides.access, sides.old_primaries.title = migration, access, migration.source
        sides.new_certificates = migration.certificates != before.certificates
        await name_connections(sides.old_primaries)
        return
    assert error is not None
    raise error


def _leads_to_deployment(sides: OldSide) -> bool:
    """Whether the "old server" is one of the deployment's, because its DNS name has moved with the applications."""
    views = sides.state.observed.views.values() if isinstance(sides, Sides) else ()
    own = {view.info.get("run_id") for view in views} - {None}
    return any(node.info.get("run_id") in own for node in sides.old_primaries.nodes)
