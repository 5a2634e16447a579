"""``redkeep top``"""

from __future__ import annotations

import sys
from dataclasses import replace
from typing import TYPE_CHECKING

import typer

from redkeep.cli.inputs import default_file, load_spec, with_adopted_password
from redkeep.cli.options import (
    FROM_OPTIONS,
    SOCKET_HELP,
    JsonOption,
    OptionalFileOption,
    SshOption,
    with_login_options,
)
from redkeep.cli.output import out_json, out_verbatim
from redkeep.cli.running import run
from redkeep.errors import UsageError
from redkeep.messages import tr

if TYPE_CHECKING:
    from redkeep.model.events import Approve, Emit
    from redkeep.model.typed.targets import Access


@with_login_options()
def top(
    target: str = typer.Argument(
        "", metavar="[TARGET]", help=f"{SOCKET_HELP} Default: the servers of the deployment file."
    ),
    file: OptionalFileOption = None,
    ssh: SshOption = None,
    access: Access = FROM_OPTIONS,
    once: bool = typer.Option(False, "--once", help="Print one measurement and exit, also in a terminal."),
    sample: int = typer.Option(
        0,
        "--sample",
        metavar="SECONDS",
        min=0,
        max=60,
        help="Count every access to keys for this time, with HOTKEYS or else MONITOR. MONITOR slows a busy server "
        "down. Default: estimate the hot keys from their idle times.",
    ),
    json: JsonOption = False,
) -> None:
    """Show what the servers are busy with: commands, keys, clients.

    Example: redkeep top redis://10.0.0.5:6379

    This works with any deployment, and changes nothing. In a terminal, the screen is refreshed until you press q.
    """
    if (target or ssh) and file is not None:
        what = tr("a target and a deployment file cannot be combined")
        raise UsageError(what, where="redkeep top", next=tr("remove one of them"))
    from redkeep.cli.topscreen import show_live, top_text
    from redkeep.doctor import top as measuring
    from redkeep.model.typed.targets import parse_target

    path = file or default_file()
    spec = None if target or ssh else load_spec(path)
    login = with_adopted_password(access, spec, path) if spec else replace(access, machines=tuple(ssh or ()))

    async def measure(approve: Approve, emit: Emit) -> None:
        if spec:
            source = measuring.servers_of_file(spec, path, login, approve)
        else:
            source = measuring.servers_at(
                [parse_target(target, sockets=True)] if target else [], login, approve
            )
        async with source as discover:
            if once or json or not sys.stdout.isatty():
                report = await measuring.once(discover, sample)
                if json:
                    out_json(report.as_json())
                else:
                    out_verbatim(top_text(report))
            elif last := await show_live(measuring.continuously(discover, sample)):
                out_verbatim(last)

    run(measure)
