"""``redkeep migrate``"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final

import typer

from redkeep.cli.datafiles import refuse_data_files
from redkeep.cli.inputs import load_spec
from redkeep.cli.options import (
    DEFAULT_FILE,
    FROM_OPTIONS,
    ApplicationsReadyOption,
    JsonOption,
    YesOption,
    or_yml,
    with_login_options,
)
from redkeep.cli.output import clean, show, wrapped, wrapped_lines
from redkeep.cli.running import run
from redkeep.errors import RedkeepError, UsageError
from redkeep.messages import joined, tr
from redkeep.model.advice import Run

if TYPE_CHECKING:
    from redkeep.migrate.result import MigrationResult, OldClient
    from redkeep.model.events import Approve, Emit
    from redkeep.model.targets import Access

_MAX_LIST_LINES = 10
#: ``MigrationResult.blocked`` -> the warning.
_UNBLOCKED = {
    "none": tr(
        "The old server still accepts writes, and they do not reach the deployment. Keep applications away from it."
    ),
    "commands": tr(
        "Lua scripts can still write to the old server, and those writes do not reach the deployment. "
        "Keep applications away from it."
    ),
}


@with_login_options("trust_discovered")
def migrate(
    source: str = typer.Argument(
        "",
        metavar="[SOURCE]",
        help="The old server: redis://HOST:PORT, rediss://HOST:PORT (with TLS), sentinel://HOST:PORT/NAME, or "
        "the deployment file OLD.yaml. Give it only in step 1.",
    ),
    into: Path = typer.Option(
        DEFAULT_FILE,
        "--into",
        "-f",
        "--file",
        metavar="FILE",
        help="Deployment file of the new deployment.",
        callback=or_yml,
    ),
    cut_over: bool = typer.Option(False, "--cut-over", help="Make the new deployment the primary."),
    back: bool = typer.Option(
        False, "--back", help="Undo --cut-over: make the old server the primary again."
    ),
    finish: bool = typer.Option(
        False, "--finish", help="End the migration when no client uses the old server any more."
    ),
    cancel: bool = typer.Option(
        False, "--cancel", help="Cancel the migration before --cut-over, and delete the copy."
    ),
    abandon: bool = typer.Option(
        False,
        "--abandon",
        help="After --cut-over: go on with the old server, also if the new hosts are dead. Gives up the writes "
        "that it lacks.",
    ),
    sample: float = typer.Option(
        0,
        "--sample",
        min=0,
        metavar="SECONDS",
        help="Watch the old server's commands with MONITOR for this many seconds, and list those that a Cluster "
        "would refuse. Default: do not watch them.",
    ),
    copy: bool = typer.Option(
        False,
        "--copy",
        help="Copy key by key, even if replication is possible. The old server does not fork.",
    ),
    write_settings: bool = typer.Option(
        False,
        "--write-settings",
        help="Only write the old server's settings that applications notice into the deployment file. Copy no keys.",
    ),
    accept_loss: bool = typer.Option(
        False,
        "--accept-loss",
        help="Go on although keys or writes can be lost: the old server has lost keys, has accepted writes after "
        "--cut-over, or does not answer to --cancel; or the next primary has too little memory.",
    ),
    access: Access = FROM_OPTIONS,
    yes: YesOption = False,
    applications_ready: ApplicationsReadyOption = False,
    json: JsonOption = False,
) -> int:
    """Move a running Redis or Valkey into a new deployment.

    Example: redkeep migrate redis://10.0.0.5:6379

    Step 1: Run the command with SOURCE. Redkeep copies all keys while applications use the old server, keeps the copy
    up to date, and compares every key.

    Step 2: Run it with --cut-over. The new deployment becomes the primary, without losing a write.

    Step 3: When all applications use the new address, run it with --finish.

    After an interruption, run the same command again.
    """
    refuse_data_files("migrate", [source], into)
    is_file = "://" not in source and source.endswith((".yaml", ".yml"))
    given = [
        bool(source) and not (abandon or (is_file and (finish or cancel))),
        cut_over,
        back,
        finish,
        cancel,
        abandon,
    ]
    if given.count(True) != 1:
        raise UsageError(
            tr("give exactly one of: the old server, --cut-over, --back, --finish, --cancel or --abandon"),
            where="redkeep migrate",
            next=tr("to start: {migrate}", migrate=Run("migrate", "redis://HOST:6379")),
        )
    if (copy or write_settings) and not given[0]:
        option = "--copy" if copy else "--write-settings"
        raise UsageError(
            tr("{option} belongs to the first step, which needs the old server", option=option),
            where="redkeep migrate",
            next=Run("migrate", "redis://HOST:6379", option),
        )
    spec = load_spec(into)
    from redkeep.migrate import command
    from redkeep.migrate.oldside import Choices
    from redkeep.model.events import Note
    from redkeep.usecases import partners

    can_ask = not yes and sys.stdin.isatty() and sys.stderr.isatty()
    goals: Final = ("start", "cut-over", "back", "finish", "cancel", "abandon")
    choices = Choices(
        goals[given.index(True)],
        sample,
        copy,
        "yes" if write_settings else "ask" if can_ask else "no",
        accept_loss,
    )

    async def use_case(approve: Approve, emit: Emit) -> MigrationResult:
        url, login = "" if is_file else source, access
        old = (load_spec(Path(source)), Path(source)) if is_file else None
        try:
            if old and given[0]:
                url, login = await partners.open_source(old, (spec, into), access, approve, emit)
            return await command.migrate(spec, into, url, login, choices, approve=approve, emit=emit)
        finally:
            if (path := old[1] if old else partners.remembered_source(spec, into)) and not (cut_over or back):
                try:
                    await partners.close_source(
                        old or (load_spec(path), path), (spec, into), choices.goal, approve, emit
                    )
                except RedkeepError as error:
                    emit(
                        Note(
                            tr(
                                "warning: the firewalls of {file} might still be open: {reason}",
                                file=path,
                                reason=error.what,
                            )
                        )
                    )

    result = run(use_case, yes=yes, applications_ready=applications_ready)
    if result.phase == "settings-written":
        show(result, json, lambda written: _settings_text(written, source, access, copy=copy))
    else:
        show(
            result,
            json,
            lambda migrated: joined(
                "\n", [*_old_files(migrated), _text(migrated, cluster=spec.mode == "cluster")]
            ),
        )
    # Keys that are copied one by one can differ until --cut-over copies the latest changes.
    return 1 if result.different and not (result.copied or abandon) else 0


def _old_files(result: MigrationResult) -> list[str]:
    lines = []
    if result.unloaded_files:
        text = tr(
            "WARNING: The old server has not loaded {files}, so that data is not migrated. To load it, see {explain}",
            files=", ".join(map(clean, result.unloaded_files)),
            explain=Run("explain", "data-not-loaded").conditional,
        )
        lines.append(wrapped(text))
    if result.kept_files:
        lines.append(tr("The old server's files from before the migration are kept in:"))
        lines += [f"  {clean(folder)}" for folder in result.kept_files]
    return lines


def _text(result: MigrationResult, *, cluster: bool) -> str:
    pause = (
        ""
        if result.writes_held_ms is None
        else tr(" Writes stopped for {pause:,} ms.", pause=result.writes_held_ms)
    )
    # If the keys came by replication, only one server of the new Cluster took part in the migration.
    needs_apply = cluster and not result.copied
    unblocked = (
        [wrapped(tr("WARNING: {text}", text=_UNBLOCKED[result.blocked]))]
        if result.blocked in _UNBLOCKED
        else []
    )
    match result.phase:
        case "cancelled":
            text = tr("The migration was cancelled. Applications keep using {source}.", source=result.source)
            if result.endpoint:
                text += tr(
                    "\nThe endpoint {endpoint} still leads there.\nTo lead it to the deployment: {finish}",
                    endpoint=result.endpoint,
                    finish=Run("migrate", "--finish"),
                )
            if needs_apply:
                text += tr("\nTo use the new deployment for something else, run {apply}", apply=Run("apply"))
            return text
        case "abandoned":
            lines = [tr("{source} is the primary again.", source=result.source)]
            if result.endpoint:
                lines.append(
                    tr(
                        "Applications that use the endpoint {endpoint} need no restart.",
                        endpoint=result.endpoint,
                    )
                )
            else:
                lines.append(tr("Restart your applications with the old server's address."))
            if result.next:
                lines.append(tr("The deployment keeps its keys; {next}", next=result.next))
            return wrapped_lines(joined("\n", lines))
        case "finished":
            text = "\n".join([tr("The migration from {source} has ended.", source=result.source), *unblocked])
            if needs_apply:
                text += tr("\nAdd the other servers:      {apply}", apply=Run("apply"))
                text += tr("\nSpread the keys over them:  {reshard}", reshard=Run("reshard", "--rebalance"))
            return text
        case "back":
            if result.repaired:
                pause += tr(
                    "\nKeys that it had not replicated correctly were copied to it: {count:,}.",
                    count=result.repaired,
                )
            return tr(
                "{source} is the primary.{pause}\nTo cut over again: {cut_over}",
                source=result.source,
                pause=pause,
                cut_over=Run("migrate", "--cut-over"),
            )
        case "following":
            return _before_cutover_text(result, cluster=cluster)
    lines = [
        tr("The new deployment is the primary.{pause}", pause=pause),
        *unblocked,
        tr("Applications that use the endpoint {endpoint} need no restart.", endpoint=result.endpoint)
        if result.endpoint
        else tr("Restart your applications with the new address: {url}", url=Run("url", "--reveal")),
        tr("Cached Lua scripts are gone: applications must load them again (NOSCRIPT)."),
    ]
    if clients := result.client_details:
        lines += [tr("Clients of the old server ({count}):", count=len(clients))]
        lines += [wrapped(_client_text(client), "  ", "    ") for client in clients[:_MAX_LIST_LINES]]
        if len(clients) > _MAX_LIST_LINES:
            lines.append(tr("  (--json lists all)"))
    lines.append(tr("List the old server's clients:      {cut_over}", cut_over=Run("migrate", "--cut-over")))
    if result.way_back:
        lines.append(tr("Return to the old server:           {back}", back=Run("migrate", "--back")))
    else:
        lines.append(tr("There is no way back to the old server: it does not replicate from the new one."))
        lines.append(tr("Use it again, without new writes:   {abandon}", abandon=Run("migrate", "--abandon")))
    return joined(
        "\n",
        [
            *lines,
            tr("End the migration:                  {finish}", finish=Run("migrate", "--finish")),
        ],
    )


def _client_text(client: OldClient) -> str:
    parts = [str(client), client.user and tr("user {user}", user=client.user)]
    if client.last_command:
        ago = "" if client.idle_seconds is None else tr(" {seconds:,} s ago", seconds=client.idle_seconds)
        parts.append(tr("last command {command}{ago}", command=client.last_command, ago=ago))
    return ", ".join(filter(None, parts))


def _settings_text(result: MigrationResult, url: str, access: Access, *, copy: bool) -> str:
    apply = Run("apply")
    count = sum(bool(change.line) for change in result.settings)
    done = (
        tr("Settings written into the deployment file: {count}.", count=count)
        if count
        else tr("The deployment file needs no new line.")
    )
    if result.under_way:
        return wrapped_lines(
            tr(
                "{done} They take effect with {apply}, which must wait for the end of the migration. To have "
                "them at the cut-over, run {cancel}, apply them, and start again.",
                done=done,
                apply=apply,
                cancel=Run("migrate", "--cancel"),
            )
        )
    steps = [tr("Apply them:     {command}", command=apply)] if count else []
    steps.append(tr("Copy the keys:  {migrate}", migrate=Run("migrate", result.source, *["--copy"] * copy)))
    if access.password or "@" in url:
        steps.append(tr("For that, give the old server's password in the same way as this time."))
    return "\n".join([tr("{done} No key was copied.", done=done), *steps])


def _before_cutover_text(result: MigrationResult, *, cluster: bool) -> str:
    if not result.keys:
        summary = wrapped(
            tr(
                "WARNING: {source} has no keys, so nothing was copied. Is it the right server?",
                source=result.source,
            )
        )
    elif result.copied:
        summary = tr(
            "{keys:,} keys are copied. --cut-over copies the latest changes.\nFor that, writes must stop for about "
            "{seconds} s.",
            keys=result.keys,
            seconds=max(1, round(result.behind_ms / 1000)),
        )
    elif result.different:
        lines = [
            tr(
                "FAILED: {different:,} of {keys:,} keys differ from {source}",
                different=result.different,
                keys=result.keys,
                source=result.source,
            )
        ]
        lines += [
            f"  {clean(d.key.decode(errors='replace'))}: " + d.description
            for d in result.differences[:_MAX_LIST_LINES]
        ]
        if result.cause:
            lines.append(wrapped(tr("Cause: {cause}.", cause=result.cause)))
        lines += [
            tr("The old server is still the primary. To list every difference, add --json."),
            tr("If they still differ when you repeat the command, copy key by key:"),
        ]
        if cluster:
            lines += [
                "  " + Run("migrate", "--cancel"),
                "  " + Run("apply"),
            ]
        lines.append("  " + Run("migrate", result.source, "--copy"))
        return joined("\n", lines)
    elif result.unloaded_files or result.snapshot_at_risk:
        summary = wrapped(
            tr(
                "The {keys:,} keys in the old server's memory are copied and equal. Keys that are only in its files "
                "are not.",
                keys=result.keys,
            )
        )
    else:
        behind = max(1, round(result.behind_ms))
        summary = tr(
            "All {keys:,} keys are copied and equal. New writes are replicated within {behind} ms.",
            keys=result.keys,
            behind=behind,
        )
    if result.endpoint:
        return tr(
            "{summary}\n"
            "The endpoint {endpoint} leads to the old server. Point your applications at it.\n"
            "Then cut over, without a restart:  {cut_over}",
            summary=summary,
            endpoint=result.endpoint,
            cut_over=Run("migrate", "--cut-over"),
        )
    return tr(
        "{summary}\nPrepare your applications:  {url}\nThen cut over:              {cut_over}",
        summary=summary,
        url=Run("url", "--reveal"),
        cut_over=Run("migrate", "--cut-over"),
    )
