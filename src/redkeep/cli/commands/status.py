"""``redkeep status``"""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import TYPE_CHECKING

from redkeep.cli.colours import BAD, CAUTION, GOOD
from redkeep.cli.inputs import load_spec, with_adopted_password
from redkeep.cli.keptreport import losses_text
from redkeep.cli.options import DEFAULT_FILE, FROM_OPTIONS, FileOption, JsonOption, with_login_options
from redkeep.cli.output import bullets, clean, out, show, table, wrapped
from redkeep.cli.problems import problem_forms
from redkeep.cli.running import ERRORS_FOUND, run
from redkeep.messages import joined, tr, trn
from redkeep.messages.lists import listed
from redkeep.messages.recognition import recognized
from redkeep.messages.translation import translated
from redkeep.model.advice import Run
from redkeep.model.typed.sizes import duration, human

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec
    from redkeep.model.doctor.checkup import BackupTimes
    from redkeep.model.events import Approve, Emit
    from redkeep.model.typed.targets import Access
    from redkeep.usecases.status import NodeStatus, Status


@with_login_options("trust_discovered")
def status(access: Access = FROM_OPTIONS, file: FileOption = DEFAULT_FILE, json: JsonOption = False) -> int:
    """Show servers, roles, memory and replication lag.

    Example: redkeep status

    The exit status is 3 if clients cannot write.
    """
    spec = load_spec(file)
    shown: list[str] = []

    def preview(nodes: Sequence[NodeStatus], pending: Sequence[str]) -> None:
        text = _preview(spec.name, nodes, pending)
        shown.extend(text.splitlines())
        out(text)

    if spec.adopted:
        from redkeep.doctor.adopted.adoptedstatus import adopted_status

        access = with_adopted_password(access, spec, file)
        result = run(lambda approve, emit: adopted_status(spec, file, access, approve))
    else:
        from redkeep.usecases.connecting import connect_early

        async def look(approve: Approve, _: Emit) -> Status:
            sessions = await connect_early(spec, file, approve, module="redkeep.usecases.status")
            from redkeep.usecases.status import status as use_case

            return await use_case(
                spec, file, approve=approve, sessions=sessions, preview=None if json else preview
            )

        result = run(look)
    show(result, json, lambda result: _text(result, spec, _SCREEN_LINES - len(shown)), _colours(result))
    return ERRORS_FOUND if result.state == "down" else 0


#: While hosts are off, the output is shortened to this number of lines, for a terminal of 24. One more line
#: is for the progress on standard error, and one for the prompt.
_SCREEN_LINES = 22
#: Replication lag, in bytes, that is normal while clients write.
_NORMAL_LAG_BYTES = 2**20
#: Prefix of ``NodeStatus.link`` when the node's host is unreachable.
_HOST_PREFIX = "host: "


def _colours(result: Status) -> dict[str, str]:
    colours = {
        cell: CAUTION if node.link == "up" and not (node.current or node.fails) else BAD
        for node in result.nodes
        if (cell := _state_cell(node, result.nodes, result.mode))
    }
    colours |= dict.fromkeys((tr("ok"), tr("in sync")), GOOD)
    return colours | {tr(result.state): {"ok": GOOD, "down": BAD}.get(result.state, CAUTION)}


def _preview(name: str, nodes: Sequence[NodeStatus], pending: Sequence[str]) -> str:
    title = trn(
        "{name}: no answer yet from {hosts}. If it is off, start it.",
        "{name}: no answer yet from {hosts}. If they are off, start them.",
        len(pending),
        name=name,
        hosts=listed(pending),
    )
    primaries = listed((n.name for n in nodes if n.role == "primary"), 3)
    found = (
        tr("Primaries so far: {nodes}", nodes=primaries)
        if primaries
        else tr("No primary has answered so far.")
    )
    return wrapped(title) + "\n" + wrapped(found)


