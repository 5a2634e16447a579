"""The risks that the key ``accept_risk`` of the deployment file can name (docs/edits.md)."""

from __future__ import annotations

from typing import Literal, get_args

RiskName = Literal[
    "one-host",
    "eviction",
    "clear-text",
    "engine-flaw",
    "mixed-versions",
    "lost-writes",
    "hasty-failover",
    "older-file",
]

#: What ``accept_risk: true`` stands for. A risk that a later version adds must not be accepted unasked, unless
#: only a value in the same file causes it.
ACCEPTED_BY_TRUE: tuple[RiskName, ...] = (
    "one-host", "eviction", "clear-text", "engine-flaw", "mixed-versions", "lost-writes", "hasty-failover",
)  # fmt: skip

RISK_NAMES: tuple[RiskName, ...] = get_args(RiskName)
