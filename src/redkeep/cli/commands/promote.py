"""``redkeep promote``"""

from __future__ import annotations

from typing import TYPE_CHECKING

import typer

from redkeep.cli.inputs import load_spec
from redkeep.cli.options import DEFAULT_FILE, FileOption, JsonOption, YesOption
from redkeep.cli.output import show, wrapped
from redkeep.cli.running import run
from redkeep.messages import joined, tr
from redkeep.model.advice import Run

if TYPE_CHECKING:
    from redkeep.usecases.promote import PromoteResult


def promote(
    node: str = typer.Argument(..., metavar="NODE|HOST", help="Server that becomes the primary."),
    yes: YesOption = False,
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> int:
    """Replace a primary that is down by its replica.

    Example: redkeep promote sz-2:6379

    Use it when 'redkeep status' advises it: in standalone mode, if the replica may lack too many writes for an
    election, while a former primary waits for a server that might have replaced it, or if so many hosts are off that
    no majority can vote. The replica first gets the newer writes that the backup store has. Writes that only the old
    primary has are missing afterwards.
    The old primary comes back as a replica. If it still runs, use 'redkeep switchover'.
    --yes also accepts that applications need the new address.
    """
    spec = load_spec(file)
    from redkeep.backup.refill import fetch, look, stage
    from redkeep.usecases.apply.survivingdata import Store
    from redkeep.usecases.promote import promote as use_case

    # The old address is dead already, so applications lose nothing by the new one.
    result = run(
        lambda approve, emit: use_case(
            spec, file, node, store=Store(look, fetch, stage), approve=approve, emit=emit
        ),
        yes=yes,
        applications_ready=True,
    )
    show(
        result,
        json,
        lambda result: joined("\n", [_text(result), *result.unchecked, *map(wrapped, result.costs)]),
    )
    return 0


def _text(result: PromoteResult) -> str:
    if result.confirmed:
        return tr(
            "{primary} stays the primary, and confirms writes without a majority",
            primary=result.primary,
        )
    if result.replaced is None:
        return tr("nothing to do: {primary} is the primary already", primary=result.primary) + tr(
            ".\nTo make a replica the primary: {switchover}",
            switchover=Run("switchover", "--to", "HOST").conditional,
        )
    if result.replaced == result.primary:
        return tr("{primary} is the primary again", primary=result.primary)
    lines = [
        tr(
            "{primary} is the primary now (before: {replaced})",
            primary=result.primary,
            replaced=result.replaced,
        ),
        *(tr("{primary} is the primary of its shard too", primary=name) for name in result.others),
        *result.applications,
    ]
    return "\n".join([*lines, tr("{replaced} becomes its replica when it is back", replaced=result.replaced)])