def _text(result: Status, spec: Spec, room: int = _SCREEN_LINES) -> str:
    """While hosts are off, each part takes its longest form that still fits into ``room`` lines."""
    losses = losses_text(result.kept, stored_until=result.backup.writes if result.backup else None)
    if all(n.link == "not started" for n in result.nodes):
        text = tr(
            "{name} is not running. To create or start it: {apply}", name=result.name, apply=Run("apply")
        )
        return (f"{text}\n{bullets(result.suggestions)}" if result.suggestions else text) + losses
    versions = {n.version for n in result.nodes} - {None}
    engine = result.engine if len(versions) < 2 else result.engine.partition(" ")[0]
    title = f"{result.name}: " + tr(result.state) + f" ({result.mode}, {engine})"
    off = [n for n in result.nodes if n.link.startswith(_HOST_PREFIX)]
    reachable = [n for n in result.nodes if n not in off]

    # Each part is a list of its forms, the longest first.
    problems = (
        list(problem_forms(result.health.problems)) if result.health else [([bullets(result.problems)], [""])]
    )
    causes, effects = [cause for cause, _ in problems], [each for _, each in problems]
    why = listed((recognized(n.link.removeprefix(_HOST_PREFIX)) for n in off), between="; ")
    reasons = [why and wrapped("SSH: " + why, "", "  "), ""]
    roles = listed((f"{n.name} " + tr(n.role) for n in reachable if n.role != "sentinel"), 3)
    nodes = [_table(rows, result.nodes, result.mode) for rows in (result.nodes, reachable) if rows]
    nodes.append(roles and wrapped(tr("On the other hosts: {nodes}", nodes=roles), "", "  "))
    proxies = [_proxy_table(result), ""]
    backup = [
        _backup_line(result.backup, spec, {n.name.rpartition(":")[0] for n in off})
        + ("\n" + wrapped(result.alerts.line, "", "  ") if result.alerts else "")
        + joined(
            "", ("\n" + wrapped(line, "", "  ") for line in (result.window.lines if result.window else ()))
        )
    ]
    running = [_section(tr("A backup is running:\n"), [each.text for each in result.running_backups]), ""]
    notes = [_section(tr("Suggestions:\n"), result.suggestions)]
    if result.suggestions:
        notes.append(wrapped(tr("For suggestions: {status}", status=Run("status", "--json"))))
    kept = [
        translated(losses).lstrip("\n"),
        losses and wrapped(tr("Possible loss of writes: {kept}", kept=Run("kept list"))),
    ]
    ending, gap = [_ending(result)], ["\n\n", "\n"]

    def whole() -> str:
        head = joined("\n", filter(None, [title, *(part[0] for pair in problems for part in pair)]))
        rest = (part[0] for part in (reasons, nodes, proxies, backup, running, notes, ending, kept))
        return joined(gap[0], filter(None, [head, *rest]))

    if off:
        by_importance = (*causes, notes, reasons, *effects, nodes, proxies, running, kept, gap)
        longer = [part[:-1] for part in by_importance]
        for part in by_importance:
            del part[:-1]
        for part, forms in zip(by_importance, longer, strict=True):
            part[:0] = forms
            while len(part) > 1 and len(translated(whole()).splitlines()) > room:
                del part[0]
    return whole()


def _section(title: str, lines: Sequence[str]) -> str:
    return title + bullets(lines) if lines else ""


def _proxy_table(result: Status) -> str:
    rows = [
        [p.host, p.address, tr("leads to {primary}", primary=p.primary) if p.primary else p.state]
        for p in result.proxies
    ]
    return table([[tr("endpoint on"), tr("address"), tr("state")], *rows]) if rows else ""


def _ending(result: Status) -> str:
    window = result.window
    if window and window.turn and result.state == "ok":
        return ""
    if result.updates and result.state == "ok" and (lines := result.updates.lines(time.time())):
        return tr("Updates:\n") + bullets(lines + result.update_advice)
    if result.state in ("degraded", "down") and not result.problems:
        return tr("For the cause and what to do: {check}", check=Run("check"))
    # A command with a cost stands only beside that cost, and after the less harmful steps.
    problems = result.health.problems if result.health else ()
    has_cost = any(way.cost and way.command == result.next for p in problems for way in p.advice)
    return (
        tr("Next: {command}", command=result.next) if result.problems and result.next and not has_cost else ""
    )


