"""Rules on keys that disappear: by FLUSHALL and FLUSHDB, and by eviction long before their expiry."""

from __future__ import annotations

import re
from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import change_user_commands, set_and_save
from redkeep.doctor.rulehelpers.memoryusers import largest_user
from redkeep.doctor.rulehelpers.risingerrors import clients_of
from redkeep.messages import tr, tr_in
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.nodedetails import FLUSH
from redkeep.model.doctor.usage import Usage, counter
from redkeep.model.logs.timeline import client_of, flushes
from redkeep.model.typed.sizes import duration, human

#: Maximum age of a flush that is reported although the server has keys again.
_RECENT_S = 900
#: Flushes are a habit of an application if there are this many, and on average one in each hour.
_MANY_FLUSHES, _HOUR_S = 3, 3600


@rule("data-flushed", "info")
def data_flushed(checkup: Checkup) -> Iterator[FindingDraft]:
    """One flush is an error only if the server is still empty, because most flushes clear a cache."""
    for node, view in checkup.primaries:
        count, uptime = node.details.flush_count, number(view.info.get("uptime_in_seconds"))
        rises = {name: int(node.usage.rise(f"cmdstat_{name.lower()}")) if node.usage else 0 for name in FLUSH}
        now, last = sum(rises.values()) if count else 0, next(iter(flushes(node)), None)
        often = count >= max(_MANY_FLUSHES, uptime / _HOUR_S)
        if not count or (view.keys and not (now or often) and (last is None or last.seconds_ago > _RECENT_S)):
            continue
        name = max(
            FLUSH, key=lambda n: (rises[n], counter(node.details.commandstats, f"cmdstat_{n.lower()}"))
        )
        sender = clients_of(node, [name.lower()]) if now else ""
        by = tr(
            "by {command} from {client}", command=name, client=sender or tr("a client that has disconnected")
        )
        if last and not sender:
            by = tr(
                "by {command} {duration} ago from {client}",
                command=last.name,
                duration=duration(last.seconds_ago),
                client=client_of(last),
            )
        during = tr(", and {now} during this check", now=now) if now else ""
        times = tr_in("count", "once") if count == 1 else tr("{count} times", count=count)
        yield FindingDraft(
            node.name,
            tr(
                "all keys were deleted, {by}; {times} in the {uptime} since the server started{during} (INFO "
                "commandstats, CLIENT LIST, SLOWLOG)",
                by=by,
                times=times,
                uptime=duration(uptime),
                during=during,
            ),
            _flush_fix(checkup, node, known=bool(last or sender)),
            severity="error" if not view.keys else "warning" if now or often else "info",
            past=not now,
        )


def _flush_fix(checkup: Checkup, node: Node, *, known: bool) -> Fix:
    to_find = () if known else (tr("after that, ACL LOG shows which client tries it"),)
    if checkup.spec:
        return (
            tr(
                "if you need the keys, restore a backup ({restore}). To deny flushes to applications, write "
                "`application: {{deny: [flushall, flushdb]}}` into the deployment file, then run {apply}",
                restore=Run("restore").conditional,
                apply=Run("apply"),
            ),
            Run("backup list"),
            *to_find,
        )
    return (
        tr(
            "if you need the keys, do not restart the server: {explain} shows how to recover them. To deny "
            "flushes to applications from now on:",
            explain=Run("explain", "data-flushed"),
        ),
        *change_user_commands(checkup, node, "default", "-flushall", "-flushdb"),
        *to_find,
    )


#: Fewer evictions between two readings give no usable rate.
_MIN_EVICTIONS = 10
#: Keys are evicted early if they stay for less than this fraction of their time to live.
_EARLY = 0.1
#: Names of keys that an application cannot compute again.
_NOT_A_CACHE = re.compile(r"sess|token|cart|(?<![a-z])lock", re.IGNORECASE)


@rule("evicting-early", "warning")
def evicting_early(checkup: Checkup) -> Iterator[FindingDraft]:
    """Eviction is normal for a cache that answers reads. Job queues are left to the rule evicting-jobs."""
    for node, view in checkup.servers:
        if not (usage := node.usage) or usage.rise("evicted_keys") < _MIN_EVICTIONS or node.details.queues:
            continue
        policy, limit = view.info.get("maxmemory_policy", ""), human(number(view.info.get("maxmemory")))
        evicts = tr(
            "it evicts {rate:.0f} keys a second at maxmemory {limit} ({policy})",
            rate=usage.rate("evicted_keys"),
            limit=limit,
            policy=policy,
        )
        if view.role == "replica":
            if node.setting("replica-ignore-maxmemory") == "no":
                fix = set_and_save(checkup, node, "replica-ignore-maxmemory", "yes")
                why = tr("The replica loses keys that its primary has. After a failover, they are gone.")
                yield FindingDraft(
                    node.name, tr("{evicts}, although it is a replica (INFO stats)", evicts=evicts), fix, why
                )
            continue
        expiring, ttl_s = _expiring_keys(usage)
        candidates = expiring if policy.startswith("volatile") else view.keys
        stay_s = candidates / usage.rate("evicted_keys")
        sampled = [sample.key for sample in node.details.samples]
        precious = [key for key in sampled if _NOT_A_CACHE.search(key)]
        is_cache = len(precious) * 10 <= len(sampled)
        if expiring * 10 < candidates or stay_s >= ttl_s * _EARLY:
            continue
        if is_cache and usage.rise("keyspace_hits") >= usage.rise("keyspace_misses") / 2 > 0:
            continue
        if is_cache and usage.rise("keyspace_hits") >= usage.rise("evicted_keys"):
            continue
        evidence = tr(
            "{evicts}: keys stay for about {stay}, but should live for {ttl}",
            evicts=evicts,
            stay=duration(stay_s),
            ttl=duration(ttl_s),
        )
        advice = tr("raise maxmemory, or store less. {keys} shows what fills the memory", keys=Run("keys"))
        if candidates * 2 < view.keys:
            evidence += tr(
                ". Only {expiring} of {keys} keys have an expiry and can be evicted",
                expiring=expiring,
                keys=view.keys,
            )
            advice = tr("give the other keys an expiry, or delete them. Or {advice}", advice=advice)
        if not is_cache:
            evidence += tr(". Keys such as {key} are among them", key=precious[0][:60])
        yield FindingDraft(
            node.name,
            tr(
                "{evidence} (INFO stats, INFO keyspace){largest}",
                evidence=evidence,
                largest=largest_user(node),
            ),
            advice,
        )


def _expiring_keys(usage: Usage) -> tuple[int, float]:
    """Returns the number of keys with an expiry, and the average of their remaining time to live in seconds."""
    databases = [name for name in usage.second if name[:2] == "db" and name[2:].isdecimal()]
    count = sum(usage.now(name, "expires") for name in databases)
    total_ms = sum(usage.now(name, "expires") * usage.now(name, "avg_ttl") for name in databases)
    return int(count), total_ms / count / 1000 if count else 0.0
