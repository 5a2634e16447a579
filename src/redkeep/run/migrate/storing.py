"""Stores a migration on the hosts. This computer keeps a copy, for ``--abandon`` while no host answers."""

from __future__ import annotations

import contextlib
import json
from pathlib import Path
from tempfile import TemporaryDirectory

from redkeep.model.state.formats import MALFORMED
from redkeep.model.typed.targets import Access
from redkeep.planning.migrate.record import CERTIFICATES, REQUESTS, Migration
from redkeep.run.session import Session

_CACHE = "migration.json"


async def store_migration(deployment: Session, migration: Migration) -> None:
    requests = migration.as_requests()
    if deployment.may_change:  # --abandon also works without a deployment, and then does not use the door
        await deployment.unfinished.put_all(requests)
    with contextlib.suppress(OSError):
        deployment.local_state.write(_CACHE, json.dumps(requests).encode())


def stored_migration(deployment: Session) -> Migration | None:
    if not deployment.fleet.reachable_hosts:
        return cached_migration(deployment)
    stored = Migration.read(deployment.unfinished.requests)
    return stored and stored.after(cached_migration(deployment))


def cached_migration(deployment: Session) -> Migration | None:
    with contextlib.suppress(OSError, *MALFORMED):
        return Migration.read(json.loads(deployment.local_state.read(_CACHE) or b"{}"))
    return None


def delete_cache(deployment: Session) -> None:
    (deployment.local_state.folder / _CACHE).unlink(missing_ok=True)


async def forget_migration(deployment: Session) -> None:
    delete_cache(deployment)
    await deployment.unfinished.put_all(dict.fromkeys(REQUESTS))


def stored_access(
    migration: Migration, stack: contextlib.AsyncExitStack | contextlib.ExitStack, parent: Path | None = None
) -> Access:
    """Returns the credentials for the old server, and writes its TLS files to a folder that ``stack`` deletes."""
    folder = Path(stack.enter_context(TemporaryDirectory(dir=parent)))
    for name, text in migration.certificates.items():
        (folder / name).write_text(text, encoding="ascii")
    ca, cert, key = (folder / name if name in migration.certificates else None for name in CERTIFICATES)
    clear_text = migration.clear_text
    return Access(migration.user, migration.password, ca, cert=cert, key=key, allow_clear_text=clear_text)
