"""Entry point of ``redkeep``, and its top-level error handling."""

from __future__ import annotations

import atexit
import errno
import gc
import os
import sys
import warnings

from redkeep.cli.output import (
    CommandLineError,
    OutputClosed,
    OutputError,
    err,
    show_error,
    tolerate_any_bytes,
)
from redkeep.errors import RedkeepError, ReplyError
from redkeep.messages import Message, tr

#: The exit statuses that a shell reports for a program that was ended by SIGINT, and by SIGPIPE.
INTERRUPTED, OUTPUT_CLOSED = 130, 141
#: Errors that mean a full or read-only disk, too many open files, or too little memory on the operator's computer.
_RESOURCE_ERRORS = {errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EMFILE, errno.ENFILE, errno.ENOMEM}


def main(argv: list[str] | None = None) -> None:
    """Runs the command line and ends the process with its exit status."""
    arguments = sys.argv[1:] if argv is None else argv
    for stream, mode in (("stdout", "w"), ("stderr", "w"), ("stdin", "r")):
        if getattr(sys, stream) is None:  # closed by the calling program (>&-)
            setattr(sys, stream, open(os.devnull, mode, encoding="utf-8"))  # noqa: PTH123, SIM115  must stay open
    tolerate_any_bytes()
    if not sys.warnoptions:  # warnings of libraries do not help users; python -W shows them
        warnings.simplefilter("ignore")
    # Collect garbage less often. By default, collecting takes 8% of the startup time, and frees almost nothing.
    gc.set_threshold(100_000, 20, 20)
    # Pydantic's search for plugins takes 10 ms.
    os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")
    try:
        status = _run_command(arguments or ["--help"])
    except OutputClosed:
        _silence_output()
        status = OUTPUT_CLOSED
    except OutputError as error:
        _silence_output()
        show_error(error, as_json=False)  # only standard error is still usable
        status = error.exit_status
    atexit.register(gc.freeze)  # a process that ends needs no garbage collection
    sys.exit(status)


def _silence_output() -> None:
    """Redirects standard output to /dev/null, so that the interpreter's flush at exit does not fail."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _run_command(arguments: list[str]) -> int:
    as_json = "--json" in arguments
    verbose = not {"-v", "--verbose"}.isdisjoint(arguments)
    try:
        if sys.platform == "win32" or os.name == "nt":
            raise RedkeepError(
                tr(
                    "Redkeep does not run on Windows itself; install and run it in WSL, Windows' built-in Linux"
                ),
                where=tr("this computer"),
                next="wsl --install",
            )
        from redkeep.cli.commandline import run

        status = run(arguments)
        if status == INTERRUPTED:  # Typer turns KeyboardInterrupt into this status
            raise KeyboardInterrupt
        return status
    except OutputClosed, OutputError:
        raise
    except CommandLineError as error:
        return _report(error, as_json, verbose=False)
    except RedkeepError as error:
        return _report(error, as_json, verbose)
    except KeyboardInterrupt:
        err(tr("interrupted; run the same command again to finish"))
        return INTERRUPTED
    except Exception as error:
        first = error
        while isinstance(first, ExceptionGroup):  # its own text says nothing
            first = first.exceptions[0]
        bug = RedkeepError(
            f"{type(first).__name__}: {first}",
            where="redkeep " + (sys.argv[1] if len(sys.argv) > 1 else ""),
            next=tr("this is a bug in Redkeep") + ("" if verbose else tr("; -v shows the traceback")),
        )
        return _report(_local_error(error) or bug, as_json, verbose)


def _local_error(error: Exception) -> RedkeepError | None:
    """Explains an error of the operator's computer, such as a full disk. Returns ``None`` for other errors."""
    if isinstance(error, ImportError):
        from redkeep.libraries import explain_import_error

        return explain_import_error(error)
    if isinstance(error, RuntimeError) and "home directory" in str(error):  # pathlib's message
        return RedkeepError(
            tr("this user has no home folder"),
            where=tr("uid {uid}, and HOME is not set", uid=os.geteuid()),
            next=tr("set HOME to a folder that this user owns: export HOME=/path"),
        )
    if not isinstance(error, OSError) or not (error.filename or error.errno in _RESOURCE_ERRORS):
        return None
    return RedkeepError(
        tr("system error on this computer: {reason}", reason=error.strerror or error),
        where=str(error.filename or tr("the disk, the memory or the limit on open files")),
        next=tr(
            "check that path, its permissions and the space on its disk, then run the same command again"
        ),
    )


def _report(error: RedkeepError, as_json: bool, verbose: bool) -> int:
    if verbose:
        import traceback

        err(traceback.format_exc().rstrip())
    if isinstance(error, ReplyError) and not isinstance(error.what, Message):
        from redkeep.model.advice import Run

        error.what = tr("the server refused a command of Redkeep: {reply}", reply=error.what)
        error.next = error.next or tr("for the cause and the fix: {check}", check=Run("check"))
    show_error(error, as_json=as_json)
    return error.exit_status
