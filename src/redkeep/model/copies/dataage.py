"""Up to which time a replica has all writes. ``hostscripts/keep/offsets.sh`` collects the evidence, by the same rule."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from redkeep.model.values import Value


class Heard(Value):
    """What a replica's host has noted about the primary. Times are Unix times of that host's clock."""

    #: the primary's replication ID, its offset, and the time
    marks: tuple[tuple[str, int, int], ...] = ()
    #: the result at the host's last look; 0 if there is none
    current: int = 0
    #: the server's replication ID, if it was a primary with keys at that look
    own_history: str = ""
    #: for a replica that has not synced since its start, the same as ``current`` for the files that it has loaded
    loaded: int = 0

    def awaits_notice(self, info: Mapping[str, str]) -> bool:
        """Whether a full sync has replaced that history since. The host records it at its next look."""
        histories = ("", info.get("master_replid"), info.get("master_replid2"))
        return info.get("master_link_status") == "up" and self.own_history not in histories

    def complete_until(self, info: Mapping[str, str]) -> int | None:
        """``info`` is the replica's INFO. It can have up to a minute more, because the host looks once a minute."""
        reached = {
            info.get("master_replid2"): int(info.get("second_repl_offset", 0)) - 1,
            info.get("master_replid"): int(info.get("master_repl_offset", 0)),
        }
        times = [time - 1 for history, offset, time in self.marks if offset <= reached.get(history, -1)]
        has_restarted = info.get("master_link_down_since_seconds") == "-1"  # its disk can have had less
        return max(times, default=self.loaded if has_restarted else self.current) or None


def parse_heard(lines: Iterable[str]) -> dict[str, Heard]:
    """Returns server folder -> its notes, from the output of grep on keep's state files."""
    found: dict[str, dict[str, str]] = {}
    for line in lines:
        if match := re.search(
            r"/(\d+)/data/kept/current/state:(HEARD|ROLE|ID|KEYS|(?:CURRENT|STALE)(?= \d{1,12}$)) (.*)", line
        ):
            found.setdefault(match[1], {})[match[2]] = match[3]
    mark = re.compile(r"([0-9a-f]{40}),(\d{1,18}),(\d{1,12})\b")
    return {
        folder: Heard(
            tuple((m[1], int(m[2]), int(m[3])) for m in mark.finditer(values.get("HEARD", ""))),
            int(values.get("CURRENT", 0)),
            values.get("ID", "") if (values.get("ROLE"), values.get("KEYS")) == ("master", "yes") else "",
            int(values.get("STALE", 0)) if "CURRENT" in values else 0,
        )
        for folder, values in found.items()
    }
