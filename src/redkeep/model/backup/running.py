"""A snapshot that a host is taking or verifying, from a line of ``hostscripts/backup/progress.sh``."""

from __future__ import annotations

import re
from typing import Any

from redkeep.messages import tr
from redkeep.model.network.transfer import Transfer
from redkeep.model.values import Value

_STAGES = {
    "snapshot": tr("{node} writes its snapshot"),
    "upload": tr("uploading the snapshot of {node}"),
    "verification": tr("verifying the snapshot of {node}"),
}
#: What rclone writes before the first data. A rate from that would promise days.
_SETUP_BYTES = 32 << 10
_BYTES, _SECONDS = r"(\d{1,18})", r"(\d{1,12}\.\d+)"
_LINE = re.compile(
    rf"(?:[0-9a-f]{{8}}\.)?([\w.-]+)-(\d+) ({'|'.join(_STAGES)}) {_BYTES} {_SECONDS} {_SECONDS} ?{_BYTES}?"
)


class RunningBackup(Value):
    node: str
    #: "snapshot", "upload" or "verification"
    stage: str
    #: with the average rate of this stage; ``None`` while no bytes move between the host and the store
    transfer: Transfer | None = None

    @classmethod
    def read(cls, line: str) -> RunningBackup | None:
        """``line`` lacks its first word."""
        if not (match := _LINE.fullmatch(line)):
            return None
        host, port, stage, total, began, now, done = match.groups()
        if not done:
            return cls(f"{host}:{port}", stage)
        seconds = float(now) - float(began)
        rate = int(done) / seconds if seconds >= 1 and int(done) > _SETUP_BYTES else None
        return cls(f"{host}:{port}", stage, Transfer(int(done), int(total) or None, rate))

    @property
    def text(self) -> str:
        text = _STAGES[self.stage].format(node=self.node)
        return text + ": " + self.transfer.text if self.transfer else text

    def as_json(self) -> dict[str, Any]:
        figures = self.transfer and self.transfer.as_dict("done", "total", "rate", "seconds_left")
        return self.as_dict("node", "stage") | {"transfer": figures}
