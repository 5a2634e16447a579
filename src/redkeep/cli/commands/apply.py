"""``redkeep apply``"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import typer

from redkeep.cli.commands.plan import PLAN_COLOURS, plan_text
from redkeep.cli.inputs import load_for_apply, with_adopted_key
from redkeep.cli.options import DEFAULT_FILE, ApplicationsReadyOption, FileOption, JsonOption, YesOption
from redkeep.cli.output import bullets, clean, err, show, table, wrapped
from redkeep.cli.running import run
from redkeep.cli.services import services_of
from redkeep.messages import joined, tr
from redkeep.model.advice import Run

if TYPE_CHECKING:
    from redkeep.model.events import Approve, Emit
    from redkeep.usecases.apply.command import ApplyResult


def apply(
    yes: YesOption = False,
    applications_ready: ApplicationsReadyOption = False,
    remove: list[str] | None = typer.Option(
        None,
        "--remove",
        metavar="HOST",
        help="Allow removing a host that is in the deployment but not in your deployment file. Needed only if the "
        "host was added from another computer. To keep the host, add it to your file. Repeatable.",
    ),
    lost: list[str] | None = typer.Option(
        None,
        "--lost",
        metavar="HOST",
        help="Continue without this host, which will not come back. Data that only this host has is lost. "
        "Repeatable.",
    ),
    file: FileOption = DEFAULT_FILE,
    json: JsonOption = False,
) -> int:
    """Create or change the servers to match the deployment file.

    Example: redkeep apply

    Redkeep first shows the plan and asks for confirmation. After an interruption, run the command again.
    At a terminal, it asks for missing secrets. The exit status is 1 if backups or alerts could not be set up.
    """
    spec, takeover_password = load_for_apply(file)
    at_terminal = sys.stdin.isatty() and sys.stderr.isatty()
    asks = at_terminal and not (yes and applications_ready)
    from redkeep.usecases.connecting import connect_early
    from redkeep.usecases.init import next_migration

    async def apply_and_resume(approve: Approve, emit: Emit) -> ApplyResult:
        sessions = await connect_early(spec, file, approve, module="redkeep.usecases.apply.command")
        from redkeep.cli.secretprompts import ask_for
        from redkeep.usecases.apply.command import ApplyOptions
        from redkeep.usecases.apply.command import apply as use_case

        services, store = services_of(spec, approve, emit)
        applied = await use_case(
            spec,
            file,
            ApplyOptions(remove or (), lost or (), sessions, adopt=takeover_password),
            approve=approve,
            emit=emit,
            show=lambda planned: err(plan_text(planned, asked_next=asks), PLAN_COLOURS),
            services=services,
            ask=ask_for if at_terminal else None,
            store=store,
        )
        is_new_store = any(outcome.is_new and outcome.is_unused for outcome in applied.outcomes)
        if at_terminal and is_new_store and not next_migration(spec, file):
            from redkeep.backup.first import offer_first_backup

            applied = await offer_first_backup(spec, file, applied, approve, emit)
        if not (applied.ok and applied.unfinished):
            return applied
        from redkeep.usecases.apply.resume import resume

        return await resume(spec, file, applied, approve=approve, emit=emit)

    result = run(apply_and_resume, yes=yes, applications_ready=applications_ready)
    if takeover_password is not None and result.ok:
        file.write_bytes(with_adopted_key(file, False))
    show(result, json, lambda applied: _text(applied, spec.name, next_migration(spec, file)))
    return 0 if result.ok and not result.not_set_up else 1


def _text(result: ApplyResult, name: str, migrate: Run | None = None) -> str:
    failed = [c for c in result.checks if not c.ok]
    if failed:
        cuts = [p.text for p in (result.health.problems if result.health else ()) if p.kind == "network-cut"]
        problems = bullets(cuts or (c.failure for c in failed))
        return tr(
            "{name} is not ready after {seconds:.1f} s:\n{problems}\nFor details: {status}",
            name=name,
            seconds=result.seconds,
            problems=problems,
            status=Run("status"),
        )
    if result.not_set_up:
        return _not_set_up(result, name)
    # Do not show the number of steps: a password change repeats the approved steps several times.
    elapsed = (
        tr("{seconds:.1f} s", seconds=result.seconds)
        if result.changed
        else tr("nothing to do, {seconds:.1f} s", seconds=result.seconds)
    )
    lines = [tr("{name} is ready ({elapsed})", name=name, elapsed=elapsed), ""]
    if result.problems:
        lines = [
            tr(
                "{name} matches its deployment file ({elapsed}), but has problems:",
                name=name,
                elapsed=elapsed,
            ),
            bullets(result.problems),
            "",
        ]
    if result.left_out:
        lines[0] = tr(
            "{name} is applied without {hosts} ({elapsed}):",
            name=name,
            hosts=", ".join(result.left_out),
            elapsed=elapsed,
        )
    rows = [[tr(e.kind), e.node, str(e.address)] for e in result.endpoints]
    lines.append(table(rows, indent="  "))
    if not migrate:
        lines += ["", tr("For your application:"), *(f"  {clean(line)}" for line in result.application)]
    if any(outcome.is_new and outcome.is_unused for outcome in result.outcomes):
        advice = tr(
            "Without the backup key, no backup can be read after the loss of all hosts. "
            "Save it in your password manager: {command}",
            command=Run("backup key"),
        )
        lines += ["", wrapped(advice)]
    if migrate:
        lines += [
            "",
            tr("It has no keys yet. Leave your applications as they are, and copy the keys:"),
            f"  {migrate}",
        ]
    return "\n".join(lines)


def _not_set_up(result: ApplyResult, name: str) -> str:
    titles = {
        "http_proxy": tr("the HTTP proxy is not set up"),
        "backups": tr("backups are not set up"),
        "alerts": tr("alerts are not set up"),
    }
    failed = {outcome.name for outcome in result.outcomes if outcome.errors}
    texts = [
        tr(
            "{title}: {what} ({where}). Next: {next}",
            title=titles[outcome.name],
            what=error.what.rstrip("."),
            where=error.where,
            next=error.next or Run("apply"),
        )
        for outcome in result.outcomes
        for error in outcome.errors
    ]
    texts += [p.text for p in (result.health.problems if result.health else ()) if p.topic not in failed]
    title = tr("{name} runs, but is not set up as its file asks:", name=name)
    return joined(
        "\n",
        [
            title,
            bullets(dict.fromkeys(texts)),
            tr("To connect applications: {url}", url=Run("url").conditional),
        ],
    )
