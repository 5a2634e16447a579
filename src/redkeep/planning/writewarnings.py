"""Finds conditions that make servers refuse writes, now or soon: full memory, failed saves, a full disk."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.checkup import number
from redkeep.model.sizes import human
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.placing.placement import host_of

#: Fraction of ``maxmemory`` at which a warning is shown.
NEARLY_FULL = 0.9


class WriteWarning(NamedTuple):
    """A warning for the user. ``refused`` is true if writes are refused already."""

    refused: bool
    text: str
    #: The text for a server that answers OOM although its memory is just below the limit, as it is between requests.
    if_out_of_memory: str = ""
    #: the servers that cannot save because of this full disk
    stops: frozenset[str] = frozenset()


def write_warnings(observed: Observed) -> Iterator[WriteWarning]:
    for name, view in observed.views.items():
        if view.role == "primary":
            yield from server_warnings(name, view)
    for host, facts in observed.facts.items():
        views = {name: view for name, view in observed.views.items() if host_of(name) == host}
        used = sum(view.memory for view in views.values())
        if facts.disk_free < used:
            text = tr(
                "{host}: {disk_free} of free disk space; a snapshot can need {used}. Make room there",
                host=host,
                disk_free=human(facts.disk_free),
                used=human(used),
            )
            yield WriteWarning(False, text, stops=frozenset(n for n in views if failed_saves(views[n])))


def server_warnings(name: str, view: NodeView) -> Iterator[WriteWarning]:
    info, limit = view.info, maxmemory_of(view)
    policy = info.get("maxmemory_policy", "noeviction")
    # volatile-* policies evict only keys with a TTL
    has_keys_with_ttl = any(
        k[:2] == "db" and "expires=" in v and "expires=0" not in v for k, v in info.items()
    )
    evicts = policy.startswith("allkeys-") or (policy != "noeviction" and has_keys_with_ttl)
    if limit and view.memory >= limit * NEARLY_FULL and not evicts:
        used = tr("{memory} of {limit}", memory=human(view.memory), limit=human(limit))
        hint = tr("Raise `maxmemory` in the deployment file, then run {apply}", apply=Run("apply"))
        full = tr(
            "{name} refuses writes: its memory is full ({used}). {hint}", name=name, used=used, hint=hint
        )
        soon = tr(
            "{name} will soon refuse writes: its memory is nearly full ({used}). {hint}",
            name=name,
            used=used,
            hint=hint,
        )
        yield WriteWarning(True, full, full) if view.memory >= limit else WriteWarning(False, soon, full)
    saves = view.config.get("save", "") != ""
    stops_on_error = saves and view.config.get("stop-writes-on-bgsave-error", "yes") == "yes"
    if info.get("aof_last_write_status") == "err" or (
        info.get("rdb_last_bgsave_status") == "err" and stops_on_error
    ):
        yield WriteWarning(
            True,
            tr(
                "{name} refuses writes: it cannot save to its disk. For details: {check}",
                name=name,
                check=Run("check"),
            ),
        )


def maxmemory_of(view: NodeView) -> int:
    """``maxmemory`` in bytes; 0 without a limit."""
    return number(view.info.get("maxmemory"))


def failed_saves(view: NodeView) -> list[str]:
    """Returns the fields of INFO which say that the last snapshot, append or rewrite has failed."""
    of_aof = (
        ("aof_last_write_status", "aof_last_bgrewrite_status") if view.info.get("aof_enabled") == "1" else ()
    )
    return [field for field in ("rdb_last_bgsave_status", *of_aof) if view.info.get(field) == "err"]
