"""Rules that compare settings with the use of a server: those that do harm now, and those that will."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import cli, set_and_save
from redkeep.doctor.rulehelpers.tlssessions import caching_opens_bus, closed_bus_fix
from redkeep.doctor.rules.sharedfiles import shared_config_files
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.usage import counter
from redkeep.model.engine.commands import commands_in
from redkeep.model.typed.sizes import human
from redkeep.observe.usage.clients import client_groups, recent_clients

#: An append-only file is too large from this size, if it is also this many times the size of the data.
_AOF_BYTES, _AOF_FACTOR = 16 << 20, 5
#: Twice the default of auto-aof-rewrite-min-size. A rewrite that comes before this size is early enough.
_USUAL_REWRITE_BYTES = 128 << 20
#: This number of keys without an expiry is more than a cache keeps about itself.
_LASTING_KEYS = 1000
#: Twice the longest interval of the default save points.
_UNSAVED_S = 7200


@rule("setting-harmful", "warning", needs=("config",))
def setting_harmful(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, _ in checkup.servers:
        yield from _rewrites(checkup, node)
        yield from _replication_timeout(checkup, node)
        yield from _tls_sessions(checkup, node)


@rule("setting-risky", "warning", needs=("config",))
def setting_risky(checkup: Checkup) -> Iterator[FindingDraft]:
    yield from shared_config_files(checkup)
    for node, view in checkup.primaries:
        for compare in (_saving, _eviction, _min_replicas, _idle_timeout) if view.config else ():
            for evidence, fix in compare(checkup, node):
                # `plan` has explained the file's choices, but cannot know of workers that came later.
                chosen = (checkup.spec and compare is not _eviction) or compare is _idle_timeout
                yield FindingDraft(node.name, evidence, fix, severity="info" if chosen else None)


def _tls_sessions(checkup: Checkup, node: Node) -> Iterator[FindingDraft]:
    clients, caching = node.setting("tls-auth-clients"), node.setting("tls-session-caching")
    if clients in ("yes", "optional") and caching == "no" and number(node.setting("tls-port")):
        yield FindingDraft(
            node.name,
            f"tls-auth-clients {clients}, tls-session-caching no (CONFIG GET)",
            closed_bus_fix(checkup, [node])
            if checkup.spec or caching_opens_bus(node)
            else set_and_save(checkup, node, "tls-session-caching", "yes"),
            tr(
                "A client that resumes a TLS session connects once. Its next handshake fails with an internal error."
            ),
        )


def _rewrites(checkup: Checkup, node: Node) -> Iterator[FindingDraft]:
    size, base, data = (
        number(node.info.get(name)) for name in ("aof_current_size", "aof_base_size", "used_memory")
    )
    percentage, minimum = (
        number(node.setting(f"auto-aof-rewrite-{name}"), -1) for name in ("percentage", "min-size")
    )
    if (
        size < max(_AOF_BYTES, data * _AOF_FACTOR)
        or percentage < 0
        or node.info.get("aof_rewrite_in_progress") == "1"
    ):
        return
    if percentage and max(minimum, base * (1 + percentage / 100)) <= _USUAL_REWRITE_BYTES:
        return
    fix: list[str] = [cli(checkup, node, "BGREWRITEAOF")]
    if not 0 < percentage <= 100:
        fix.append(set_and_save(checkup, node, "auto-aof-rewrite-percentage", "100"))
    if minimum > _USUAL_REWRITE_BYTES:
        fix.append(set_and_save(checkup, node, "auto-aof-rewrite-min-size", "64mb"))
    yield FindingDraft(
        node.name,
        tr(
            "the append-only file has {size} for {data} of data; auto-aof-rewrite-percentage {percentage}, "
            "auto-aof-rewrite-min-size {minimum} (INFO, CONFIG GET)",
            size=human(size),
            data=human(data),
            percentage=percentage,
            minimum=human(minimum),
        ),
        fix,
        tr("The file fills the disk, and each start must replay all of it."),
        "info" if checkup.spec else None,
    )


def _replication_timeout(checkup: Checkup, node: Node) -> Iterator[FindingDraft]:
    primary, timeout = checkup.primary_of(node), number(node.setting("repl-timeout"))
    if primary and 0 < timeout < (period := number(primary.setting("repl-ping-slave-period"))):
        yield FindingDraft(
            node.name,
            tr(
                "repl-timeout is {timeout} s, but {primary} sends a ping only every {period} s (CONFIG GET)",
                timeout=timeout,
                primary=primary,
                period=period,
            ),
            set_and_save(checkup, node, "repl-timeout", str(max(60, 3 * period))),
            tr("The replica drops its link whenever there are no writes for that time."),
        )


def _workers(node: Node) -> str:
    return listed(client_groups(recent_clients(node, commands_in("@blocking") & commands_in("@write"))), 3)


def _saving(checkup: Checkup, node: Node) -> Iterator[tuple[str, Fix]]:
    is_cache = (node.setting("maxmemory-policy") or "").startswith("allkeys")
    if (
        is_cache
        or node.setting("appendonly") != "no"
        or any(n.persists for n, _ in checkup.replicas_of(node))
    ):
        return
    lasting = node.keys - int(sum(counter(node.info, f"db{n}", "expires") for n in node.databases))
    changes = number(node.info.get("rdb_changes_since_last_save"))
    points = [number(word) for word in (node.setting("save") or "").split()]
    age = checkup.time.timestamp() - number(node.info.get("rdb_last_save_time"))
    due = any(
        s <= _UNSAVED_S and (changes >= n or age < s) for s, n in zip(points[::2], points[1::2], strict=False)
    )
    by_job = "cmdstat_bgsave" in node.details.commandstats and age < _UNSAVED_S
    if changes and not due and not by_job and (lasting >= _LASTING_KEYS or (lasting and _workers(node))):
        yield (
            tr(
                '{keys:,} keys never expire, but a crash loses the last {changes:,} changes: appendonly no, save "{save}" '
                "(INFO, CONFIG GET)",
                keys=lasting,
                changes=changes,
                save=node.setting("save"),
            ),
            (
                tr("unless this is a cache, save regularly:"),
                set_and_save(checkup, node, "save", "3600 1 300 100"),
            ),
        )


def _eviction(checkup: Checkup, node: Node) -> Iterator[tuple[str, Fix]]:
    """The rule evicting-jobs reports known queues once keys have been evicted."""
    policy = node.setting("maxmemory-policy") or ""
    evicts = policy.startswith("allkeys") and number(node.setting("maxmemory"))
    if evicts and not node.details.queues and (workers := _workers(node)):
        yield (
            tr(
                "{clients} wait for jobs, but maxmemory-policy {policy} can evict a whole queue (CLIENT LIST)",
                clients=workers,
                policy=policy,
            ),
            tr(
                "give the queues a server with noeviction, or let the cache's keys expire and use volatile-lru"
            ),
        )


def _min_replicas(checkup: Checkup, node: Node) -> Iterator[tuple[str, Fix]]:
    count = number(node.info.get("connected_slaves"))
    if (
        count
        and (node.cluster or checkup.sentinels_of(node))
        and len(checkup.answering) == len(checkup.nodes)
    ):
        replicas = [n for n, _ in checkup.replicas_of(node) if n.setting("min-slaves-max-lag") != "0"]
        if any(number(n.setting("min-slaves-to-write")) >= count for n in replicas):
            yield (
                tr(
                    "after a failover, {count} replicas remain: too few for min-replicas-to-write (CONFIG GET)",
                    count=count - 1,
                ),
                tr(
                    "add a replica, or lower that setting on all servers. Otherwise the new primary refuses writes"
                ),
            )


def _idle_timeout(checkup: Checkup, node: Node) -> Iterator[tuple[str, Fix]]:
    """The timeout spares subscribers and blocked clients. The rule application-errors reports one below a minute."""
    timeout = number(node.setting("timeout"))
    idle = (c for c in node.details.clients if c.get("flags") == "N" and number(c.get("idle")) > timeout / 2)
    if timeout >= 60 and (groups := client_groups(idle)):
        yield (
            tr(
                "timeout {timeout} is about to close idle connections of {clients} (CLIENT LIST)",
                timeout=timeout,
                clients=listed(groups, 3),
            ),
            tr("let their pool test or close its idle connections sooner than that"),
        )
