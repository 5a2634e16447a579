"""The operator who does what Redkeep prints, in its order, and nothing else."""

from __future__ import annotations

import re
import shlex
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from tests.lab.workloads.stopwatch import Stopwatch

from . import judges
from .catalogue import KINDS, in_lab, is_poor, pause
from .computer import REFUSED, Result
from .verdicts import NotNow, Violation
from .world import World

#: The number of commands, and the time, in which the advice must end in ok.
_MAX_COMMANDS, _MAX_S = 8, 150
_SELF_HEALING_S = 8
#: A command in a sentence ends before the first plain word that is no subcommand, and no value of an option.
_SUBCOMMANDS = (
    "now|list|verify|claim|key|show|restore|dismiss|app|admin|replication|sentinel|watch|gate|ca|all"
)
_COMMAND = re.compile(
    rf"\bredkeep (cli [^;\n]*|[a-z]+(?: (?:(?:{_SUBCOMMANDS}|local)\b|-[\w-]+|[^\s,;()`]*[\dA-Z][^\s,;()`]*))*)"
)
_LOOKING = ("status", "check", "log", "explain", "plan", "url", "history", "client", "top", "keys", "watch")
_LOOKING_TOO = (("kept", "show"), ("kept", "list"), ("backup", "list"))
#: Findings about things that no step does.
_NEVER_TRUE = ("signs-of-intrusion",)
_ONLY_WITH_TROUBLE = ("host-down", "address-changed", "announce-differs")


@pause(weight=3)
def settle(world: World) -> None:
    """Ends all faults. The deployment becomes ok by itself, or through the advice."""
    for trouble in world.lasting:
        world.mend(trouble)
    typed: list[str] = []
    stopwatch, typing_s, asked = Stopwatch(world.place.lab), 0.0, 0
    while not judges.ok_is_true(world) or (world.unfinished and not typed):
        judges.alert_says_down(world)
        waited = stopwatch.seconds() - typing_s
        if world.unfinished and not typed:  # "After an interruption, run the same command again."
            words, world.unfinished = world.unfinished, ()
            typed.append(shlex.join(words))
            _type(world, words, typed)
        elif waited > _MAX_S or len(typed) >= _MAX_COMMANDS + 2:
            status = world.status()
            if status["state"] != "ok":
                problems = status.get("error") or status["problems"]
                raise Violation("dead-end", f"{status['state']} after typing {typed}: {problems}")
        elif waited > _SELF_HEALING_S * (asked + 1):
            asked += 1
            started = stopwatch.seconds()
            follow_once(world, typed)
            typing_s += min(stopwatch.seconds() - started, 60)
        else:
            time.sleep(2)
    for trouble in world.open_troubles:
        trouble.settled = time.time()
    judges.alert_says_up(world)


@pause(weight=1.5)
def follow_advice(world: World) -> None:
    """The operator acts while the faults last."""
    follow_once(world, [])


@pause(weight=1.5, which="first last")
def mend(world: World, which: str) -> None:
    for trouble in world.lasting[:1] if which == "first" else world.lasting[-1:]:
        world.mend(trouble)


@pause(weight=2, seconds="1 3 6 12 12 45")
def wait(world: World, seconds: str) -> None:
    time.sleep(0 if world.calm else int(seconds))


@pause(weight=2, fits=is_poor, seconds="1 1 20 70")
def repeat_status(world: World, seconds: str) -> None:
    """The hosts' timers run meanwhile, and ages.py judges each output."""
    judges.within(int(seconds), lambda: not world.status(), pause=min(int(seconds), 8))


def follow_once(world: World, typed: list[str]) -> None:
    """Types the first advice that changes something, and that has not been tried twice."""
    status = world.status()
    if status["state"] == "ok":
        return
    texts = [*status["problems"], *status["suggestions"], status.get("error", {}).get("next", "")]
    needs_cron = any("use cron" in text or "the last backup failed" in text for text in texts)
    if needs_cron and not in_lab(world.setup):
        KINDS["timers"].function(world)
    advised = dict(_advised_in(world, status))
    lines = [*(line for text in texts for line in commands_in(text)), *advised]
    fixes = [[line] for line in lines if _applies(world, line)]
    if not (fresh := [fix for fix in fixes if typed.count(fix[0]) < 2]):
        findings = check(world)
        advised |= _advised_in(world, findings)
        fixes = [
            _fix_of(f)
            for f in sorted(findings, key=lambda f: f["severity"] != "error")
            if f["severity"] != "info"
        ]
        fresh = [fix for fix in fixes if fix and typed.count(fix[0]) < 2]
    was_writable = not world.lasting and world.probes.outage_seconds() < 1
    for line in fresh[0] if fresh else []:
        typed.append(line)
        if line.startswith("redkeep ") and not set(line) & set("|$;&<>"):
            _type(world, tuple(shlex.split(line)[1:]), typed, advised.get(line))
        else:
            world.computer.paste(line)
    if (
        fresh
        and was_writable
        and not judges.within(60, lambda: world.probes.outage_seconds() < 1, lab=world.place.lab)
    ):
        raise Violation("dead-end", f"writes worked before the operator typed {fresh[0]}")


