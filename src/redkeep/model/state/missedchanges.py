"""What a host has missed while it was off. The other hosts store it, until ``apply`` has brought the host up to date."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from redkeep.model.values import Value

#: Its name among the requests in ``unfinished.json``.
BEHIND = "behind"
#: Stands for the edited keys if a release, which recorded no keys, applied the previous file.
ANY_KEY = "*"


class Missed(Value):
    #: the keys of the deployment file that were applied without the host
    keys: tuple[str, ...] = ()
    #: the ID of the last backup that was restored without the host
    restore: str = ""

    @property
    def changes_access(self) -> bool:
        return any(
            key.startswith(("accounts", "application", "allow_from", "bridges", ANY_KEY)) for key in self.keys
        )

    def __or__(self, later: Missed) -> Missed:
        return Missed(tuple(sorted({*self.keys, *later.keys})), later.restore or self.restore)

    def as_json(self) -> dict[str, Any]:
        return {"keys": list(self.keys), "restore": self.restore}


def hosts_behind(requests: Mapping[str, Any]) -> dict[str, Missed]:
    stored = requests.get(BEHIND) or {}
    return {host: Missed(tuple(entry["keys"]), entry["restore"]) for host, entry in stored.items()}
