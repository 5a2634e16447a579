"""Prints how long each client library pauses in a failover.

    python -m tests.clients.table [--runs 3] [--only lettuce,jedis]
    python -m tests.clients.table --defaults [--json FILE]

The first has the longest pause of each library's writer, blocking reader and subscriber. The second compares writers
with Redkeep's settings and with the library's defaults.

All programs run at the same time against one deployment, so they see the same fault.
With --defaults, values are medians over the runs: for a switchover the time without writes, for a fault the time until
writes resume. "never back" means that writes did not resume during the measurement.
"""

from __future__ import annotations

import argparse
import json
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal, get_args

from redkeep.drill.clientprograms import PROGRAMS, BuiltProgram, ClientProgram
from redkeep.drill.clientwatch import ClientOutage, RunningClient, now, run_client
from tests.clients.roletable import role_rows
from tests.clients.stage import Fault, Mode, Stage, staged, until

Kind = Literal["settings", "naive"]  # Redkeep's settings, or the library's defaults

#: Seconds that programs are watched after a fault.
WATCH_SECONDS = 30.0
#: Seconds to wait for the programs to start on a busy machine, and extra seconds for those with default settings.
START_SECONDS, EXTRA_WAIT_SECONDS = 300.0, 20.0
#: Shown for a library that cannot start with its default settings.
_NO_START = "cannot log in"

_TITLES: dict[Fault, str] = {
    "kill": "primary killed",
    "freeze": "primary hangs",
    "switchover": "planned switchover",
}


def _outage_ms(run: ClientOutage | None, fault: Fault) -> float:
    """A switchover starts some time after the request, so only the gap in writes counts."""
    if run is None or run.resumed_ms is None:
        return float("inf")
    return run.longest_gap_ms if fault == "switchover" else run.resumed_ms


@dataclass(frozen=True)
class Row:
    library: str
    mode: Mode
    fault: Fault
    kind: Kind
    runs: tuple[ClientOutage | None, ...]

    @property
    def outage_ms(self) -> float | None:
        """The median outage in milliseconds, or ``None`` if writes never resumed in most runs."""
        outages = [_outage_ms(r, self.fault) for r in self.runs]
        median = statistics.median(outages)
        return None if median == float("inf") else median

    @property
    def cell(self) -> str:
        if all(r is None for r in self.runs):
            return _NO_START
        if self.outage_ms is None:
            return "**never back**"
        failed = statistics.median(r.failed for r in self.runs if r is not None)
        duration = f"{self.outage_ms / 1000:.{2 if self.fault == 'switchover' else 1}f} s"
        return f"{duration}, {failed:,.0f} failed" if failed else duration

    def as_json(self) -> dict[str, Any]:
        runs = [
            None
            if r is None
            else {
                "back_ms": r.resumed_ms,
                "pause_ms": r.longest_gap_ms,
                "failed": r.failed,
                "errors": r.errors,
            }
            for r in self.runs
        ]
        return {
            "library": self.library,
            "mode": self.mode,
            "fault": self.fault,
            "kind": self.kind,
            "runs": runs,
        }


def measure(
    programs: Sequence[ClientProgram],
    modes: Sequence[Mode],
    faults: Sequence[Fault],
    runs: int,
    watch: float,
    folder: Path,
) -> list[Row]:
    rows: list[Row] = []
    for mode in modes:
        (folder / mode).mkdir()
        with staged(mode, folder / mode) as stage:
            commands = {p.name: p.build(stage.printed(p.name), folder / f"{mode}-{p.name}") for p in programs}
            for fault in faults:
                outages_by_program: dict[tuple[str, Kind], list[ClientOutage | None]] = {}
                for run in range(runs):
                    print(f"{mode}, {fault}, run {run + 1} of {runs}", file=sys.stderr)
                    try:
                        outages = measure_fault(stage, fault, commands, watch)
                    except AssertionError as error:  # keep earlier results if a program does not start
                        print(f"left out: {error}", file=sys.stderr)
                        continue
                    for key, outage in outages.items():
                        outages_by_program.setdefault(key, []).append(outage)
                fault_rows = [
                    Row(name, mode, fault, kind, tuple(program_outages))
                    for (name, kind), program_outages in outages_by_program.items()
                ]
                for row in fault_rows:
                    print(f"{row.library}, {mode}, {fault}, {row.kind}: {row.cell}", file=sys.stderr)
                rows += fault_rows
    return rows


