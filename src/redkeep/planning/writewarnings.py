"""Finds conditions that make servers refuse writes, now or soon: full memory, failed saves, a full disk."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.checkup import number
from redkeep.model.health import Advice, Condition, Kind
from redkeep.model.sizes import human
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.placing.placement import host_of

#: Fraction of ``maxmemory`` at which a warning is shown.
NEARLY_FULL = 0.9


ACCEPTS_WRITES, _HAS_ROOM = tr("every primary accepts a write"), tr("memory and disks have room")


def write_warnings(observed: Observed) -> Iterator[Condition]:
    """The topic is "writes" if writes are refused already."""
    for name, view in observed.views.items():
        if view.role == "primary":
            yield from server_warnings(name, view)
    for host, facts in observed.facts.items():
        views = {name: view for name, view in observed.views.items() if host_of(name) == host}
        used = sum(view.memory for view in views.values())
        if facts.disk_free < used:
            fact = tr(
                "{host}: {disk_free} of free disk space; a snapshot can need {used}",
                host=host,
                disk_free=human(facts.disk_free),
                used=human(used),
            )
            stops = frozenset(n for n in views if failed_saves(views[n]))
            kind: Kind = "disk-full" if stops else "disk-low"
            advice = Advice(tr("Make room there"))
            yield Condition("deployment", _HAS_ROOM, "no", kind, fact, (advice,), by_hand=True, stops=stops)


def server_warnings(name: str, view: NodeView, *, answers_oom: bool = False) -> Iterator[Condition]:
    """A server can answer OOM although its memory is just below the limit, as it is between requests."""
    info, limit = view.info, maxmemory_of(view)
    policy = info.get("maxmemory_policy", "noeviction")
    # volatile-* policies evict only keys with a TTL
    has_keys_with_ttl = any(
        k[:2] == "db" and "expires=" in v and "expires=0" not in v for k, v in info.items()
    )
    evicts = policy.startswith("allkeys-") or (policy != "noeviction" and has_keys_with_ttl)
    if limit and view.memory >= limit * NEARLY_FULL and not evicts:
        used = tr("{memory} of {limit}", memory=human(view.memory), limit=human(limit))
        advice = (Advice(tr("Raise `maxmemory` in the deployment file, then run"), Run("apply")),)
        if answers_oom or view.memory >= limit:
            fact = tr("{name} refuses writes: its memory is full ({used})", name=name, used=used)
            yield Condition(
                "writes",
                ACCEPTS_WRITES,
                "no",
                "memory-full",
                fact,
                advice,
                Run("check"),
                by_hand=True,
                node=name,
            )
        else:
            fact = tr(
                "{name} will soon refuse writes: its memory is nearly full ({used})", name=name, used=used
            )
            yield Condition(
                "deployment",
                _HAS_ROOM,
                "no",
                "memory-low",
                fact,
                advice,
                Run("check"),
                by_hand=True,
                node=name,
            )
    saves = view.config.get("save", "") != ""
    stops_on_error = saves and view.config.get("stop-writes-on-bgsave-error", "yes") == "yes"
    if info.get("aof_last_write_status") == "err" or (
        info.get("rdb_last_bgsave_status") == "err" and stops_on_error
    ):
        fact = tr("{name} refuses writes: it cannot save to its disk", name=name)
        advice = (Advice(tr("For details"), Run("check")),)
        yield Condition("writes", ACCEPTS_WRITES, "no", "writes-refused", fact, advice)


def maxmemory_of(view: NodeView) -> int:
    """``maxmemory`` in bytes; 0 without a limit."""
    return number(view.info.get("maxmemory"))


def failed_saves(view: NodeView) -> list[str]:
    """Returns the fields of INFO which say that the last snapshot, append or rewrite has failed."""
    of_aof = (
        ("aof_last_write_status", "aof_last_bgrewrite_status") if view.info.get("aof_enabled") == "1" else ()
    )
    return [field for field in ("rdb_last_bgsave_status", *of_aof) if view.info.get(field) == "err"]
