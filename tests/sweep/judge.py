"""Applies one batch of edits to a reused deployment, takes it back, and judges each step."""

from __future__ import annotations

import re
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass

import redis

from tests.histories.computer import REFUSED, Result
from tests.histories.resp import Refused, info
from tests.histories.setups import File
from tests.histories.verdicts import Violation
from tests.lab.workloads.stopwatch import Stopwatch
from tests.preloaded import Process

from . import picture
from .bases import Base
from .deployment import Deployment, Fault
from .edits import Edit, edited
from .workload import Workload

DONE, REFUSED_UNCHANGED, TAKEN_BACK, ONE_WAY, NODES_STAY = ALLOWED = (
    "done",
    "refused",
    "taken-back",
    "one-way",
    "nodes-stay",
)
#: Key -> the facts that its edit may leave different, because running nodes keep their hosts, ports and addresses.
_STAYING = dict.fromkeys(("hosts", "sentinels"), r"\w+ (/etc/systemd/|active|enabled|firewall|proxy)") | {
    "hosts.0.network": r"settings\.bind"
}
#: A command is killed when writes have stopped for this multiple of the allowed pause, or a server for twice that.
_OUTAGE_FACTOR = 4
#: On two busy cores, a batch that installs programs and restarts every server works for more than four minutes.
_HANG_S = 900


@dataclass(frozen=True)
class Verdict:
    #: one of ``ALLOWED``, or the name of a fault
    outcome: str
    detail: str = ""
    #: the keys of the file that certainly caused it
    keys: frozenset[str] = frozenset()


