"""The deployment as it was applied, for judging it while an edit of its file waits for ``apply``."""

from __future__ import annotations

from dataclasses import replace

from redkeep.errors import EngineError, UsageError
from redkeep.model.deploymentfile.keyvalues import spec_of
from redkeep.model.deploymentfile.spec import Spec
from redkeep.planning.derive import State
from redkeep.planning.health.keptlimit import harmless_limit
from redkeep.run.observing import current_state, derived
from redkeep.run.session import Session
from redkeep.state import appliedfile
from redkeep.state.secrets.keyring import Keyring


async def as_applied(session: Session, state: State) -> tuple[Session, State]:
    """Returns a session for the file that was applied last, and its state. It uses the connections of ``session``.

    Returns ``session`` if no edit waits, or if the hosts' record does not tell that file. ``is_comparable`` tells
    these two apart.
    """
    if not session.edit.waits:
        return session, _with_applied_limit(session, state)
    spec = _applied_spec(session)
    secrets = session.local_state.load_secrets() if spec else None
    if spec is None or secrets is None:
        return session, state
    applied = replace(
        session,
        spec=spec,
        keyring=Keyring(session.local_state, secrets, saves=False),
        proxies=replace(session.proxies, spec=spec, connects=False),
        from_record=True,
        hides_edit=True,
        written=None,
    )
    try:
        return applied, _with_applied_limit(applied, await current_state(applied))
    except UsageError, EngineError:  # for example, the applied source archive is not on this computer
        return session, state


def _with_applied_limit(session: Session, state: State) -> State:
    limit = harmless_limit(session.spec, state.placement, state.observed)
    return derived(session, replace(state.request, maxmemory=limit), state.observation) if limit else state


def is_comparable(session: Session) -> bool:
    """Whether a difference between the hosts and ``session.spec`` is a fault, and not an edit.

    Format 0 has recorded no file, so the present one counts.
    """
    unfinished = session.unfinished
    return not session.edit.waits or (unfinished.upgraded and not unfinished.has_applied_file)


def _applied_spec(session: Session) -> Spec | None:
    record, fleet = session.unfinished.applied, session.fleet
    spec = record and spec_of(record.keys, session.spec)
    if not spec:
        return None
    if spec.engine.path not in (None, session.spec.engine.path):
        # The observation runs that program on all hosts, so one host's word is not enough.
        seen = appliedfile.read(session.local_state)
        if not seen or seen.keys.get("engine.path") != spec.engine.path:
            return None
    # A removed host that is in neither list has no nodes.
    hosts = tuple(host for host in spec.hosts if host.name in fleet.hosts or host.name in fleet.failed)
    return spec.model_copy(update={"hosts": hosts}) if hosts and spec.name == session.spec.name else None