def _backup_line(backup: BackupTimes | None, spec: Spec, silent_hosts: set[str]) -> str:

    def ago(second: int) -> str:
        return duration(max(0.0, time.time() - second))

    if spec.adopted:
        return tr("Backup: unknown")
    if not (backup or spec.backup):
        return tr("Backup: none; the deployment file has no `backup:`")
    if (store := spec.store_host) in silent_hosts:
        return wrapped(tr("Backup: all backups are on {host}, which does not answer", host=store), "", "  ")
    if not backup or not (backup.snapshot or (spec.backup and spec.backup.every)):
        return tr("Backup: not scheduled")
    if not backup.snapshot_known:
        return tr("Backup: unknown, because not all hosts answer")
    if not backup.snapshot:
        return tr("Backup: none is verified yet")
    text = tr("Backup: verified, {age} old", age=ago(backup.snapshot))
    if backup.looked:
        text += tr("; checked {age} ago that it still exists", age=ago(backup.looked))
    if backup.writes:
        text += tr("; writes backed up {age} ago", age=ago(backup.writes))
    elif backup.stores_writes:
        text += tr("; it is not known yet up to when new writes are backed up")
    return wrapped(text, "", "  ")


def _table(rows: Sequence[NodeStatus], nodes: Sequence[NodeStatus], mode: str) -> str:
    columns = {
        tr("node"): [n.name for n in rows],
        tr("role"): [
            clean(
                tr("replica of {primary}", primary=n.primary)
                if n.role == "replica" and n.primary
                else tr(n.role)
            )
            for n in rows
        ],
        tr("slots"): ["" if n.slots is None or n.role == "replica" else str(n.slots) for n in rows],
        tr("memory"): [_memory_cell(n) for n in rows],
        tr("state"): [_state_cell(n, nodes, mode) for n in rows],
        tr("version"): [n.version or "" for n in rows],
    }
    if len({n.version for n in nodes} - {None}) < 2:  # the first line of the output already shows the version
        del columns["version"]
    if not any(columns["slots"]):
        del columns["slots"]
    return table([list(columns), *zip(*columns.values(), strict=True)])


def _memory_cell(node: NodeStatus) -> str:
    if node.memory_bytes is None or node.role == "sentinel":
        return ""
    used = human(node.memory_bytes)
    return tr("{used} of {limit}", used=used, limit=human(node.limit_bytes)) if node.limit_bytes else used


def _state_cell(node: NodeStatus, nodes: Sequence[NodeStatus], mode: str) -> str:
    primaries = sum(n.role == "primary" for n in nodes)
    if node.role == "primary" and primaries > 1 and mode != "cluster":
        return tr("PROBLEM: one of {primaries} primaries", primaries=primaries)
    if node.current:
        return tr("PROBLEM: was replaced") if node.current == "no" else tr("might have been replaced")
    if node.fails and node.link == "up":
        return tr("PROBLEM: takes no writes") if node.fails == "writes" else tr("PROBLEM: cannot save")
    if node.link.startswith(_HOST_PREFIX):
        return tr("host cannot be reached")
    if node.role != "replica" or node.link != "up":
        texts = {"up": tr("ok"), "down": tr("no connection to its primary")}
        return texts.get(node.link, recognized(clean(node.link.removesuffix(" (connection refused)"))))
    # if the primary's host loses power, the replica still reports its link as up for a minute
    if any(n.name == node.primary and n.role == "unreachable" for n in nodes):
        return tr("its primary does not answer")
    behind = node.lag_bytes
    if behind is None:  # its primary is none of the servers that answered
        return tr("connected; its delay is not known")
    return (
        tr("{behind} behind", behind=human(behind))
        if node.behind or behind > _NORMAL_LAG_BYTES
        else tr("in sync")
    )
