"""Runs a reader of hostile disks in a process of its own, with bounded memory, that ends with its caller.

What comes back is JSON, never an object: whoever takes over the reader by a forged disk gains nothing here by it.

    result = await caged("redkeep.rescue.survey:job", {"source": "disk.raw"}, emit)
"""

from __future__ import annotations

import asyncio
import ctypes
import importlib
import json
import os
import resource
import signal
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from redkeep import errors
from redkeep.errors import EvidenceError, RedkeepError
from redkeep.hosts.hostkeys import refuse
from redkeep.model.events import Approve, Emit, Note, Progress
from redkeep.rescue.disk.helperhost import connected, remote
from redkeep.rescue.disk.mounted import CONNECTION

#: Address space in bytes, of which libraries and the interpreter take a tenth.
MEMORY = 3 << 30
#: A result of this size is more than anybody reads.
_LONGEST = 512 << 20
_PR_SET_PDEATHSIG = 1


async def caged(job: str, arguments: Mapping[str, Any], emit: Emit, approve: Approve | None = None) -> Any:
    """``job`` is ``module:function``, called with the arguments and ``emit``; what it returns must be JSON.

    Raises what the job raises of Redkeep's errors, and ``EvidenceError`` where the process died.
    ``approve`` is asked for the host key of a helper host that is not known; without it, that host is refused.
    """
    source = str(arguments.get("source", ""))
    mount = arguments.get("mount", False) and not Path(source).is_dir()  # noqa: ASYNC240
    arguments = {name: value for name, value in arguments.items() if name != "mount"}
    if not remote(source) and not mount:
        return await _caged(job, arguments, emit)
    from redkeep.hosts.sessions import key_question  # not needed in the cage itself

    async with connected(source, key_question(approve) if approve else refuse) as connection:
        return await _caged(job, arguments, emit, connection.fileno())


async def _caged(job: str, arguments: Mapping[str, Any], emit: Emit, connection: int | None = None) -> Any:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", "redkeep.rescue.cage", job, str(os.getpid())),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        limit=_LONGEST,
        pass_fds=() if connection is None else (connection,),
        env=os.environ | ({} if connection is None else {CONNECTION: str(connection)}),
    )
    assert process.stdin is not None
    assert process.stdout is not None
    assert process.stderr is not None
    last_words = asyncio.create_task(process.stderr.read())
    try:
        process.stdin.write(json.dumps(dict(arguments)).encode())
        process.stdin.close()
        async for line in process.stdout:
            told = json.loads(line)
            if "result" in told:
                return told["result"]
            if "error" in told:
                error = told["error"]
                kind = getattr(errors, error["kind"], RedkeepError)
                raise kind(error["what"], where=error["where"], next=error["next"])
            emit(Note(**told) if "text" in told else Progress(**told))
        status = await process.wait()
        raise _died(status, (await last_words).decode(errors="replace"), arguments)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
        last_words.cancel()


def _died(status: int, words: str, arguments: Mapping[str, Any]) -> EvidenceError:
    where = str(arguments.get("source", ""))
    lines = words.strip().splitlines()
    if "MemoryError" in words:
        what = f"the reader needed more than {MEMORY >> 30} GiB of memory: a damaged or hostile file system"
    elif status == -signal.SIGPROF:
        what = "the reader did not get through one file: it was made to keep readers busy"
    elif status < 0:
        what = f"the reader died of {signal.Signals(-status).name}: a damaged or hostile file system"
    else:
        what = "the reader failed: " + (lines[-1] if lines else f"exit status {status}")
    hint = "repair a copy of it (e2fsck, xfs_repair), or mount it on a throwaway host and name the directory"
    return EvidenceError(what, where=where, next=hint)


def main(job: str, parent: int) -> None:
    """The caged process: arguments on standard input, events and the result on standard output, a line each."""
    if sys.platform.startswith("linux"):
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent:  # it died before we could ask
            return
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY, MEMORY))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    pipe = os.fdopen(os.dup(1), "w", encoding="ascii")
    os.dup2(2, 1)

    def tell(document: Mapping[str, Any]) -> None:
        pipe.write(json.dumps(document) + "\n")
        pipe.flush()

    def emit(event: Any) -> None:
        tell(vars(event))

    arguments = json.loads(sys.stdin.buffer.read())
    module, _, function = job.partition(":")
    try:
        tell({"result": getattr(importlib.import_module(module), function)(**arguments, emit=emit)})
    except BrokenPipeError:  # nobody wants to know any more
        os._exit(1)
    except MemoryError:
        raise
    except Exception as error:
        # nobody expected it: without the victim's data in a traceback
        if not isinstance(error, RedkeepError):
            what = f"{type(error).__name__}: {' '.join(str(error).split())[:300]}"
            hint = "this is a fault of Redkeep, or a disk that is damaged in a way it does not know"
            error = EvidenceError(what, where=str(arguments.get("source", "")), next=hint)
        kind = type(error).__name__
        tell({"error": {"kind": kind, "what": error.what, "where": error.where, "next": error.next}})


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
