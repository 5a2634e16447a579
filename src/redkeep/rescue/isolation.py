"""Reads the old disk in the *isolated process*: a child process that has limited memory and exits with its parent.

An intruder may have prepared the disk to attack the program that reads it. So the child returns only JSON. If it used
pickle, a compromised child could run code in the parent.

    result = await run_isolated(open_and_inspect, {"source": "disk.raw"}, emit)
"""

from __future__ import annotations

import asyncio
import ctypes
import json
import os
import pkgutil
import resource
import signal
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from redkeep import errors
from redkeep.errors import RedkeepError, UnreadableData
from redkeep.hosts.ssh.hostkeys import refuse
from redkeep.keys.memorylimit import limit_memory
from redkeep.libraries import explain_import_error
from redkeep.messages import tr, tr_in
from redkeep.messages.transfer import adopt_marks, take_marks
from redkeep.model.events import Approve, Emit, Note, Progress
from redkeep.rescue.disk.helperhost import CONNECTION_VARIABLE, connect_helper, parse_remote

#: Limit on the address space of the child. Python and its libraries use a tenth of it.
MEMORY_LIMIT_BYTES = 3 << 30
#: Maximum length of one JSON line from the child. Real results are far smaller.
_MAX_RESULT_BYTES = 512 << 20
#: The prctl(2) option that sends a signal to a process when its parent dies.
_PR_SET_PDEATHSIG = 1


async def run_isolated(
    function: Callable[..., Any], arguments: Mapping[str, Any], emit: Emit, approve: Approve | None = None
) -> Any:
    """Calls a top-level function of a module in the isolated process, with the arguments and ``emit``.

    The function must return a JSON value. Its Redkeep errors are raised again here. If the process dies, raises
    ``UnreadableData``.

    Two keys of ``arguments`` are special: if ``source`` is on a helper host, or ``mount`` is true, the disk is
    mounted first (see ``disk/helperhost.py``). ``approve`` asks the user to confirm the SSH key of an unknown helper
    host. If ``approve`` is None, such a host is refused.
    """
    function_path = f"{function.__module__}:{function.__qualname__}"
    source = str(arguments.get("source", ""))
    mount = arguments.get("mount", False) and not Path(source).is_dir()  # noqa: ASYNC240
    arguments = {name: value for name, value in arguments.items() if name != "mount"}
    if not parse_remote(source) and not mount:
        return await _run_child(function_path, arguments, emit)
    from redkeep.hosts.ssh.sessions import host_key_prompt  # not needed in the child process

    async with connect_helper(source, host_key_prompt(approve) if approve else refuse) as connection:
        return await _run_child(function_path, arguments, emit, connection.fileno())


async def _run_child(
    function_path: str, arguments: dict[str, Any], emit: Emit, helper_fd: int | None = None
) -> Any:
    """``helper_fd`` is the file descriptor of the connection to ``disk/helper.py``, if there is one."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", "redkeep.rescue.isolation", function_path, str(os.getpid())),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        limit=_MAX_RESULT_BYTES,
        pass_fds=() if helper_fd is None else (helper_fd,),
        env=os.environ | ({} if helper_fd is None else {CONNECTION_VARIABLE: str(helper_fd)}),
    )
    assert process.stdin is not None
    assert process.stdout is not None
    assert process.stderr is not None
    stderr = asyncio.create_task(process.stderr.read())
    try:
        process.stdin.write(json.dumps(arguments).encode())
        process.stdin.close()
        async for line in process.stdout:
            message = json.loads(line)
            adopt_marks(message.pop("marks", ()))
            if "result" in message:
                return message["result"]
            if "error" in message:
                error = message["error"]
                error_class = getattr(errors, error["kind"], RedkeepError)
                raise error_class(error["what"], where=error["where"], next=error["next"])
            emit(Note(**message) if "text" in message else _progress(**message))
        what = _exit_reason(await process.wait(), (await stderr).decode(errors="replace"))
        hint = tr(
            "repair a copy of the disk (e2fsck, xfs_repair), or mount it on a helper host and use that directory"
        )
        raise UnreadableData(what, where=arguments.get("source", ""), next=hint)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
        stderr.cancel()


def _progress(what: str, unit: str, **numbers: Any) -> Progress:
    """The child's marks do not include single words."""
    return Progress(what if " " in what else tr(what), unit=tr_in("disk", unit), **numbers)


def _exit_reason(status: int, stderr: str) -> str:
    if "MemoryError" in stderr:
        return tr(
            "the disk is damaged or manipulated: reading it needed more than {size} GiB of memory",
            size=MEMORY_LIMIT_BYTES >> 30,
        )
    if status == -signal.SIGPROF:  # see inspection/timelimit.py
        return tr("reading the disk timed out: one file took too long, and might be crafted to block Redkeep")
    if status < 0:
        return tr(
            "reading the disk crashed with {signal}: the disk is damaged or manipulated",
            signal=signal.Signals(-status).name,
        )
    lines = stderr.strip().splitlines() or [tr("exit status {status}", status=status)]
    return tr("reading the disk failed: {reason}", reason=lines[-1])


def main(function_path: str, parent_pid: int) -> None:
    """The child process: reads arguments from standard input, and prints events and the result as JSON lines."""
    if sys.platform.startswith("linux"):
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent_pid:  # the parent died before prctl took effect
            return
    is_limited = limit_memory(MEMORY_LIMIT_BYTES)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    pipe = os.fdopen(os.dup(1), "w", encoding="ascii")
    os.dup2(2, 1)  # anything else that is printed goes to stderr, and cannot mix with the JSON

    def send(document: Mapping[str, Any]) -> None:
        pipe.write(json.dumps({**document, "marks": take_marks()}) + "\n")
        pipe.flush()

    arguments = json.loads(sys.stdin.buffer.read())
    try:
        if not is_limited:
            note = tr(
                "note: this system refuses a limit on memory, so Redkeep reads without one. "
                "If a damaged or manipulated disk uses up the memory, press Ctrl-C, and run the command on Linux"
            )
            send(vars(Note(note)))
        function = pkgutil.resolve_name(function_path)
        send({"result": function(**arguments, emit=lambda event: send(vars(event)))})
    except BrokenPipeError:  # the parent stopped reading
        os._exit(1)
    except MemoryError:
        raise
    except Exception as error:
        # Report unexpected errors without a traceback, which could reveal data from the disk.
        error = explain_import_error(error) or error
        if not isinstance(error, RedkeepError):
            what = f"{type(error).__name__}: {' '.join(str(error).split())[:300]}"
            hint = tr("this is a Redkeep bug, or an unknown kind of disk damage")
            error = UnreadableData(what, where=arguments.get("source", ""), next=hint)
        kind = type(error).__name__
        send({"error": {"kind": kind, "what": error.what, "where": error.where, "next": error.next}})


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
