"""One point: prepare, interrupt, let the application write, follow the advice, and compare with the undisturbed run."""

from __future__ import annotations

import traceback
from collections.abc import Callable
from contextlib import ExitStack, suppress

from tests.histories.judges import within
from tests.histories.resp import Refused
from tests.histories.verdicts import Violation
from tests.sweep.deployment import Deployment, Fault
from tests.sweep.picture import Picture, differences

from .operator import recover
from .points import UNDISTURBED, Trap, points_of
from .scene import Scenario, Scene

DONE, NOT_REACHED = ALLOWED = ("done", "not-reached")
#: The time for replicas to connect, and for scripts on the hosts to end.
_SETTLING_S = 15
#: The application keeps writing, and each point reads it all. From this many writes on, a new deployment is cheaper.
_MAX_WRITES = 3000


class Trials:
    """Keeps its deployment from one point to the next, unless it has a fault. The first point must be ``UNDISTURBED``."""

    def __init__(self, scenario: Scenario, commit: str, begun_by: str) -> None:
        self._scenario, self._commit, self._begun_by = scenario, commit, begun_by
        self._stack = ExitStack()
        self._scene: Scene | None = None
        self._expected: Picture = {}
        self.points: list[str] = []

    def close(self) -> None:
        self._scene = None
        self._stack.close()

    def attempt(self, point: str, log: Callable[[str], None]) -> tuple[str, str]:
        """Returns the outcome, and what went wrong."""
        self._log, reused = log, bool(self._scene)
        try:
            outcome, detail = self._run(point), ""
        except (Fault, Violation) as fault:
            outcome, detail = fault.rule, str(fault)
        except (OSError, Refused, AssertionError) as error:
            log(traceback.format_exc())
            outcome, detail = "unhealthy", repr(error)
        log(f"{outcome} {detail}")
        if outcome not in ALLOWED and self._scene:
            with suppress(Violation):
                self._scene.deployment.computer.run("check")  # for the log: the servers are gone afterwards
        keeps = outcome == DONE and not self._begun_by and self._scene.reusable
        if not keeps or len(self._scene.app.ledger.expected()) > _MAX_WRITES:
            self.close()
        if reused and outcome in (NOT_REACHED, "differs"):  # an earlier point might be the cause
            return self.attempt(point, log)
        return outcome, detail

    def _run(self, point: str) -> str:
        if self._scene:
            self._scene.rewind()
        else:
            base, commit = self._scenario.base, self._begun_by or self._commit
            deployment = Deployment(base, commit, self._stack, lambda text: self._log(text))
            self._scene = self._scenario.scene(deployment, self._stack, *self._scenario.options)
        scene = self._scene
        words = scene.prepare()
        trap = Trap(scene.deployment, scene.roles(), point)
        self._log(f"--- {point}")
        result = scene.type(*words, variables=trap.variables)
        scene.deployment.computer.commit = self._commit
        if not (result.ok or trap.reached):
            raise Fault("failed", result)
        scene.meanwhile(result)
        self._log("\n      ".join(["effects:", *trap.effects]))
        if trap.reached:
            recover(scene, result)
        scene.check()
        if self._begun_by:
            scene.conclude()
        if point == UNDISTURBED:
            within(_SETTLING_S, scene.is_quiet)
            self._expected, self.points = self._picture(), points_of(trap.effects)
            return DONE
        if not within(_SETTLING_S, lambda: not self._differences(), pause=2) and (
            found := self._differences()
        ):
            raise Fault("differs", "; ".join(f"{name}: {text}" for name, text in found.items()))
        return DONE if trap.reached else NOT_REACHED

    def _picture(self) -> Picture:
        """Two versions need not leave the same files."""
        return {k: v for k, v in self._scene.picture().items() if not (self._begun_by and k == "files")}

    def _differences(self) -> dict[str, str]:
        found = differences(self._expected, self._picture())
        return {name: text for name, text in found.items() if name not in self._scene.excused}
