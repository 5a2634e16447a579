"""What all scenarios share: a deployment, its application, and the operator's keyboard."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass, replace
from typing import Any

from tests.histories.application import Application
from tests.histories.changes import KINDS
from tests.histories.computer import Result
from tests.histories.judges import within
from tests.histories.ledger import Ledger
from tests.histories.resp import Refused, ask
from tests.histories.routing import Access, Router
from tests.histories.setups import File
from tests.histories.writes import TAGS
from tests.sweep.bases import Base
from tests.sweep.deployment import Deployment, Fault
from tests.sweep.picture import Picture, take

from .leftovers import leftovers

Words = tuple[str, ...]
#: The first writes give each tag every kind of write, so that later ones find something to delete and overwrite.
FIRST_WRITES, SOME_WRITES = TAGS * KINDS, 3 * KINDS
_ASK_ABOUT_APPLICATIONS = ("apply", "migrate", "rotate", "restart", "switchover")
_PATIENCE_S = 30


@dataclass
class Scenario:
    name: str
    base: Base
    scene: type[Scene]
    options: tuple[Any, ...] = ()


class Scene:
    """``trial.py`` calls ``prepare``, ``meanwhile``, ``check`` and ``picture``, and ``rewind`` before the next point."""

    #: whether the deployment can serve the next point
    reusable = True
    #: whether the manual says that the command can always be run again
    repeatable = True
    #: the facts of the picture that may differ, because the command has warned about them
    excused: Words = ()

    def __init__(self, deployment: Deployment, stack: ExitStack, file: File | None = None) -> None:
        self.deployment = deployment
        deployment.create(file or deployment.base.file)
        self.access = deployment.writer_access()
        self.app = Application(self.access, Ledger())
        stack.callback(self.app.close)

    def prepare(self) -> Words:
        """Reaches the state before the command, and returns the command."""
        raise NotImplementedError

    def meanwhile(self, result: Result) -> None:
        """Judges the state that the command has left, and lets the application write where it is admitted."""
        self.check_data()

    def has_happened(self) -> bool:
        """Whether the operator can see that the command need not be typed again."""
        return False

    def check(self) -> None:
        """Judges the end."""
        self.check_data()

    def conclude(self) -> None:
        """Ends the work that a release has begun, and upgrades the deployment."""
        self.must("apply")
        self.check_data()

    def rewind(self) -> None:
        """Makes the end of one point fit for ``prepare``."""

    def picture(self) -> Picture:
        status = self.deployment.find_nodes().json
        return take(self.deployment) | leftovers(self.deployment) | {"status": Counter([status["state"]])}

    def is_quiet(self) -> bool:
        return self.status().get("state") in (None, "ok", "migrating")

    def roles(self) -> dict[str, str]:
        primaries, roles = self.deployment.primaries(), {}
        for node in self.deployment.nodes:
            role = "Sentinel" if node.sentinel else "primary" if node.address in primaries else "replica"
            roles |= {node.name: role, f"{node.address[0]}:{node.port}": role}
        return roles

    def status(self) -> dict[str, Any]:
        return self.deployment.computer.run("status", "--json").json

    def type(self, *words: str, variables: Mapping[str, str] | None = None) -> Result:
        """Answers yes. With ``variables``, the command may be killed."""
        computer = self.deployment.computer
        answers = ["--yes", "--json"] + ["--applications-ready"] * (words[0] in _ASK_ABOUT_APPLICATIONS)
        before, computer.variables = computer.variables, {**computer.variables, **(variables or {})}
        try:
            result = computer.run(*words, *answers, meanwhile=variables and (lambda process: None))
        finally:
            computer.variables = before
        return replace(result, words=words)

    def must(self, *words: str) -> Result:
        if not (result := self.type(*words)).ok:
            raise Fault("failed", result)
        return result

    def empty(self) -> None:
        for address in self.deployment.primaries():
            ask(address, self.deployment.admin, "FLUSHALL")
        self.app.ledger = Ledger()

    def check_data(self) -> None:
        """The application can write, and finds the result of all its writes."""
        if not within(_PATIENCE_S, lambda: admits(self.app.access)):
            self.app.can_write()
            raise Fault("writes-stop", self.app.last_error)
        expected = self.app.ledger.expected()
        if lost := expected - self.app.read(expected):
            raise Fault("data", f"{len(lost)} of {len(expected)} acknowledged writes are missing")
        if wrong := self.app.wrong_values():
            raise Fault("data", "; ".join(wrong[:3]))
        self.app.fill(SOME_WRITES)


def admits(access: Access) -> bool:
    """Whether every shard accepts a write command. This one changes nothing."""
    try:
        with closing(Router(lambda: access, 3)) as router:
            return all(router.send(tag, [["DEL", f"{{t{tag}}}"]]) == [0] for tag in range(TAGS))
    except OSError, Refused:
        return False
