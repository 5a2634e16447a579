"""Progress events and questions of use cases. Terminals, JSON, logs and web pages all consume the same stream."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Literal

from redkeep.errors import RefusedError
from redkeep.model.plan import Step
from redkeep.model.values import Value

StepStatus = Literal["done", "failed"]

#: Kinds of questions. ``--yes`` answers only ``ordinary`` ones. The others need an interactive answer, a specific
#: option, or a line in the deployment file. The kind ``applications`` is for a change after which applications lose
#: access unless they are reconfigured.
ApprovalKind = Literal["ordinary", "host-key", "risk", "clear-text", "applications"]


class StageStarted(Value):
    """The steps of one stage begin; they run at the same time."""

    name: str
    steps: tuple[Step, ...] = ()


class StepStarted(Value):
    step: Step


class StepDone(Value):
    step: Step
    seconds: float
    status: StepStatus = "done"


class Note(Value):
    """One line that a person should see."""

    text: str


class Progress(Value):
    """Progress of a task of known size: ``copying valkey-server``, 3, 12, ``MiB``."""

    what: str
    done: float
    total: float
    unit: str = ""


Event = StageStarted | StepStarted | StepDone | Note | Progress
Emit = Callable[[Event], None]


class Approval(Value):
    """A question for the user.

    ``text`` is the question and ``detail`` its background. ``file_hint`` is what to add to the deployment file to
    avoid the question. ``applications`` lists the changes that applications must adapt to.
    """

    kind: ApprovalKind
    text: str
    detail: str = ""
    file_hint: str = ""
    applications: tuple[str, ...] = ()


Approve = Callable[[Approval], Awaitable[bool]]


def question(text: str, detail: str = "", *, applications: Sequence[str] = ()) -> Approval:
    """Returns the confirmation for a plan. If ``applications`` is not empty, ``--yes`` alone does not confirm it."""
    kind: ApprovalKind = "applications" if applications else "ordinary"
    return Approval(kind, text, detail, applications=tuple(applications))


def these_steps(count: int) -> str:
    return "this step" if count == 1 else f"these {count} steps"


async def confirm(approve: Approve, approval: Approval, *, next: str, where: str = "") -> None:
    """Raises ``RefusedError`` if the answer is no."""
    if not await approve(approval):
        raise RefusedError("nothing was changed: not confirmed", where=where, next=next)


def ignore(event: Event) -> None:
    """An ``Emit`` that discards all events."""
