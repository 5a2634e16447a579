"""``redkeep check``"""

from __future__ import annotations

import gc
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import typer

from redkeep.cli.inputs import default_file, load_spec, with_adopted_password
from redkeep.cli.options import (
    FROM_OPTIONS,
    SOCKET_HELP,
    JsonOption,
    OptionalFileOption,
    YesOption,
    with_login_options,
)
from redkeep.cli.output import err, out, show, show_error
from redkeep.cli.running import ERRORS_FOUND, run
from redkeep.errors import RedkeepError, UsageError
from redkeep.messages import tr

if TYPE_CHECKING:
    from redkeep.doctor.check import CheckSource
    from redkeep.doctor.rules import CheckResult
    from redkeep.model.events import Approve
    from redkeep.model.typed.targets import Access

#: A function that connects to the deployment to check.
OpenSource = Callable[["Approve"], AbstractAsyncContextManager["CheckSource"]]


@with_login_options()
def check(
    targets: list[str] | None = typer.Argument(
        None,
        metavar="[TARGET]...",
        help=f"{SOCKET_HELP} Default: the servers of the deployment file.",
    ),
    file: OptionalFileOption = None,
    access: Access = FROM_OPTIONS,
    from_: list[str] | None = typer.Option(
        None,
        "--from",
        metavar="HOST",
        help="Test whether the servers are reachable from this host. Give user@host, an SSH alias, "
        "a host name from the deployment file, or 'here' for this computer. Repeatable.",
    ),
    ssh: list[str] | None = typer.Option(
        None,
        "--ssh",
        metavar="USER@HOST",
        help="Log in to this host over SSH, find where its servers listen, and also check the host itself. Repeatable.",
    ),
    fix: bool = typer.Option(
        False, "--fix", help="Show the safe repairs, run them after confirmation, and check again."
    ),
    all_: bool = typer.Option(False, "--all", help="Show every finding in full, as in a pipe."),
    yes: YesOption = False,
    watch: float = typer.Option(
        0,
        "--watch",
        metavar="SECONDS",
        help="Repeat the check at this interval, until you press Ctrl-C. Default: check once.",
        min=0,
    ),
    json: JsonOption = False,
) -> int:
    """Find what is wrong with a Redis or Valkey deployment.

    Example: redkeep check redis://10.0.0.5:6379

    This works with any deployment, even one that Redkeep did not create. Nothing is changed without --fix.

    The exit status is 3 if at least one finding is an error.
    """
    conflict = ""
    if targets and file is not None:
        conflict = tr("a target and a deployment file cannot be combined")
    elif watch and fix:
        conflict = tr("--fix and --watch cannot be combined")
    elif watch and json:
        conflict = tr("--json and --watch cannot be combined")
    if conflict:
        raise UsageError(conflict, where="redkeep check", next=tr("remove one of them"))
    if not (targets or (ssh and file is None and not default_file().exists())):
        file = file or default_file()
    access = replace(access, vantages=tuple(from_ or ()), machines=tuple(ssh or ()))
    if file:
        access = with_adopted_password(access, load_spec(file), file)
    source = partial(_open_source, targets or [], file, access)
    brief = sys.stdout.isatty() and not all_
    if fix:
        return _fix(source, brief=brief, yes=yes, json=json)
    if watch:
        return _watch(source, watch, brief=brief)
    gc.disable()  # the process exits after one check, so garbage collection would only cost time
    checked = _check_once(source)
    from redkeep.cli.checkreport import CHECK_COLOURS, checked_text

    show(checked, json, partial(checked_text, brief=brief), CHECK_COLOURS)
    return _finish(checked, json=json)


def _open_source(
    targets: Sequence[str], file: Path | None, access: Access, approve: Approve
) -> AbstractAsyncContextManager[CheckSource]:
    """Connects to the servers of the deployment file, or else to the targets, or else to all servers of the hosts."""
    from redkeep.doctor.check import parse_targets, source_of_file, source_of_targets

    if file is None:
        return source_of_targets(parse_targets(targets), access, approve)
    return source_of_file(load_spec(file), file, access, approve)


def _check_once(source: OpenSource) -> CheckResult:
    from redkeep.doctor.check import check

    return run(lambda approve, emit: check(source(approve)))


def _watch(source: OpenSource, seconds: float, *, brief: bool) -> int:
    """Shows all findings once, then only changes, until Ctrl-C. Continues if a later check fails."""
    from redkeep.cli.checkreport import changes_text, checked_text, with_time

    before: CheckResult | None = None
    try:
        while True:
            try:
                checked = _check_once(source)
            except RedkeepError as error:
                if before is None:
                    raise
                out(with_time(f"{error.what} ({error.where})"))
            else:
                out(checked_text(checked, brief=brief) if before is None else changes_text(before, checked))
                before = checked
            time.sleep(seconds)
    except KeyboardInterrupt:
        if before is None:
            raise
        return _finish(before, json=False)


def _fix(source: OpenSource, *, brief: bool, yes: bool, json: bool) -> int:
    from redkeep.cli.checkreport import CHECK_COLOURS, fixed_text, proposed_text
    from redkeep.doctor.runrepairs import fix

    result = run(
        lambda approve, emit: fix(
            source(approve), approve, emit, lambda repairs: err(proposed_text(repairs))
        ),
        yes=yes,
    )
    show(result, json, partial(fixed_text, brief=brief), CHECK_COLOURS)
    return _finish(result.checked, json=json)


def _finish(checked: CheckResult, *, json: bool) -> int:
    """Prints an error for each host that the check could not use, and returns the exit status."""
    for error in checked.failed:
        if not json:
            show_error(error, as_json=False)
    if checked.report.verdict == "error":
        return ERRORS_FOUND
    return checked.failed[0].exit_status if checked.failed else 0
