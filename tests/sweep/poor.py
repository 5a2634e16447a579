"""``--poor``: the cases run in the poor lab. A variable carries the option to the process of each share."""

from __future__ import annotations

import os

from tests.lab import Lab

_VARIABLE = "REDKEEP_SWEEP_POOR"


def choose(poor: bool) -> None:
    os.environ[_VARIABLE] = "yes" * poor


def is_chosen() -> bool:
    return bool(os.environ.get(_VARIABLE))


def limit_private_links(lab: Lab | None) -> None:
    """The hosts of the sweeps are in one cloud, where replication would avoid the thin links."""
    if lab and lab.poor:
        lab.network.limit_private_too()
