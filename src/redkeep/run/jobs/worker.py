"""The program of a job on its host. ``hostscripts/jobs/start.sh`` starts it in the job's folder.

| file | content |
|---|---|
| ``request`` | the function and its argument; deleted at the start, because it can have passwords |
| ``about`` | the ID of this run, and the description that ``Job.start`` was given |
| ``events`` | one line for each note and each finished progress bar, and a last line with the result or the error |
| ``state`` | the current progress and wait, and what the job has reported last |
| ``told-NAME`` | a message from the operator |
| ``unseen`` | if the job has a description, or has lost its leader: exists until a command has shown its end |
| ``work/`` | the function's own files |
| ``../log`` | for ``redkeep log``: the time, the name and the error of each such job that has failed |
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import importlib
import json
import os
import signal
import subprocess
import time
import traceback
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from redkeep.errors import LockedError, RedkeepError
from redkeep.messages import tr
from redkeep.model.events import Event, Note, Progress, Waiting
from redkeep.run.jobs.records import JobStopped, error_as_json
from redkeep.run.jobs.texts import marks_of
from redkeep.run.waiting import REPORT_TO

#: How long a job waits for the deployment's lock. The command that starts the job may still hold it.
_LOCK_SECONDS = 30.0
#: ``hostscripts/facts/host.sh`` recognizes the holder of the lock by this descriptor.
_LOCK_DESCRIPTOR = 9


class JobContext:
    """The second argument of a job's function."""

    def __init__(self, root: Path) -> None:
        self._root = root
        #: a private folder, whose files stay when the job is started again
        self.folder = root / "work"
        self._state: dict[str, Any] = {}
        self._waits: dict[int, Waiting] = {}
        self._is_alone = False

    def go_on_alone(self) -> None:
        """Tells the operator that the computer may go offline. Only this function says so, and ``told`` then fails."""
        if not self._is_alone:
            self._is_alone = True
            self.emit(Note(tr("the hosts finish this work by themselves; this computer may go offline")))

    def mark_unseen(self, is_unseen: bool = True) -> None:
        """Decides whether an error of this job is news for ``status``, ``log`` and the alerts."""
        with contextlib.suppress(OSError):
            if is_unseen:
                (self._root / "unseen").touch()
            else:
                (self._root / "unseen").unlink()

    def emit(self, event: Event) -> None:
        if isinstance(event, Note):
            self.append({"note": event.text, "marks": marks_of(event.text)})
        elif isinstance(event, Progress):
            fields = [event.what, event.done, event.total, event.unit]
            marks = marks_of(event.what, event.unit)
            if event.done >= event.total:
                self.append({"progress": fields, "marks": marks})
            self._update(progress=fields if event.done < event.total else None, marks=marks)
        elif isinstance(event, Waiting):
            self._waits = {id_: wait for id_, wait in (self._waits | {event.id: event}).items() if wait.text}
            oldest = next(iter(self._waits.values()), event)
            self._update(waiting=[oldest.text, oldest.seconds, marks_of(oldest.text)])

    def report(self, value: Any) -> None:
        """Sets what ``Job.look`` returns as ``state``."""
        self._update(reported=value)

    def told(self, name: str) -> Any:
        """Returns the value of the last ``Job.tell`` with this name, or ``None``. Every answer comes this way."""
        if self._is_alone:
            raise RuntimeError(f"the job waits for {name}, but has said that it needs no operator")
        try:
            return json.loads((self._root / f"told-{name}").read_bytes())
        except FileNotFoundError:
            return None

    def append(self, record: dict[str, Any]) -> None:
        # A full disk must not end work that needs no disk.
        with contextlib.suppress(OSError), (self._root / "events").open("a", encoding="ascii") as file:
            file.write(json.dumps(record) + "\n")
            if "ended" in record:
                file.flush()
                os.fsync(file.fileno())

    def log_failure(self, reason: str) -> None:
        if (self._root / "unseen").exists():
            with (
                contextlib.suppress(OSError),
                self._root.with_name("log").open("a", encoding="utf-8") as file,
            ):
                file.write(f"{time.time():.0f} {self._root.name} {' '.join(reason.split())}\n")

    def _update(self, **changes: Any) -> None:
        self._state |= changes
        with contextlib.suppress(OSError):
            (self._root / "state.new").write_text(json.dumps(self._state), encoding="ascii")
            (self._root / "state.new").replace(self._root / "state")


@contextlib.contextmanager
def _locked(path: str, holder: str) -> Iterator[None]:
    """Holds the operator's lock of this host, in the same way as ``hostscripts/lock.sh``."""
    deadline = time.monotonic() + _LOCK_SECONDS
    with Path(path).open("a+", encoding="utf-8") as file:
        while True:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if time.monotonic() > deadline:
                    file.seek(0)
                    what, hint = (
                        tr("another operator is working on this deployment"),
                        tr("wait for that command to end"),
                    )
                    raise LockedError(what, where=file.read(), next=hint) from None
                time.sleep(0.01)
        file.truncate(0)
        file.write(holder)
        file.flush()
        os.dup2(file.fileno(), _LOCK_DESCRIPTOR, inheritable=False)
        try:
            yield
        finally:
            os.utime(path)
            os.close(_LOCK_DESCRIPTOR)
            file.close()
            # The roles as they are now are no news, but a later failover is.
            with contextlib.suppress(OSError, subprocess.TimeoutExpired):
                alerts = Path(path).with_name("bin") / "alerts"
                subprocess.run([alerts, "--planned"], capture_output=True, timeout=60, check=False)


async def _call(call: dict[str, Any], context: JobContext) -> Any:
    module, _, name = call["function"].partition(":")
    function = getattr(importlib.import_module(module), name)
    task = asyncio.current_task()
    assert task is not None
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    REPORT_TO.set(context.emit)
    return await function(call["request"], context)


def main() -> None:
    root = Path.cwd()
    call = json.loads((root / "request").read_bytes().splitlines()[1])
    (root / "request").unlink()
    context, where, again = (
        JobContext(root),
        tr("host {host}", host=call["host"]),
        tr("run the same command again"),
    )
    ending: dict[str, Any]
    with contextlib.ExitStack() as stack:
        try:
            if call["lock"]:
                stack.enter_context(_locked(*call["lock"]))
            ending = {"result": asyncio.run(_call(call, context))}
        except RedkeepError as error:
            ending = {"error": error_as_json(error)}
        except asyncio.CancelledError:
            ending = {"error": error_as_json(JobStopped(tr("the work was stopped"), where=where, next=again))}
        except Exception as error:
            traceback.print_exc()
            cause = (
                tr("correct that, then run the same command again")
                if isinstance(error, OSError)
                else tr("this is a bug in Redkeep")
            )
            failure = RedkeepError(
                f"{type(error).__name__}: {error}", where=f"{where}: {root}/log", next=cause
            )
            ending = {"error": error_as_json(failure)}
        if "error" in ending:
            context.log_failure(ending["error"]["what"])
        context.append(ending | {"ended": time.time()})


if __name__ == "__main__":
    main()
