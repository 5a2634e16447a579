"""Each kind of trouble is declared once, in ``table.py``. ``status``, ``check`` and the hosts' alerts read it from here."""

from __future__ import annotations

from redkeep.model.health import Kind
from redkeep.model.troubles.declaration import Alert, TroubleKind
from redkeep.model.troubles.table import LEADING_ALERTS, TROUBLES

#: name -> alert, the most urgent first
ALERTS = {
    alert.name: alert
    for alert in (*LEADING_ALERTS, *(row.alert for row in TROUBLES.values()))
    if isinstance(alert, Alert)
}
PROXY_KINDS = tuple(kind for kind, row in TROUBLES.items() if row.proxy)
PROXY_FAILURES = tuple(kind for kind, row in TROUBLES.items() if row.proxy == "fails")


def limit_of(kind: Kind, name: str) -> int:
    return TROUBLES[kind].limits[name]


def threshold(kind: Kind, *, is_reported: bool = False) -> int:
    """Trouble that the hosts have reported ends at another value, so that one near the limit gives one message."""
    return limit_of(kind, "ends" if is_reported else "begins")


def shell_limits() -> dict[str, int]:
    return {
        f"{kind}_{name}".upper().replace("-", "_"): value
        for kind, row in TROUBLES.items()
        for name, value in row.limits.items()
    }


__all__ = ["TROUBLES", "Alert", "Kind", "TroubleKind"]
