"""``redkeep rotate``"""

from __future__ import annotations

from typing import TYPE_CHECKING

import typer

from redkeep.cli.inputs import load_spec
from redkeep.cli.options import DEFAULT_FILE, ApplicationsReadyOption, FileOption, JsonOption, YesOption
from redkeep.cli.output import bullets, show
from redkeep.cli.running import run
from redkeep.messages import tr
from redkeep.model.advice import Run

if TYPE_CHECKING:
    from redkeep.usecases.rotate import RotateResult


def rotate(
    roles: list[str] | None = typer.Argument(
        None,
        metavar="SECRET...",
        help="What to replace:\n"
        "- app: the password of your applications\n"
        "- admin: the password of the administrator\n"
        "- replication: the password that replicas use\n"
        "- sentinel: the password that Sentinels use\n"
        "- watch: the password for monitoring\n"
        "- gate: the password that a server's start script uses to query the other servers\n"
        "- endpoint: the password of the proxies; it changes together with that of gate\n"
        "- ca: the certificate authority (CA) and the TLS certificates\n"
        "- all: all of these, and the passwords of all accounts; use it after a break-in",
    ),
    accounts: list[str] | None = typer.Option(
        None, "--account", metavar="NAME", help="Replace the password of this account. Repeatable."
    ),
    finish: bool = typer.Option(
        False, "--finish", help="Stop accepting the applications' old password and the old CA."
    ),
    lost: list[str] | None = typer.Option(
        None,
        "--lost",
        metavar="HOST",
        help="Go on without this host of the endpoint. The next apply updates its proxy. Repeatable.",
    ),
    yes: YesOption = False,
    applications_ready: ApplicationsReadyOption = False,
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> int:
    """Replace passwords and TLS certificates while applications run.

    Example: redkeep rotate app

    Applications can use their old password and the old certificate authority (CA) until you run
    'redkeep rotate --finish'.
    """
    spec = load_spec(file)
    from redkeep.usecases.rotate import named_roles
    from redkeep.usecases.rotate import rotate as use_case

    wanted = named_roles(spec, roles or [], accounts or [])
    result = run(
        lambda approve, emit: use_case(
            spec, file, wanted, revoke=finish, approve=approve, emit=emit, lost=lost or ()
        ),
        yes=yes,
        applications_ready=applications_ready,
    )
    show(result, json, lambda rotated: _text(rotated, default_on=spec.application.enabled))
    return 0 if result.ok else 1


def _text(result: RotateResult, *, default_on: bool) -> str:
    if failed := [c.failure for c in result.checks if not c.ok]:
        return tr(
            "The rotation is not complete on these nodes:\n{problems}\n"
            "Old and new passwords both work. Run the command again.",
            problems=bullets(failed),
        )
    if not result.roles and result.finished:
        return tr(
            "There is nothing to finish. To replace passwords and the CA: {rotate}",
            rotate=Run("rotate", "all"),
        )
    if not result.roles:
        return tr("There is nothing to replace.")
    if result.finished:
        return tr("no longer accepted: {names}", names=result.names)
    lines = [tr("replaced in {seconds:.1f} s: {names}", seconds=result.seconds, names=result.names)]
    if result.waiting:
        lines.append(tr("Now give all applications:"))
        if "app" in result.waiting and default_on:
            lines.append(tr("  - the new password of {name}: {url}", name="app", url=Run("url", "--reveal")))
        lines += [
            tr(
                "  - the new password of {name}: {url}",
                name=name,
                url=Run("url", "--account", name, "--reveal"),
            )
            for name in result.accounts
        ]
        lines += [tr("  - the new CA file: {ca}", ca=result.ca)] if result.ca else []
        lines.append(tr("The old ones still work. When all applications are updated, run:"))
        lines.append("  " + Run("rotate", "--finish"))
    return "\n".join(lines)