def measure_fault(
    stage: Stage, fault: Fault, commands: dict[str, BuiltProgram], watch: float
) -> dict[tuple[str, Kind], ClientOutage | None]:
    """Returns the outage of each program, or ``None`` for a program that never wrote."""
    with ExitStack() as stack:
        programs: dict[tuple[str, Kind], RunningClient] = {
            (name, kind): stack.enter_context(
                run_client(f"{name} {kind}", command, kind, stage.environment())
            )
            for name, command in commands.items()
            for kind in get_args(Kind)
        }
        begun = now()

        def wrote(program: RunningClient) -> bool:
            return all(program.writes_since(tag, begun) for tag in stage.tags)

        with_settings = [p for (_, kind), p in programs.items() if kind == "settings"]

        def started() -> bool:
            ended = [p.name for p in with_settings if p.process.poll() is not None]
            assert not ended, f"{', '.join(ended)} ended before writing"
            return all(map(wrote, with_settings))

        until(
            started,
            lambda: f"writes by {', '.join(p.name for p in with_settings if not wrote(p))}",
            START_SECONDS,
        )
        # With default settings, a library may fail to authenticate and retry forever.
        deadline = time.monotonic() + EXTRA_WAIT_SECONDS
        while time.monotonic() < deadline and not all(map(wrote, programs.values())):
            time.sleep(0.1)
        time.sleep(3)
        faulted_tag = stage.tags[0]
        fault_at = now()
        with stage.fault(fault, faulted_tag):
            time.sleep(watch)
            return {
                key: p.outage((faulted_tag,), fault_at) if wrote(p) else None for key, p in programs.items()
            }


def table(rows: Sequence[Row]) -> str:
    """Returns Markdown: a row for each library and mode, and two columns for each fault (our settings, defaults)."""
    faults = list(dict.fromkeys(r.fault for r in rows))
    cells = {(r.library, r.mode, r.fault, r.kind): r.cell for r in rows}
    titles = [title for fault in faults for title in (_TITLES[fault], "its own")]
    lines = [f"| library | mode | {' | '.join(titles)} |", "|---" * (2 + len(titles)) + "|"]
    for library, mode in dict.fromkeys((r.library, r.mode) for r in rows):
        row_cells = [
            cells.get((library, mode, fault, kind), "") for fault in faults for kind in get_args(Kind)
        ]
        lines.append(f"| {library} | {mode} | {' | '.join(row_cells)} |")
    return "\n".join(lines)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--watch", type=float, default=WATCH_SECONDS, help="seconds after each fault")
    parser.add_argument("--only", default="", help="comma-separated libraries")
    parser.add_argument("--mode", choices=get_args(Mode), action="append")
    parser.add_argument("--fault", choices=get_args(Fault), action="append")
    parser.add_argument("--json", type=Path, help="with --defaults: also write every run to this file")
    parser.add_argument("--defaults", action="store_true", help="compare with the libraries' defaults")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # clean up child processes
    selected = [p for p in PROGRAMS if not options.only or p.name in options.only.split(",")]
    for program in selected:
        if reason := program.missing():
            print(f"{program.name} is left out: {reason}", file=sys.stderr)
    with tempfile.TemporaryDirectory(prefix="redkeep-clients-") as folder:
        installed = [p for p in selected if not p.missing()]
        modes, faults = options.mode or ("sentinel", "cluster"), options.fault or get_args(Fault)
        if not options.defaults:
            print(f"| library | mode | idle errors | {' | '.join(_TITLES[fault] for fault in faults)} |")
            print("|---" * (3 + len(faults)) + "|")
            only = options.only.split(",") if options.only else ()
            for mode in modes:
                print(
                    *role_rows(mode, faults, only, options.runs, options.watch, Path(folder, mode)), sep="\n"
                )
            return
        rows = measure(installed, modes, faults, options.runs, options.watch, Path(folder))
    if options.json:
        options.json.write_text(json.dumps([r.as_json() for r in rows], indent=1))
    print(table(rows))


if __name__ == "__main__":
    main()