class Judge:
    """``pause_s`` is the time for which a wrong edit may stop writes."""

    def __init__(self, base: Base, commit: str, pause_s: float, log: Callable[[str], None]) -> None:
        self._base, self._commit, self._pause_s, self._log = base, commit, pause_s, log
        self._stack, self._deployed = ExitStack(), False
        self._background = ThreadPoolExecutor(1)
        self._background.submit(int).result()  # starts its thread outside the network of a deployment

    def close(self) -> None:
        self._remove()
        self._background.shutdown()

    def _remove(self) -> None:
        self._deployed = False
        self._stack.close()

    def _deploy(self) -> None:
        if not self._deployed:
            self._deployment = Deployment(self._base, self._commit, self._stack, self._log)
            self._deployment.create(self._base.file)
            self._workload = Workload(self._deployment, self._stack)
            self._start, self._deployed = picture.take(self._deployment), True

    def plan(self, edits: Sequence[Edit]) -> Verdict:
        """Predicts the verdict of ``attempt``, which costs much more."""
        self._deploy()
        self._deployment.save(edited(self._base.file, edits))
        try:
            result = self._deployment.computer.run("plan", "--json")
        except Violation as violation:
            return Verdict(violation.rule)
        return Verdict(DONE if result.ok else REFUSED_UNCHANGED, str(result))

    def attempt(self, edits: Sequence[Edit]) -> Verdict:
        self._deploy()
        self._log(f"== {' '.join(map(str, edits))}")
        # This excuses no other edit: ``search.py`` splits each batch whose outcome is not ``DONE``.
        self._may_stay, self._stayed = "|".join(_STAYING[e.key] for e in edits if e.key in _STAYING), set()
        try:
            verdict = self._there_and_back(edits)
            if self._stayed:
                causes = [edit.key for edit in edits if edit.key in _STAYING]
                certain = frozenset(causes if len(causes) == 1 else ())
                verdict = Verdict(NODES_STAY, ", ".join(sorted(self._stayed)), certain)
                self._remove()
        except Fault as fault:
            verdict = Verdict(fault.rule, str(fault), fault.keys)
            self._log_servers()
            self._remove()
        self._log(f"=> {verdict.outcome} {verdict.detail}")
        return verdict

    def _there_and_back(self, edits: Sequence[Edit]) -> Verdict:
        deployment, file = self._deployment, edited(self._base.file, edits)
        keeps_data = self._base.replicas > 0 or not edits[0].drops_persistence
        with _step("applying the edit"):
            self._workload.renew()
            processes = self._processes()
            deployment.save(file)
            self._workload.follow()
            plan = deployment.computer.run("plan", "--json")
            result = self._change("apply")
            if not result.ok:
                return self._judge_failure(edits, plan, result, processes)
            if not plan.ok:
                raise Fault("plan-disagrees", f"apply did what plan refused: {plan}")
            if edits[0].grows:
                return self._judge_growth(edits[0])
            # After a change of a password, the old one works until this command.
            if "rotate --finish" in plan.out and not (finish := self._change("rotate --finish")).ok:
                raise Fault("failed", finish)
            new = self._background.submit(self._picture_of_new, file)
            try:
                deployment.find_nodes()
                self._workload.check_writes(self._pause_s)
                self._workload.check_data()
            finally:
                wait([new])
            self._compare(new.result())
        with _step("restarting with the edit"):
            result = self._change("restart")
            if not result.ok and (keeps_data or result.status not in REFUSED):
                raise Fault("no-restart", result)
            self._check(new.result(), keeps_data)
        with _step("applying the previous file"):
            deployment.save(self._base.file)
            result = self._change("apply")
            if edits[0].changes_engine and result.status in REFUSED:  # an older engine cannot read the data
                self._check(new.result())
                self._remove()
                return Verdict(ONE_WAY, str(result))
            if not result.ok:
                raise Fault("no-way-back", result)
            deployment.find_nodes()
            self._check(self._start, keeps_data)
        self._restart_unedited(keeps_data)
        if not keeps_data:
            self._remove()
        return Verdict(DONE)

    def _judge_growth(self, edit: Edit) -> Verdict:
        """There is no new deployment to compare with. With ``tls: both``, the application stays on its clear ports."""
        deployment, is_one_way = self._deployment, edit.key == "mode"
        if is_one_way:
            deployment.find_nodes()
        self._workload.check_writes(self._pause_s)
        self._workload.check_data()
        if steps := self._change("apply").json.get("steps"):
            raise Fault("differs", f"a second apply has steps: {steps}")
        # Clear clients of the Sentinels would not follow the switchover of a restart.
        if is_one_way or self._base.mode != "sentinel":
            grown = picture.take(deployment)
            if not (result := self._change("restart")).ok:
                raise Fault("no-restart", result)
            self._check(grown)
        deployment.save(self._base.file)
        result = self._change("apply")
        if not (result.status in REFUSED if is_one_way else result.ok):
            raise Fault("no-way-back", result)
        self._check(grown if is_one_way else self._start)
        if is_one_way:
            self._remove()
            return Verdict(ONE_WAY, str(result))
        self._restart_unedited()
        return Verdict(DONE)

    def _judge_failure(
        self, edits: Sequence[Edit], plan: Result, result: Result, processes: object
    ) -> Verdict:
        self._deployment.save(self._base.file)
        self._workload.check_writes(self._pause_s)
        if (pause := self._workload.longest_pause(result.began)) > self._pause_s:
            raise Fault("writes-stop", f"for {pause:.1f} s: {result}")
        if plan.ok and result.status in REFUSED:
            raise Fault("plan-disagrees", f"plan passed, but {result}")
        if plan.ok and "taken back" not in str(result):
            raise Fault("failed", result)
        with _step(f"after {result}"):
            self._check(self._start)
        if not plan.ok:
            if self._processes() != processes:
                raise Fault("differs", f"a refused edit restarted a server or changed its role: {result}")
            error = result.json.get("error", {})
            text = (
                f"{error.get('what')} {error.get('where')} " + str(error.get("next")).partition("\nalso ")[2]
            )
            named = frozenset(e.key for e in edits if e.path[0] == "settings" and e.is_named_in(text))
            return Verdict(REFUSED_UNCHANGED, str(result), named)
        self._restart_unedited()  # before another apply could repair the servers' files
        if not (again := self._change("apply")).ok:
            raise Fault("no-way-back", again)
        suspects = [edit.key for edit in edits if edit.is_named_in(str(result))]
        return Verdict(TAKEN_BACK, str(result), frozenset(suspects if len(suspects) == 1 else ()))

    def _restart_unedited(self, keeps_data: bool = True) -> None:
        with _step("restarting with the previous file"):
            if not (result := self._change("restart")).ok:
                raise Fault("no-restart", result)
            self._check(self._start, keeps_data)

    def _change(self, command: str) -> Result:
        began, faults = time.time(), []

        def watch(process: Process) -> None:
            all_up, stopwatch = began, Stopwatch(self._deployment.place.lab)
            while process.poll(0.5) is None:
                if self._base.edits_keys or all(run_id for run_id, _ in self._processes()):
                    all_up = time.time()  # the edit of a key can remove a server
                elif (down := time.time() - all_up) > 2 * _OUTAGE_FACTOR * self._pause_s:
                    raise Fault("unhealthy", f"a server does not answer for {down:.0f} s or more")
                if self._base.mode == "standalone":
                    self._workload.follow()
                if (pause := self._workload.longest_pause(began)) > _OUTAGE_FACTOR * self._pause_s:
                    raise Fault("writes-stop", f"for {pause:.0f} s or more: {self._workload.last_error}")
                if stopwatch.seconds() > _HANG_S:
                    raise Fault("bad-output", f"{command} did not end within {_HANG_S} s")

        def kill_at_fault(process: Process) -> None:
            """Keeps the fault for later, so that the log gets the command's output."""
            try:
                watch(process)
            except Fault as fault:
                faults.append(fault)
                process.send_signal(signal.SIGKILL)

        result = self._deployment.change(command, kill_at_fault)
        if faults:
            raise faults[0]
        return result

    def _picture_of_new(self, file: File) -> picture.Picture:
        with ExitStack() as stack:
            new = Deployment(self._base, self._commit, stack, lambda text: self._log(f"(new) {text}"))
            new.create(file)
            return picture.take(new)

    def _check(self, expected: picture.Picture, keeps_data: bool = True) -> None:
        self._workload.check_writes(self._pause_s)
        if keeps_data:
            self._workload.check_data()
        self._compare(expected)

    def _compare(self, expected: picture.Picture) -> None:
        """Tries for a while, because Sentinels and Cluster nodes learn of a change from each other."""
        deadline = time.monotonic() + 2 * self._pause_s
        while found := picture.differences(expected, picture.take(self._deployment)):
            if self._may_stay and all(re.match(self._may_stay, name) for name in found):
                self._stayed |= found.keys()
                return
            only_settings = all(name.startswith("settings.") for name in found)
            if only_settings or time.monotonic() > deadline:
                detail = "; ".join(f"{name}: {text}" for name, text in found.items())
                raise Fault("differs", detail, frozenset(found if only_settings else ()))
            time.sleep(1)

    def _processes(self) -> list[tuple[object, object]]:
        replies = [info(node.address, self._deployment.admin, 10) for node in self._deployment.nodes]
        return [(reply.get("run_id"), reply.get("role")) for reply in replies]

    def _log_servers(self) -> None:
        place = self._deployment.place
        with suppress(Violation):
            self._deployment.computer.run("plan")  # logs what Redkeep would still change
        for node in self._deployment.servers:
            text = place.shell(node.host, f"tail -n 25 {place.base}/{node.port}/data/*.log | cat -v").stdout
            self._log(f"{node.name}\n{text}".replace("\n", "\n      | "))


@contextmanager
def _step(name: str) -> Iterator[None]:
    """Adds the name of the step to its fault."""
    try:
        yield
    except Fault as fault:
        raise Fault(fault.rule, f"{name}: {fault}", fault.keys) from fault
    except Violation as violation:
        raise Fault(violation.rule, f"{name}: {violation}") from violation
    except (OSError, Refused, redis.RedisError) as error:
        raise Fault("unhealthy", f"{name}: {error!r}") from error
