"""python -m tests.sweep: edits the deployment file, interrupts commands, breaks machines, and tries ports. See README.md."""

from __future__ import annotations

import argparse
import os
import re
import signal
import sys
import time
from functools import partial
from pathlib import Path

from tests import kernel
from tests.histories.computer import ROOT, download_programs
from tests.lab import why_unavailable

from . import judge, poor, processes
from .access import runner as access
from .bases import BASES, Base
from .interruptions import trial
from .interruptions.runner import Interruptions
from .interruptions.scenarios import SCENARIOS
from .machines import cases
from .machines import runner as machines
from .results import Results, name_of
from .runner import Runner
from .selection import Selection

_FILTERS = ("part", "mode", "engine")
ALLOWED = (*judge.ALLOWED, *trial.ALLOWED, *machines.ALLOWED)
_MACHINES = [
    Base("machines", mode, engine, 1, "rdb+aof", needs_systemd=True)
    for mode in reversed(cases.MODES)
    for engine in cases.ENGINES
]
_ACCESS = {
    case: Base("access", case.mode, case.engine, 1, "rdb", needs_systemd=True) for case in access.CASES
}


def main() -> int:
    kernel.restore_at_exit()  # before a worker enters a network namespace, which has its own settings
    parser = argparse.ArgumentParser(prog="python -m tests.sweep", description=__doc__)
    parser.add_argument("action", choices=["run", "list", "report"])
    parser.add_argument("--commit", default="", help="the Redkeep to test; default: this working tree")
    bases = [*BASES, *_MACHINES, *_ACCESS.values(), *(scenario.base for scenario in SCENARIOS)]
    for name in _FILTERS:
        parser.add_argument(f"--{name}", nargs="+", choices=sorted({getattr(base, name) for base in bases}))
    parser.add_argument(
        "--scenario", help="only interruptions, of the scenarios that match this regular expression"
    )
    parser.add_argument(
        "--begun-by", default="", metavar="COMMIT", help="the Redkeep whose commands are interrupted"
    )
    parser.add_argument("--case", default="", help="only cases that match this regular expression")
    parser.add_argument(
        "--failed",
        nargs="?",
        const="",
        metavar="NAME",
        help="only the cases that failed; with NAME, in those results",
    )
    parser.add_argument(
        "--every", action="store_true", help="of the machines: all cases, not only the real set"
    )
    parser.add_argument(
        "--poor", action="store_true", help="only the cases in the lab, on thin links and slow disks"
    )
    parser.add_argument("--again", action="store_true", help="also run cases that have a result")
    parser.add_argument("--jobs", type=int, default=6, help="the number of deployments at once")
    parser.add_argument(
        "--pause", type=float, default=5, help="seconds for which a wrong edit may stop writes"
    )
    parser.add_argument("--into", type=Path, default=ROOT / "build/sweep", help="folder for logs and results")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that servers and labs are removed
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # else each job compiles the product
    if options.begun_by and options.scenario is None:
        parser.error("--begun-by needs --scenario")
    if not (scenarios := [s for s in SCENARIOS if re.search(options.scenario or "", s.name)]):
        parser.error(f"the scenarios are: {' '.join(s.name for s in SCENARIOS)}")
    name = name_of(options.commit)
    commit, begun_by = options.commit and name, options.begun_by and name_of(options.begun_by)
    poor.choose(options.poor)
    folder = (f"{name}-after-{begun_by}" if begun_by else name) + "-poor" * options.poor
    results = Results(options.into / folder)
    if options.action == "report":
        print(results.report(ALLOWED))
        return any(record["outcome"] not in ALLOWED for record in results.latest().values())
    if options.failed and not (options.into / options.failed).is_dir():
        parser.error(f"{options.into} has no results named {options.failed}")

    for each in filter(None, (commit, begun_by)):
        download_programs(each)
    began, runner = time.time(), Runner(commit, results, options.pause)
    earlier = (Results(options.into / options.failed) if options.failed else results).latest()
    failed = {case for case, record in earlier.items() if record["outcome"] not in ALLOWED}
    repeat = options.again or options.failed is not None
    selection = Selection(
        options.case, None if options.failed is None else failed, () if repeat else set(earlier)
    )
    selected, work = [], []
    for base in BASES if options.scenario is None else ():
        if _is_wanted(str(base), base, options):
            edits = {str(edit): edit for edit in runner.edits_of(base)}
            selected += [(str(base), case) for case in selection.among(str(base), edits)]
            work.append((base, [edits[case] for case in selection.to_run(str(base), edits)]))
    nights = []
    for base in _MACHINES if options.scenario is None else ():
        if _is_wanted(str(base), base, options):
            chosen = cases.all_cases(base.mode) if options.every else cases.real_set(base.mode, base.engine)
            by_name = {str(case): case for case in chosen}
            selected += [(str(base), case) for case in selection.among(str(base), by_name)]
            nights += [
                partial(machines.record, by_name[case], base.engine, commit, results)
                for case in selection.to_run(str(base), by_name)
            ]
    trials = []
    for case, base in _ACCESS.items() if options.scenario is None else ():
        if _is_wanted(str(base), base, options):
            selected += [(str(base), name) for name in selection.among(str(base), [str(case)])]
            if selection.to_run(str(base), [str(case)]):
                trials.append(partial(access.record, case, commit, results))
    scenarios = [s for s in scenarios if _is_wanted(s.name, s.base, options)]
    interruptions = Interruptions(commit, begun_by, results, selection)
    if options.action == "list":
        processes.run(interruptions.recordings(scenarios), options.jobs)
        print("\n".join(map(" ".join, selected + interruptions.selected(scenarios))))
        return 0

    shares = interruptions.shares(scenarios)
    count = sum(len(edits) for _, edits in work)
    print(
        f"{count} edits, {len(shares)} scenarios, {len(nights)} cases of machines and {len(trials)} of access to run",
        flush=True,
    )
    try:
        processes.run(runner.shares(work) + shares + nights + trials, options.jobs)
    except KeyboardInterrupt:
        print("Interrupted. The same command continues.")
    results.add(seconds=time.time() - began)
    print(results.report(ALLOWED))
    latest = results.latest()
    selected += interruptions.selected(scenarios)
    if missing := [case for case in selected if case not in latest]:
        print(f"{len(missing)} cases have no result")
    return bool(missing) or any(latest[case]["outcome"] not in ALLOWED for case in selected)


def _is_wanted(name: str, base: Base, options: argparse.Namespace) -> bool:
    if any(getattr(options, key) and getattr(base, key) not in getattr(options, key) for key in _FILTERS):
        return False
    if options.poor and not base.in_lab:
        return False
    if base.in_lab and (reason := why_unavailable()):
        print(f"{name} is left out: {reason}")
        return False
    return True


if __name__ == "__main__":
    sys.exit(main())
