"""Rules on disks that are nearly full or slow."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.commands import largest_files, set_and_save
from redkeep.doctor.rulehelpers.inspectedhosts import inspected_hosts
from redkeep.doctor.rulehelpers.usagetexts import short_time
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, number
from redkeep.model.grouping import by_key
from redkeep.model.troubles.fullness import needed_on_disk
from redkeep.model.typed.sizes import duration, human
from redkeep.observe.usage.bottlenecks import waits_for_disk
from redkeep.observe.usage.servertime import busy_share


@rule("disk-low", "warning", needs=("process",))
def disk_low(checkup: Checkup) -> Iterator[FindingDraft]:
    for host in inspected_hosts(checkup):
        by_disk = by_key((n.disk.id, (n, view, n.disk)) for n, view in host.servers if n.disk and n.persists)
        for servers in by_disk.values():
            _, _, disk = servers[0]
            needed = needed_on_disk(disk.size, sum(view.memory for _, view, _ in servers))
            if disk.free < needed:
                yield FindingDraft(
                    host.name,
                    tr(
                        "{free} of {size} are free in {folder}; keep {needed} free for the snapshots and "
                        "rewrites of {servers}",
                        free=human(disk.free),
                        size=human(disk.size),
                        folder=disk.folder,
                        servers=listed(n for n, _, _ in servers),
                        needed=human(needed),
                    ),
                    (
                        tr(
                            "use a larger disk, or delete other files (the servers need dump.rdb, appendonlydir and "
                            "nodes.conf). The largest files:"
                        ),
                        Command(largest_files(disk.folder)),
                    ),
                )


#: Delayed fsyncs are reported if there are at least ``_MIN_DELAYED``, and on average at least one per hour.
_MIN_DELAYED, _HOUR_S = 3, 3600


@rule("disk-slow", "warning", needs=("load",))
def disk_slow(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, view in checkup.servers:
        delayed, uptime = (number(view.info.get(k)) for k in ("aof_delayed_fsync", "uptime_in_seconds"))
        now = waits_for_disk(node)
        if now and node.usage and node.setting("appendfsync") == "always":
            yield FindingDraft(
                node.name,
                tr(
                    "each write waits for the disk (appendfsync always), and so do all other commands: a PING takes "
                    "{round_trip}, while the server is {busy:.0%} busy",
                    round_trip=short_time(node.usage.round_trip),
                    busy=busy_share(node.usage),
                ),
                (
                    tr(
                        "use a faster disk, or write to it once a second (if the host fails, up to 2 s of writes are lost):"
                    ),
                    set_and_save(checkup, node, "appendfsync", "everysec"),
                ),
                why=tr(
                    "The server runs no command while it waits for fsync, so the disk limits the number of writes."
                ),
            )
        if node.setting("appendfsync") != "everysec" or not (
            now or delayed >= max(_MIN_DELAYED, uptime / _HOUR_S)
        ):
            continue
        yield FindingDraft(
            node.name,
            tr(
                "its disk was too slow {delayed} times in {uptime}: the server waited more than 2 s for an fsync "
                "(aof_delayed_fsync of INFO persistence)",
                delayed=delayed,
                uptime=duration(uptime),
            )
            if delayed
            else tr("commands wait while an fsync is pending (aof_pending_bio_fsync of INFO persistence)"),
            tr(
                "use a faster disk. Until then, write `appendfsync: no` into the deployment file (if the host "
                "fails, up to 30 s of writes are lost), and run {apply}",
                apply=Run("apply"),
            )
            if checkup.spec
            else (
                tr(
                    "use a faster or dedicated disk. Until then, do not wait for fsync (if the host fails, up to 30 s "
                    "of writes are lost):"
                ),
                set_and_save(checkup, node, "appendfsync", "no"),
            ),
            past=not now,
        )
