"""``redkeep keys FILE.rdb``: loads a snapshot into a temporary server, and measures every key there."""

from __future__ import annotations

import asyncio
import gzip
import os
import re
import shutil
import zlib
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from redkeep.backup.download import load_snapshot, needs_redis
from redkeep.backup.expired import append_script, take_counts
from redkeep.errors import EngineError, RedkeepError, UsageError
from redkeep.install import condaforge
from redkeep.keys.datafiles.imports import imports_note, remove_imports
from redkeep.keys.scratch import scratch_folder
from redkeep.keys.tempserver import Binary, LoadFailed, binary_at
from redkeep.messages import tr
from redkeep.model.engine.versions import Engine, Flavor, Version
from redkeep.model.events import Emit, Note
from redkeep.model.keys.tally import Tally
from redkeep.model.memory.contents import KeysReport
from redkeep.observe.usage.memory import KeySource, measure_keys
from redkeep.run.progress import ProgressMeter

#: Keys that have expired since the snapshot get this time to live, so that they count as they did then.
_LIFETIME_MS = 86_400_000
#: The fields at the beginning of an RDB file that name its server. A length byte comes before each text.
_WRITER = re.compile(rb"\xfa.(redis|valkey)-ver.(\d{1,3}\.\d{1,3}\.\d{1,3})", re.DOTALL)
#: An RDB file ends with the byte 255 and a checksum. ``redis-cli --rdb -`` adds the end mark of the transfer.
_AFTER_THE_END = re.compile(rb"\xff.{8}([0-9a-f]{40}|\r?\n)\Z", re.DOTALL)


async def keys_of_snapshot(path: Path, server: Path | None, emit: Emit) -> KeysReport:
    """The file is only read. It may be compressed with gzip."""
    with scratch_folder("redkeep-keys-") as root:
        folder = root / "server"
        modified = await asyncio.to_thread(_copy, path, folder / "dump.rdb")
        try:
            tally, notes = await measure_snapshot(path.name, folder, server, emit)
        except LoadFailed as error:
            error.where = str(path)  # not the server's log file: it is deleted with the folder
            if "RDB reading" in error.reason or "Short read" in error.reason:
                error.what = tr("the file is damaged or cut off; {what}", what=error.what)
            raise
    time = datetime.fromtimestamp(modified, UTC).isoformat(timespec="seconds")
    return KeysReport(str(path), time, tally.result(), notes=notes)


def _copy(path: Path, copy: Path) -> float:
    """Returns the time of the file's last change."""
    copy.parent.mkdir(mode=0o700)
    try:
        with path.open("rb") as file:
            content = gzip.GzipFile(fileobj=file) if file.peek(2)[:2] == b"\x1f\x8b" else file
            if not re.match(rb"REDIS\d{4}|VALKEY\d{3}", start := content.read(9)):
                hint = tr(
                    "give a snapshot, such as dump.rdb. To get one from a server: redis-cli --rdb dump.rdb"
                )
                raise UsageError(tr("this is not an RDB file"), where=str(path), next=hint)
            with copy.open("w+b") as output:
                output.write(start)
                shutil.copyfileobj(content, output, 1 << 20)
                offset = output.seek(max(0, output.tell() - 64))
                end = output.read()
                if (extra := _AFTER_THE_END.search(end)) and (len(extra[1]) == 40 or end[-9] != 0xFF):
                    output.truncate(offset + extra.start(1))
            return os.fstat(file.fileno()).st_mtime
    except (OSError, EOFError, zlib.error) as error:
        reason = getattr(error, "strerror", None) or error
        if copy.exists():
            hint = tr("check that the file is whole, and that the folder in TMPDIR has room for a copy")
            raise RedkeepError(
                tr("the file cannot be copied: {reason}", reason=reason), where=str(path), next=hint
            ) from None
        hint = tr("check the path and its permissions")
        raise UsageError(
            tr("cannot read the file: {reason}", reason=reason), where=str(path), next=hint
        ) from None


async def measure_snapshot(
    name: str, folder: Path, server: Path | None, emit: Emit
) -> tuple[Tally, tuple[str, ...]]:
    """Measures the file dump.rdb of a temporary folder. Returns notes for the user too."""
    with (folder / "dump.rdb").open("rb") as file:
        versions = dict(_WRITER.findall(file.read(200)))
    flavor: Flavor = "valkey" if b"valkey" in versions else "redis"
    writer = Engine(flavor, Version.parse(versions[flavor.encode()].decode())) if versions else None
    binary = await _closest_server(writer, emit) if server is None and writer else None
    binary = binary or await binary_at(server, emit, "redis" if needs_redis(folder) else "valkey")
    imports = await asyncio.to_thread(remove_imports, folder / "dump.rdb", with_keys=False)
    append_script(folder, "*", _LIFETIME_MS)
    async with load_snapshot(folder, binary, emit) as loaded:
        counts, node = await take_counts(loaded), loaded.nodes[0]
        progress = ProgressMeter(tr("measuring"), counts.stored, emit, keys=True)
        tally = await measure_keys(KeySource(name, node.client, node.info, None, 0), None, progress.add)
        progress.end()
    notes = [imports_note(name, imports)] if imports else []
    if writer is None or _series(writer) != _series(binary.engine):
        written = tr("{writer} wrote the file. ", writer=writer.name) if writer else ""
        notes.append(
            tr(
                "{written}The sizes are those in {engine}. For another server, add --server PATH.",
                written=written,
                engine=binary.engine.name,
            )
        )
    if counts.expired:
        notes.append(
            tr(
                "{expired:,} of the keys have expired since the snapshot. They are counted.",
                expired=counts.expired,
            )
        )
    return tally, tuple(notes)


def _series(engine: Engine) -> tuple[str, int, int]:
    return engine.flavor, engine.version.major, engine.version.minor


async def _closest_server(writer: Engine, emit: Emit) -> Binary | None:
    """Sizes differ between versions. Returns an installed server of the same series, or the next bundled one."""
    name = f"{writer.flavor}-server"
    with suppress(EngineError):
        if (path := shutil.which(name)) and _series(
            (found := await binary_at(Path(path), emit)).engine
        ) == _series(writer):
            return found
    programs = [
        program
        for program in condaforge.pinned(os.uname().machine)
        if program.name == name
        and _series(Engine(writer.flavor, Version.parse(program.version))) >= _series(writer)
    ]
    if programs and os.uname().sysname == "Linux":
        with suppress(RedkeepError):  # without a network, the newest server might be in the cache
            folder = await condaforge.fetch(programs[-1], lambda text: emit(Note(text)))
            return await binary_at(folder / "bin" / name, emit)
    return None