def check(world: World) -> list[dict[str, Any]]:
    findings = world.computer.run("check", "--json").json.get("findings", [])
    for finding in findings:
        if finding["rule"] in _NEVER_TRUE or (world.calm and finding["rule"] in _ONLY_WITH_TROUBLE):
            raise Violation("false-alarm", f"{finding['rule']}: {finding['evidence']}")
    return findings


def _advised_in(world: World, document: Any) -> Iterator[tuple[str, list[str]]]:
    """Yields each ``next_argv`` that changes something, after its line without the file. Releases have none."""
    if isinstance(document, dict):
        if (argv := document.get("next_argv")) and changes_something(shlex.join(argv)):
            yield _without_file(world, shlex.join(argv)), argv
        document = list(document.values())
    for part in document if isinstance(document, list) else ():
        yield from _advised_in(world, part)


def _without_file(world: World, text: str) -> str:
    return re.sub(rf" (-f|--into) {re.escape(shlex.quote(str(world.computer.file)))}", "", text)


def _type(world: World, words: tuple[str, ...], typed: list[str], argv: list[str] | None = None) -> None:
    """Types a command, and then the one that its error names. Follows refusals to their end."""
    refused: list[str] = []
    for number in range(_MAX_COMMANDS):
        world.computer.advised = {words: argv} if argv else {}
        try:
            result = _type_one(world, words)
        finally:
            world.computer.advised = {}
        if result is None or not isinstance(result.json, dict):
            return
        line, error = f"redkeep {shlex.join(words)}", result.json.get("error", {})
        advised, is_refused = dict(_advised_in(world, error)), result.status in REFUSED
        if is_refused and advised.keys() & set(refused):
            raise Violation("dead-end", f"the refusals of {[*refused, line]} lead in a circle: {result}")
        refused = [*refused, line] if is_refused else []
        named = [*advised, *commands_in(_without_file(world, error.get("next", "")))]
        following = [other for other in named if other != line and _applies(world, other)]
        if not following or (number and not (is_refused and advised)):
            return
        typed.append(line := min(following, key=typed.count))
        words, argv = tuple(shlex.split(line)[1:]), advised.get(line)


def _applies(world: World, line: str) -> bool:
    """Some advice has a condition, such as "if the old server is gone"."""
    return not (line.startswith("redkeep migrate --finish") and world.on_old_server)


def _type_one(world: World, words: tuple[str, ...]) -> Result | None:
    with suppress(NotNow):
        if words[0] == "cli":
            return world.computer.run(*words)
        if words[0] == "restore" and not world.on_old_server and "--keys" not in words:
            with world.app.stopped():
                world.ledger.arriving = world.ledger.arriving or set()
                return world.type(*words, may_fail=True)
        return world.type(*words, may_fail=True)
    return None


def commands_in(text: str) -> list[str]:
    lines = [f"redkeep {match[1].rstrip('.:')}" for match in _COMMAND.finditer(text)]
    return [line for line in lines if changes_something(line)]


def _fix_of(finding: dict[str, Any]) -> list[str]:
    lines = [line.strip() for line in finding["fix"].splitlines() if line.startswith("  ")]
    return [line for line in lines if changes_something(line)] or commands_in(finding["fix"])[:1]


def changes_something(line: str) -> bool:
    """Also false for a line with a placeholder, and for what gives a host up: the operator knows that it returns."""
    words = line.split()
    if {"HOST", "NODE", "ID", "SOURCE", "--lost", "--accept-loss", "destroy"} & set(words) or line.count(
        "'"
    ) % 2:
        return False
    if "://HOST" in line:
        return False
    if words[0] != "redkeep":
        return not re.search(r"\b(journalctl|df|du|tail|status|ping)\b", line)
    return (words[1] not in _LOOKING or "--fix" in words) and tuple(words[1:3]) not in _LOOKING_TOO
