"""python -m tests.histories: runs, replays and shrinks histories. See README.md."""

from __future__ import annotations

import argparse
import itertools
import json
import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path

from tests.lab import why_unavailable

from . import report
from .computer import ROOT
from .generator import generate, shrink
from .pairs import Schedule
from .runner import run
from .script import History


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.histories", description=__doc__)
    parser.add_argument("action", choices=["run", "pairs", "show", "replay", "shrink", "report"])
    parser.add_argument("history", nargs="?", help="a seed, or a file with a history")
    parser.add_argument("--commit", default="", help="the Redkeep to test; default: this working tree")
    parser.add_argument("--place", choices=["local", "lab"], default="local" if why_unavailable() else "")
    parser.add_argument("--poor", action="store_true", help="seeds give three small hosts with thin links")
    parser.add_argument(
        "--engine", choices=["redis", "valkey"], default="", help="seeds give only this engine"
    )
    parser.add_argument("--length", type=int, default=10, help="the number of operations in a history")
    parser.add_argument("--minutes", type=float, default=10, help="run, pairs: start histories for this time")
    parser.add_argument("--jobs", type=int, default=4, help="run, pairs: the number of histories at once")
    parser.add_argument(
        "--into", type=Path, default=ROOT / "build/histories", help="folder for logs and results"
    )
    parser.add_argument("--failed", action="store_true", help="pairs: also repeat those that failed")
    options = parser.parse_args()
    if options.poor and options.place == "local":
        parser.error(f"--poor needs the lab: {why_unavailable() or 'leave out --place local'}")
    if options.action == "pairs" and (options.poor or options.engine):
        parser.error("pairs chooses its own deployments")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that servers and labs are removed
    options.into.mkdir(parents=True, exist_ok=True)
    if options.action == "pairs":
        return _run_pairs(options)
    if options.action in ("run", "report"):
        first = len(_records(options)) if options.action == "run" else 0
        if options.action == "run":
            seeds = itertools.count(int(options.history or random.randrange(10**8)))
            _run_many(options, lambda: str(next(seeds)))
        records = _records(options)[first:]
        print(report.pairs(records), report.summary(records), sep="\n\n")
        return any(record["broken"] not in ("", "no-start") for record in records)
    if not options.history:
        parser.error(f"{options.action} needs a seed or a file")
    is_seed = options.history.isdigit()
    history = (
        generate(int(options.history), options.place, options.length, options.poor, options.engine)
        if is_seed
        else History.parse(Path(options.history).read_text())
    )
    if options.action == "show":
        print(history, end="")
        return 0
    return _replay(history, options) if options.action == "replay" else _shrink(history, options)


def _records(options: argparse.Namespace) -> list[dict]:
    file = options.into / "results.jsonl"
    records = map(json.loads, file.read_text().splitlines()) if file.exists() else []
    return [record for record in records if record["commit"] == options.commit]


def _run_pairs(options: argparse.Namespace) -> int:
    schedule = Schedule(options.place, (r for r in _records(options) if r["seed"].startswith("pairs-")))
    if options.failed:
        schedule.repeat_failed()

    def next_file() -> str:
        if not (history := schedule.next(random.Random())):
            return ""
        file = options.into / f"pairs-{random.randrange(10**8)}.planned"
        file.write_text(str(history))
        return str(file)

    def ended(file: str) -> None:
        for record in _records(options):
            if record["seed"] == Path(file).stem:
                schedule.add(record)

    _run_many(options, next_file, ended)
    print(schedule)
    return bool(schedule.counts()["failed"])


def _run_many(
    options: argparse.Namespace,
    next_history: Callable[[], str],
    ended: Callable[[str], None] = lambda history: None,
) -> None:
    """Each history has its own process. ``next_history`` returns a seed or a file, and nothing at the end."""
    deadline = time.monotonic() + 60 * options.minutes
    passed_on = [
        *("--commit", options.commit, "--length", str(options.length)),
        "--into",
        str(options.into),
        *["--place", options.place] * bool(options.place),
        *["--engine", options.engine] * bool(options.engine),
        *["--poor"] * options.poor,
    ]

    def work(job: int) -> None:
        time.sleep(job)
        while time.monotonic() < deadline and (history := next_history()):
            command = [sys.executable, "-m", "tests.histories", "replay", history, *passed_on]
            variables = {**os.environ, "PYTEST_XDIST_WORKER": f"gw{job}"}  # each job gets its own ports
            subprocess.run(command, cwd=ROOT, env=variables, check=False)
            ended(history)

    with ThreadPoolExecutor(options.jobs) as pool:
        list(pool.map(work, range(options.jobs)))


def _replay(history: History, options: argparse.Namespace) -> int:
    name = "-".join(filter(None, [Path(options.history).stem, options.commit]))
    with (options.into / f"{name}.log").open("w", buffering=1) as log:
        outcome = run(history, options.commit, lambda text: print(text, file=log))
    record = {
        "seed": Path(options.history).stem,
        "commit": options.commit,
        "ended": time.time(),
        **asdict(outcome),
    }
    with (options.into / "results.jsonl").open("a") as results:
        results.write(json.dumps(record) + "\n")
    print(
        f"{name}: {outcome.broken or 'passed'}, {outcome.operations} operations, {outcome.seconds} s",
        flush=True,
    )
    if outcome.detail:
        file = options.into / f"{name}.history"
        file.write_text(outcome.history)
        print(
            f"  {outcome.detail}\n  log: {log.name}\n  to shorten it: python -m tests.histories shrink {file}",
            flush=True,
        )
    return bool(outcome.detail)


def _shrink(history: History, options: argparse.Namespace) -> int:
    first = run(history, options.commit, lambda text: None)
    if not first.detail:
        print("The history passes. Faults that depend on timing may need several tries.")
        return 1
    file = options.into / f"{Path(options.history).stem}.short.history"
    history = History.parse(first.history)
    candidates = shrink(
        history, lambda shorter: run(shorter, options.commit, lambda text: None).broken == first.broken
    )
    for history in itertools.chain([History.parse(first.history)], candidates):
        file.write_text(f"# {first.detail.splitlines()[0]}\n{history}")
        print(f"{len(history.steps)} steps", flush=True)
    print(f"{file.read_text()}\nTo keep it as a test, move {file} to tests/histories/kept/.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
