"""The events and errors of a job as JSON. Any host can write these, so the readers accept only known forms."""

from __future__ import annotations

from typing import Any, get_args

from redkeep import errors
from redkeep.errors import ErrorKind, RedkeepError
from redkeep.messages import tr
from redkeep.model.state.formats import Format
from redkeep.run.jobs.texts import marks_of, with_marks

#: The format of all files of a job. The file ``about`` has the number.
JOB = Format(tr("the record of a job"), tr("delete that folder on the host, then run the command again"))
#: The name of the jobs of ``redkeep restore`` on the hosts that get the keys.
RESTORE_JOB = "restore"


class HostUnfit(RedkeepError):
    """A host lacks what the work needs, and nothing was changed. The operator's computer might be able to do it."""


class JobStopped(RedkeepError):
    """The job was ended before its work was done: by a command, or because its host shut down."""


class JobDied(RedkeepError):
    """The job's process ended without a result: it was killed, or its host lost power."""


_ERRORS: dict[str, type[RedkeepError]] = {
    name: kind
    for name, kind in (vars(errors) | {k.__name__: k for k in (HostUnfit, JobStopped, JobDied)}).items()
    if isinstance(kind, type) and issubclass(kind, RedkeepError)
}


def error_as_json(error: RedkeepError) -> dict[str, Any]:
    """An error of a class outside ``errors.py`` arrives as its nearest base class, which has the same exit status."""
    kind = next(k.__name__ for k in type(error).__mro__ if _ERRORS.get(k.__name__) is k)
    # In released records, "kind" is the name of the class.
    return error.as_json() | {
        "kind": kind,
        "error_kind": error.kind,
        "marks": marks_of(error.what, error.where, error.next),
    }


def error_from_json(document: dict[str, Any]) -> RedkeepError:
    kind = _ERRORS.get(document["kind"], RedkeepError)
    what, where, next_ = with_marks(
        [document[part] for part in ("what", "where", "next")], document.get("marks")
    )
    error = kind(what, where=where, next=next_)
    if document.get("error_kind") in get_args(ErrorKind):
        error.kind = document["error_kind"]
    return error
