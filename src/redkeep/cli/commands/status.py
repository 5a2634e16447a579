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
from redkeep.cli.running import ERRORS_FOUND, run
from redkeep.messages import joined, tr
from redkeep.messages.recognition import recognized
from redkeep.messages.translation import translated
from redkeep.model.advice import Run
from redkeep.model.health import for_the_fix
from redkeep.model.sizes import duration, human

if TYPE_CHECKING:
    from redkeep.model.checkup import BackupTimes
    from redkeep.model.events import Approve, Emit
    from redkeep.model.targets import Access
    from redkeep.usecases.status import NodeStatus, Status


@with_login_options("trust_discovered")
def status(access: Access = FROM_OPTIONS, file: FileOption = DEFAULT_FILE, json: JsonOption = False) -> int:
    """Show servers, roles, memory and replication lag.

    Example: redkeep status

    The exit status is 3 if clients cannot write.
    """
    spec = load_spec(file)
    shown: list[NodeStatus] = []

    def preview(nodes: Sequence[NodeStatus], pending: Sequence[str]) -> None:
        # The state of a replica is not final before its primary has answered.
        shown.extend(n for n in nodes if (n.primary or "").partition(":")[0] not in pending)
        title = tr(
            "{name}: no answer yet from {hosts}. The other hosts:", name=spec.name, hosts=", ".join(pending)
        )
        out(joined("\n\n", [title, _table(nodes, nodes, spec.mode, pending), ""]))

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
    losses = losses_text(result.kept, stores_writes=bool(result.backup and result.backup.stores_writes))
    show(result, json, lambda result: _text(result, shown) + losses, _colours(result))
    return ERRORS_FOUND if result.state == "down" else 0


#: Replication lag, in bytes, that is normal while clients write.
_NORMAL_LAG_BYTES = 2**20
#: Prefix of ``NodeStatus.link`` when the node's host is unreachable.
_HOST_PREFIX = "host: "


def _colours(result: Status) -> dict[str, str]:
    colours = {
        cell: CAUTION if node.link == "up" and not node.current else BAD
        for node in result.nodes
        if (cell := _state_cell(node, result.nodes, result.mode))
    }
    colours |= dict.fromkeys((tr("ok"), tr("in sync")), GOOD)
    return colours | {tr(result.state): {"ok": GOOD, "down": BAD}.get(result.state, CAUTION)}


def _text(result: Status, shown: Sequence[NodeStatus] = ()) -> str:
    """Leaves out the nodes that were ``shown`` already, unless their role or state has changed since."""
    if all(n.link == "not started" for n in result.nodes):
        text = tr(
            "{name} is not running. To create or start it: {apply}", name=result.name, apply=Run("apply")
        )
        return f"{text}\n{bullets(result.suggestions)}" if result.suggestions else text
    versions = {n.version for n in result.nodes} - {None}
    engine = result.engine if len(versions) < 2 else result.engine.partition(" ")[0]
    parts = [f"{result.name}: " + tr(result.state) + f" ({result.mode}, {engine})"]
    reasons = [n.link.removeprefix(_HOST_PREFIX) for n in result.nodes if n.link.startswith(_HOST_PREFIX)]
    if reasons:
        parts.append(tr("Hosts that cannot be reached:\n") + bullets(map(recognized, dict.fromkeys(reasons))))
    before = {(n.name, n.role, n.primary, _state_cell(n, shown, result.mode)) for n in shown}
    if news := [
        n
        for n in result.nodes
        if (n.name, n.role, n.primary, _state_cell(n, result.nodes, result.mode)) not in before
    ]:
        parts.append(_table(news, result.nodes, result.mode))
    if result.proxies:
        rows = [
            [p.host, p.address, tr("leads to {primary}", primary=p.primary) if p.primary else p.state]
            for p in result.proxies
        ]
        parts.append(table([[tr("proxy on"), tr("address"), tr("state")], *rows]))
    if result.backup:
        parts.append(_backup_line(result.backup))
    if result.running_backups:
        parts.append(tr("A backup is running:\n") + bullets(each.text for each in result.running_backups))
    if result.problems:
        parts.append(tr("Problems:\n") + _problems(result))
    if result.suggestions:
        parts.append(tr("Suggestions:\n") + bullets(result.suggestions))
    if result.updates and result.state == "ok" and (lines := result.updates.lines(time.time())):
        lines += [tr("What to do: {command}", command=result.updates.next)] if result.updates.next else []
        parts.append(tr("Updates:\n") + bullets(lines))
    if result.state in ("degraded", "down") and not result.problems:
        parts.append(tr("For the cause and what to do: {check}", check=Run("check")))
    elif result.problems and result.next:
        parts.append(tr("Next: {command}", command=result.next))
    return joined("\n\n", parts)


def _backup_line(backup: BackupTimes) -> str:
    def ago(second: int) -> str:
        return duration(max(0.0, time.time() - second))

    if not backup.snapshot:
        return tr("Backup: none is verified yet") if backup.is_known else tr("Backup: unknown")
    text = tr("Backup: verified, {age} old", age=ago(backup.snapshot))
    if backup.looked:
        text += tr("; seen in the store {age} ago", age=ago(backup.looked))
    if backup.writes:
        text += tr("; writes backed up {age} ago", age=ago(backup.writes))
    elif backup.stores_writes:
        text += tr("; the age of the backed-up writes is unknown")
    return wrapped(text, "", "  ")


def _problems(result: Status) -> str:
    """Shows the effects under their cause, and without advice that only leads to the same cause."""
    if result.health is None:
        return bullets(result.problems)
    lines = []
    for problem in {problem.text: problem for problem in reversed(result.health.problems)}.values():
        if problem.follows:
            text = translated(problem.text).removesuffix(translated(for_the_fix())).rstrip(" .。")
            lines.append(wrapped(text, "      - ", "        "))
        else:
            lines.append(bullets([problem.text]))
    return "\n".join(reversed(lines))


def _table(
    rows: Sequence[NodeStatus], nodes: Sequence[NodeStatus], mode: str, pending: Sequence[str] = ()
) -> str:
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
        tr("state"): [_state_cell(n, nodes, mode, pending) for n in rows],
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


def _state_cell(node: NodeStatus, nodes: Sequence[NodeStatus], mode: str, pending: Sequence[str] = ()) -> str:
    primaries = sum(n.role == "primary" for n in nodes)
    if node.role == "primary" and primaries > 1 and mode != "cluster":
        return tr("PROBLEM: one of {primaries} primaries", primaries=primaries)
    if node.current:
        return tr("PROBLEM: was replaced") if node.current == "no" else tr("might have been replaced")
    if node.link.startswith(_HOST_PREFIX):
        return tr("host cannot be reached")
    if node.role != "replica" or node.link != "up":
        texts = {"up": tr("ok"), "down": tr("no connection to its primary")}
        return texts.get(node.link, recognized(clean(node.link.removesuffix(" (connection refused)"))))
    # if the primary's host loses power, the replica still reports its link as up for a minute
    if any(n.name == node.primary and n.role == "unreachable" for n in nodes):
        return tr("its primary does not answer")
    if node.primary and node.primary.partition(":")[0] in pending:
        return tr("its primary has not answered yet")
    behind = node.lag_bytes or 0
    return (
        tr("{behind} behind", behind=human(behind))
        if node.behind or behind > _NORMAL_LAG_BYTES
        else tr("in sync")
    )
