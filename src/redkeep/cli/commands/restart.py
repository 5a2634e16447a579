"""``redkeep restart``"""

from __future__ import annotations

import typer

from redkeep.cli.commands.plan import plan_text
from redkeep.cli.inputs import load_spec
from redkeep.cli.options import DEFAULT_FILE, ApplicationsReadyOption, FileOption, JsonOption, YesOption
from redkeep.cli.output import bullets, err, show
from redkeep.cli.running import run
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run


def restart(
    nodes: list[str] | None = typer.Argument(
        None,
        metavar="[NODE|HOST]...",
        help="Nodes (HOST:PORT) to restart. A host name selects all its nodes. Default: all servers and Sentinels.",
    ),
    reboot: bool = typer.Option(
        False, "--reboot", help="Reboot the hosts one by one, for example after a kernel update."
    ),
    yes: YesOption = False,
    applications_ready: ApplicationsReadyOption = False,
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> int:
    """Restart servers one by one, without losing a write.

    Example: redkeep restart sz-1

    In the example, sz-1 is the name of a host in the deployment file. Before a primary restarts, one of its replicas
    becomes the primary.

    A node that hangs is restarted only if you name it. It loses the writes that only its memory has.
    """
    spec = load_spec(file)
    from redkeep.usecases.restart import restart as use_case

    result = run(
        lambda approve, emit: use_case(
            spec,
            file,
            nodes or [],
            approve=approve,
            emit=emit,
            reboot=reboot,
            show=lambda planned: err(plan_text(planned)),
        ),
        yes=yes,
        applications_ready=applications_ready,
    )
    failed = [c.failure for c in result.checks if not c.ok]
    text = tr(
        "restarted in {seconds:.1f} s: {nodes}",
        seconds=result.seconds,
        nodes=listed(sorted(result.nodes), 12),
    )
    if failed:
        text = tr(
            "These nodes have problems after the restart:\n{problems}\nFor details: {status}",
            problems=bullets(failed),
            status=Run("status"),
        )
    show(result, json, lambda _: text)
    return 0 if result.ok else 1
