"""Downloads the commands that the store has for a period. ``kept/lostkeys.py`` looks for deletions in them."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path

from redkeep.backup.backups import Chain
from redkeep.backup.download import download_file
from redkeep.backup.hosts import read_owner, script_on, server_hosts
from redkeep.backup.reading import read_catalog
from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.model.copies.kept import KeptCopy
from redkeep.model.events import Emit, Note
from redkeep.planning.derive import State
from redkeep.run.progress import ProgressMeter
from redkeep.run.session import Session


async def stored_writes(
    deployment: Session,
    state: State,
    copy: KeptCopy,
    slots: Collection[int],
    period: range,
    folder: Path,
    emit: Emit,
) -> list[tuple[int, int, Path]]:
    """A ``StoredWrites``. Leaves out a chain that cannot be read whole."""
    files: list[tuple[int, int, Path]] = []
    try:
        if not (deployment.spec.backup and (me := await read_owner(deployment))):
            return files
        script = script_on(deployment, server_hosts(state)[0])
        chains = chains_for((await read_catalog(script, me)).own.chains, copy, slots, period)
        progress = ProgressMeter(tr("downloading"), sum(chain.pieces[-1][0] for chain in chains), emit)
        for number, chain in enumerate(chains):
            path = folder / f"{number}.aof"
            await download_file(script, path, ("appended", f"{chain.name}/{chain.id}"), progress)
            if path.stat().st_size >= chain.pieces[-1][0]:
                files.append((chain.since, chain.until, path))
        progress.end()
    except RedkeepError as error:
        emit(Note(tr("warning  {where}: {what}", where=error.where, what=error.what)))
    return files


def chains_for(chains: Sequence[Chain], copy: KeptCopy, slots: Collection[int], period: range) -> list[Chain]:
    """A chain that the copy's server had begun before the copy was kept has the history that was dropped."""
    own_name = f"{copy.host}-{copy.port}"
    return [
        chain
        for chain in chains
        if chain.pieces and chain.since < period.stop and chain.until >= period.start
        if chain.slots.issuperset(slots)
        if own_name not in (chain.name, chain.name.partition(".")[2])
        or chain.since >= (copy.kept or period.stop)
    ]
