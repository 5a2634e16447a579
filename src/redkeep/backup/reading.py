"""Calls ``backup/main.sh``, and reads the contents of the store with it."""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import re
import shlex
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import PurePosixPath
from typing import Any

from redkeep.backup.backups import Chain, complete_backups, incomplete_backups, unreadable_backups
from redkeep.backup.chains import parse_chains
from redkeep.backup.owners import Catalog, Owner, parse_owners
from redkeep.errors import NewerRecord, RedkeepError, RefusedError
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.recognition import recognized
from redkeep.model.advice import Run
from redkeep.model.backup.running import RunningBackup
from redkeep.model.events import Emit, Note
from redkeep.model.network.transfer import RateMeter
from redkeep.model.values import Value
from redkeep.run.waiting import Pending, wait_for
from redkeep.state.lock import gave_way_error
from redkeep.tasks import raise_first_error

#: Seconds between two looks at a running snapshot. Each starts a shell on the host.
_PROGRESS_S = 3.0
#: The exit status of ``give_way`` in running.sh.
_GAVE_WAY = 5
#: That of ``out_of_memory`` in memoryguard.sh.
_NO_MEMORY = 6


class NoMemory(RedkeepError):
    def __init__(self, what: str, host: str) -> None:
        hint = tr("let other programs there use less memory, then run the same command again")
        super().__init__(what, where=tr("host {host}", host=host), next=hint)
        self.host = host


class Script(Value):
    """The backup script on one host, or on this computer."""

    host: Host
    command: tuple[str, ...]
    #: the time limit of one call, by default enough for a large snapshot
    timeout_s: float = 12 * 3600.0

    async def run(self, *words: str, node: str = "") -> str:
        """Returns the output. Raises ``RedkeepError`` with the script's error message.

        Reports the progress of the snapshot of ``node``.
        """
        command, meter = shlex.join([*self.command, *words]), RateMeter()
        title = "" if len(self.command) == 1 else shlex.join(["backup", *words])
        call = asyncio.create_task(self.host.run(command, timeout=self.timeout_s, check=False, title=title))

        async def has_ended() -> bool | Pending:
            await asyncio.wait([call], timeout=_PROGRESS_S if node else None)
            return call.done() or await self._progress(node, meter)

        what = tr("the backup") if node else tr("the backup script on {host}", host=self.host.name)
        try:
            await wait_for(what, has_ended, stalled_after=math.inf)  # rclone gives up a transfer that stalls
        finally:
            call.cancel()
            await asyncio.gather(call, return_exceptions=True)
        result = call.result()
        if node and result.status == _GAVE_WAY:
            raise gave_way_error(self.host.name)
        if not result.ok:
            lines = result.stderr.strip().splitlines()
            what = (
                recognized(lines[-1])
                if lines
                else tr("the backup script ended with status {status}", status=result.status)
            )
            hint = tr("correct that, then run the same command again")
            if re.search("StatusCode: 40[13]|Forbidden|InvalidAccessKey|SignatureDoesNotMatch", what):
                hint = tr(
                    "check the access keys and their rights. To change them, set the variables of "
                    "backup.environment, and run {apply}",
                    apply=Run("apply"),
                )
            if result.status == _NO_MEMORY:
                raise NoMemory(what, self.host.name)
            raise RedkeepError(what, where=tr("host {host}", host=self.host.name), next=hint)
        return result.stdout

    async def json(self, *words: str, node: str = "") -> list[dict[str, Any]]:
        """Like ``run``, for commands that print one JSON document per line."""
        return [json.loads(line) for line in (await self.run(*words, node=node)).splitlines()]

    async def _progress(self, node: str, meter: RateMeter) -> Pending:
        folder = PurePosixPath(self.command[-1]).parents[1] / "backup"
        with contextlib.suppress(RedkeepError):  # the backup goes on without its figures
            result = await self.host.run(invocation("backup/progress", FOLDER=str(folder)))
            for line in result.stdout.splitlines():
                if (running := RunningBackup.read(line.partition(" ")[2])) and running.node == node:
                    transfer = running.transfer and meter.read(running.transfer, time.monotonic())
                    return Pending(
                        replace(running, transfer=transfer).text, (transfer.done,) if transfer else ()
                    )
        return Pending()


async def _listings(script: Script) -> Sequence[str]:
    """Returns the outputs of ``list``, ``chains`` and ``owners``."""

    async def if_known(command: str) -> str | None:
        try:
            return await script.run(command)
        except RedkeepError as error:
            if not error.what.startswith("usage:"):  # the script of an earlier release has no such command
                raise
            return None

    if (output := await if_known("catalog")) is not None:
        return re.split(r"\n== (?:list|chains|owners)\n", output, maxsplit=3)[1:]
    calls = script.run("list"), script.run("chains"), if_known("owners")
    outputs = await asyncio.gather(*calls, return_exceptions=True)
    raise_first_error(outputs)
    return [str(each or "") for each in outputs]


async def read_catalog(script: Script, me: Owner, *, needs_chains: bool = False) -> Catalog:
    """Reads backups, chains and owners. With ``needs_chains``, raises an error if a chain's receipt is unreadable."""
    listing, chain_files, owners = await _listings(script)
    documents, records = [json.loads(line) for line in listing.splitlines()], parse_owners(owners)
    errors = unreadable_backups(documents)
    chains: list[Chain] = []
    try:
        chains = parse_chains(chain_files)
    except RefusedError as error:
        if needs_chains:
            raise
        errors["chains"] = error
    undecryptable = sorted(str(d["unreadable"]) for d in documents if "unreadable" in d)
    backups, incomplete = complete_backups(documents), incomplete_backups(documents)
    return Catalog(me, backups, chains, records, errors, undecryptable, incomplete)


def warn_of_unreadable(catalog: Catalog, emit: Emit) -> None:
    errors = sorted(catalog.errors.items())
    if names := [error.where.rpartition(" ")[2] for _, error in errors if not isinstance(error, NewerRecord)]:
        emit(Note(tr("warning  damaged, or encrypted with another key: {names}", names=listed(names, 1))))
    if newer := [id_ for id_, error in reversed(errors) if isinstance(error, NewerRecord)]:
        warning = tr(
            "warning  written by a newer Redkeep: {newer}. To use it, upgrade Redkeep", newer=listed(newer, 1)
        )
        emit(Note(warning))
