"""How the last round in the window has ended. Each host stores its own account, and ``status`` chooses among them."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, field, replace
from typing import Literal, get_args

from redkeep.messages import tr
from redkeep.model.state.formats import Document, Format
from redkeep.model.values import Value

LAST_ROUND = Format(tr("the record of the last round in the update window"), "")

#: Of the accounts of one window, the last of these counts: a host that was cut off has only seen a missed window.
Result = Literal["missed", "nothing-due", "left", "updated", "stopped"]


class LastRound(Value):
    #: the Unix time at which that window opened; 0 before the first one
    opened: int = 0
    result: Result = "nothing-due"
    #: as in the message
    title: str = ""
    lines: Sequence[str] = ()
    #: the key of each message that this host has not delivered -> its title; and the keys of the last delivered ones
    undelivered: Mapping[str, str] = field(default_factory=dict)
    delivered: Sequence[str] = ()
    #: the versions of the package that did not start, in this round or an earlier one
    rejected: Sequence[str] = ()
    #: the last measured pause of a restart without failover, with the server's memory then; and that of a reboot
    pause_s: float = 0.0
    pause_bytes: int = 0
    reboot_pause_s: float = 0.0

    @classmethod
    def read(cls, text: bytes, where: str) -> LastRound:
        """Raises ``DamagedRecord`` or ``NewerRecord``."""

        def parse(document: Document) -> LastRound:
            result = get_args(Result)[get_args(Result).index(document["result"])]
            undelivered = {str(key): str(title) for key, title in document["undelivered"].items()}
            lines, delivered, rejected = (
                tuple(map(str, document[key])) for key in ("lines", "delivered", "rejected")
            )
            return cls(
                int(document["opened"]),
                result,
                str(document["title"]),
                lines,
                undelivered,
                delivered,
                rejected,
                *_pauses(document),
            )

        return LAST_ROUND.read(text, where, parse)

    @property
    def text(self) -> str:
        return json.dumps(LAST_ROUND.numbered(asdict(self)))

    @classmethod
    def among(cls, accounts: Sequence[LastRound]) -> LastRound:
        last = max(
            accounts, key=lambda each: (each.opened, get_args(Result).index(each.result)), default=cls()
        )
        delivered = {key for each in accounts for key in each.delivered}
        undelivered = {
            k: title for each in accounts for k, title in each.undelivered.items() if k not in delivered
        }
        rejected = sorted({version for each in accounts for version in each.rejected})
        return replace(last, undelivered=undelivered, rejected=tuple(rejected))


def _pauses(document: Document) -> tuple[float, int, float]:
    """Earlier releases stored none."""
    restart, size, reboot = (document.get(key, 0) for key in ("pause_s", "pause_bytes", "reboot_pause_s"))
    if not all(0 <= value < 1 << 60 for value in (restart, size, reboot)):
        raise ValueError("pause")
    return float(restart), int(size), float(reboot)
