"""Formats the result of ``redkeep top`` in 80 columns, and shows it as a live screen."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from datetime import datetime
from typing import TYPE_CHECKING

from redkeep.cli.cells import cell_len, set_cell_size
from redkeep.cli.output import WIDTH, clean, wrapped
from redkeep.errors import RedkeepError
from redkeep.messages import joined, tr, tr_in
from redkeep.messages.columns import right
from redkeep.messages.translation import translated, translated_if_marked
from redkeep.model.advice import Run
from redkeep.model.typed.sizes import human

if TYPE_CHECKING:
    from redkeep.doctor.topreport import KeyRow, ServerRow, TopReport

#: The maximum number of rows of each table.
_ROWS = 8
_COMMANDS, _ACCOUNTS, _CLIENTS, _SERVERS = tr("COMMANDS"), tr("ACCOUNTS"), tr("CLIENTS"), tr("SERVERS")
_HOT_KEYS, _LARGE_KEYS = tr("HOT KEYS"), tr("LARGE KEYS IN USE")


def top_text(report: TopReport, rows: int = _ROWS, *, advice: bool = True) -> str:
    """The result is translated."""
    parts = [
        wrapped(tr("{target}, over {seconds:.1f} s", target=report.target, seconds=report.seconds), "", "  "),
        wrapped(report.summary, "", "  "),
    ]
    for finding in report.findings[: max(1, rows // 2)]:
        parts += ["", wrapped(f"{finding.rule}  " + finding.subject + ": " + finding.evidence, "! ", "  ")]
    if report.findings and advice:
        parts.append(tr("  For what to do, run {check}.", check=Run("check")))
    for lines in (
        _commands(report, rows),
        _keys(_HOT_KEYS, report.hot_keys, rows),
        _keys(_LARGE_KEYS, report.large_keys, (rows + 1) // 2),
        _accounts(report, rows),
        _clients(report, rows),
        _servers(report.servers, rows * 2),
    ):
        parts += ["", *lines] if lines else []
    parts += [""] * bool(report.not_seen) + [
        wrapped(text, translated(tr("Not seen: ")), "  ") for text in report.not_seen
    ]
    if advice and not report.hot_keys and any(c.calls_per_second >= 20 for c in report.commands):
        parts.append(tr("\nNo hot key was found. To count every access to keys, add --sample 3."))
    elif advice and report.partly_searched:
        parts.append(tr("To count the accesses to all keys, add --sample 3."))
    return "\n".join(map(translated_if_marked, parts))


def _table(
    header: Sequence[str], rows: Sequence[Sequence[str]], limit: int, left: Sequence[int] = (0,)
) -> list[str]:
    """Aligns numbers to the right, and the columns ``left`` to the left. Shortens the widest of those to fit."""
    if not rows:
        return []
    cells = [[clean(translated_if_marked(cell)) for cell in row] for row in (header, *rows[:limit])]
    widths = [max(cell_len(row[i]) for row in cells) for i in range(len(header))]
    widths[0] = max(widths[0], 18)
    for _ in range(sum(widths) + 2 * (len(widths) - 1) - WIDTH):
        widths[max(left, key=widths.__getitem__)] -= 1

    def fitted(text: str, column: int) -> str:
        width = widths[column]
        if cell_len(text) > width:
            return set_cell_size(text, width - 3) + "..."
        return set_cell_size(text, width) if column in left else right(text, width)

    lines = ["  ".join(fitted(cell, i) for i, cell in enumerate(row)).rstrip() for row in cells]
    return lines + [tr("and {count} more", count=len(rows) - limit)] * (len(rows) > limit > 2)


def _number(value: float) -> str:
    return f"{value:,.0f}" if value >= 10 or value == int(value) else f"{value:.1f}"


def _commands(report: TopReport, limit: int) -> list[str]:
    rows = [
        (
            c.name.replace("|", " ").upper(),
            f"{c.time_share:.0%}",
            f"{c.server_share:.0%}",
            _number(c.calls_per_second),
            f"{c.microseconds_per_call / 1000:,.{3 if c.microseconds_per_call < 1000 else 1}f}",
        )
        for c in report.commands
    ]
    header = (
        _COMMANDS,
        tr_in("column", "of command time"),
        tr_in("column", "of a server's time"),
        tr_in("column", "calls/s"),
        tr_in("column", "ms/call"),
    )
    return _table(header, rows, limit) or [tr("No commands.")] * bool(report.servers)


def _keys(title: str, keys: Sequence[KeyRow], limit: int) -> list[str]:
    rows = [
        (
            key.key[:200],
            key.type,
            human(key.bytes) if key.bytes else "",
            "" if key.share is None else f"{'~' * key.source.startswith('OBJECT')}{key.share:.0%}",
            "" if key.slot is None else str(key.slot),
            key.source,
        )
        for key in keys
    ]
    share = tr_in("column", "share") if any(row[3] for row in rows) else ""
    slot = tr_in("column", "slot") if any(row[4] for row in rows) else ""
    return _table(
        (title, tr_in("column", "type"), tr_in("column", "size"), share, slot, tr_in("column", "seen by")),
        rows,
        limit,
        left=(0, 1, 5),
    )


def _accounts(report: TopReport, limit: int) -> list[str]:
    if all(
        account.name in ("default", "redkeep", "gate", "watch", "endpoint") for account in report.accounts
    ):
        return []
    rows = [
        (
            a.name,
            "" if a.calls_per_second is None else _number(a.calls_per_second),
            *map(_number, (a.connections, a.active)),
            a.last_command,
        )
        for a in report.accounts
    ]
    calls = tr_in("column", "calls/s") if any(row[1] for row in rows) else ""
    return _table(
        (_ACCOUNTS, calls, tr_in("column", "open"), tr_in("column", "active"), tr_in("column", "last")),
        rows,
        limit,
        left=(0, 4),
    )


def _clients(report: TopReport, limit: int) -> list[str]:
    rows = [
        (
            " ".join(filter(None, (c.address, c.name, "" if c.user in ("", "default") else f"({c.user})"))),
            *map(_number, (c.connections, c.idle, c.blocked, c.new_per_second)),
            human(c.buffer_bytes),
            c.last_command,
        )
        for c in report.clients
    ]
    return _table(
        (
            _CLIENTS,
            tr_in("column", "open"),
            tr_in("column", "idle"),
            tr_in("column", "blocked"),
            tr_in("column", "new/s"),
            tr_in("column", "buffers"),
            tr_in("column", "last"),
        ),
        rows,
        limit,
        left=(0, 6),
    )


def _servers(servers: Sequence[ServerRow], limit: int) -> list[str]:
    """Lists the primaries first. If not all servers fit, lists those that stand out or are busiest."""
    ordered = sorted(servers, key=lambda s: (s.role != "primary", s.name))
    if len(servers) > limit:
        ordered.sort(key=lambda s: (not s.outlier, -s.busy_share))

    def size(count: int) -> str:
        return human(count).replace("iB", "").replace(" ", "")

    rows = [
        (
            tr("{node} (r)", node=s.name) if s.role == "replica" else s.name,
            f"{s.busy_share:.0%}",
            *map(_number, (s.commands_per_second, s.keys)),
            *map(size, (s.memory_bytes, s.bytes_in_per_second, s.bytes_out_per_second)),
            f"{s.longest_wait_ms:,.0f} ms",
        )
        for s in ordered
    ]
    lines = _table(
        (
            _SERVERS,
            tr_in("column", "busy"),
            tr_in("column", "cmd/s"),
            tr_in("column", "keys"),
            tr_in("column", "memory"),
            tr_in("column", "in/s"),
            tr_in("column", "out/s"),
            tr_in("column", "wait"),
        ),
        rows,
        limit,
    )
    notes = [(s.name, joined(", ", _notes(s))) for s in ordered]
    return lines + [wrapped(name + ": " + text, "", "  ") for name, text in notes if text][: (limit + 1) // 2]


def _notes(server: ServerRow) -> Iterator[str]:
    if server.replaced_by:
        yield tr(
            "still a primary, although {successor} has taken over; its memory is not added",
            successor=server.replaced_by,
        )
    if server.outlier:
        resources = joined(tr(" and "), (tr_in("column", name) for name in server.outlier))
        yield tr("far more {resources} than the other shards", resources=resources)
    if slot := server.crowded_slot:
        yield joined(
            " ",
            filter(
                None,
                [tr("slot {slot} has {count:,} keys", slot=slot.slot, count=slot.keys), slot.tag.rstrip()],
            ),
        )
    if server.expired_per_second >= 1:
        time = (
            tr(" ({share:.0%} of its time)", share=server.expiry_share) if server.expiry_share >= 0.01 else ""
        )
        yield tr("{rate} keys/s expire{time}", rate=_number(server.expired_per_second), time=time)
    if server.evicted_per_second:
        yield tr("{rate} keys/s are evicted", rate=_number(server.evicted_per_second))
    if server.fork_share:
        yield tr("forks take {share:.1%} of its time", share=server.fork_share)
    if server.new_connections_per_second >= 5:
        yield tr("{rate} new connections/s", rate=_number(server.new_connections_per_second))


async def show_live(reports: AsyncIterator[TopReport | RedkeepError]) -> str:
    """Shows each report on the whole terminal, until the user presses q or Ctrl-C. Returns the text of the last one."""
    from rich.console import Console
    from rich.text import Text

    console, last = Console(highlight=False), ""
    titles = "|".join(map(translated, (_COMMANDS, _HOT_KEYS, _LARGE_KEYS, _ACCOUNTS, _CLIENTS, _SERVERS)))

    async def show_all() -> None:
        nonlocal last
        with console.screen() as screen:
            screen.update(Text(translated(tr("Measuring..."))))
            async for report in reports:
                if isinstance(report, RedkeepError):
                    text = wrapped(
                        tr("{what} ({where}). Trying again.", what=report.what, where=report.where)
                    )
                else:
                    last = top_text(report)
                    texts = [top_text(report, rows, advice=False) for rows in range(_ROWS, 0, -1)]
                    text = next((t for t in texts if t.count("\n") < console.height - 1), texts[-1])
                lines = text.split("\n")[: console.height - 1]
                lines += [""] * (console.height - 1 - len(lines))
                footer = tr("{time:%H:%M:%S}  q: quit", time=datetime.now().astimezone())
                page = Text("\n".join([*lines, translated(footer)]), no_wrap=True)
                page.highlight_regex(rf"(?m)^(?:(?:{titles})  .*|! \S+)", "bold")
                screen.update(page)

    task = asyncio.create_task(show_all())
    with _on_quit_key(task), contextlib.suppress(asyncio.CancelledError):
        await task
    return last


@contextlib.contextmanager
def _on_quit_key(task: asyncio.Task[None]) -> Iterator[None]:
    if not sys.stdin.isatty():
        yield
        return
    import termios
    import tty

    keyboard, loop = sys.stdin.fileno(), asyncio.get_running_loop()
    settings = termios.tcgetattr(keyboard)
    tty.setcbreak(keyboard)
    loop.add_reader(keyboard, lambda: os.read(keyboard, 1) in (b"q", b"Q", b"") and task.cancel())
    try:
        yield
    finally:
        loop.remove_reader(keyboard)
        termios.tcsetattr(keyboard, termios.TCSADRAIN, settings)
