"""Rules on what takes much of the memory, with or without maxmemory: keys, queues, clients, scripts and waste."""

from __future__ import annotations

import re
from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import restart_advice, set_and_save
from redkeep.doctor.rulehelpers.memoryusers import (
    client_bytes,
    clients_bytes,
    clients_evidence,
    crowded_group,
    is_nearly_full,
    key_text,
    large_clients,
    pattern_text,
    scripts_evidence,
    subscriptions_text,
    tracking_text,
    unacknowledged,
    unexplained_text,
)
from redkeep.doctor.rulehelpers.usagetexts import keys_command, per_second
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.usage import Usage
from redkeep.model.memory.contents import KeyTrend, LargeKey, MemoryUse, Pattern
from redkeep.model.typed.sizes import duration, human
from redkeep.observe.usage.bottlenecks import blocking_calls, expensive_command, heavy_traffic
from redkeep.observe.usage.memory import process_memory
from redkeep.observe.usage.servertime import categories, own_work

_MIB = 1 << 20
#: One user dominates if it has this share of the keys' memory, or of maxmemory.
_DOMINANT = 0.25
#: A key is big from the first size if it dominates, and always from the second size or this number of elements.
_BIG_BYTES, _ALWAYS_BIG_BYTES, _ALWAYS_BIG_ELEMENTS = 16 * _MIB, 100 * _MIB, 1_000_000
#: A smaller queue can be a burst that the workers are about to take. A longer one is reported even if it stands still.
_QUEUE_BYTES, _QUEUE_ELEMENTS, _STUCK_ELEMENTS = 4 * _MIB, 20_000, 100_000
_QUEUE_NAME = re.compile(r"queue|celery|job|task|wait|pending|logstash|beat|outbox", re.IGNORECASE)

_SPLIT = {
    "string": tr("split the value, or keep it in another store"),
    "list": tr("check that its consumers run, or limit its length with LTRIM"),
    "stream": tr("limit its length with XADD ... MAXLEN or XTRIM"),
    "zset": tr("remove old members with ZREMRANGEBYSCORE, or split it into many keys"),
}


def _measured(checkup: Checkup) -> Iterator[tuple[Node, MemoryUse]]:
    return ((node, node.details.memory) for node, _ in checkup.primaries if node.details.memory)


def _dominates(size: int, use: MemoryUse) -> bool:
    return size >= (use.bytes + use.unexplained) * _DOMINANT


def _takes_the_limit(size: int, use: MemoryUse) -> bool:
    return use.process is not None and 0 < use.process.limit * _DOMINANT <= size


def _is_backlog(trend: KeyTrend) -> bool:
    key, elements = trend.key, trend.key.elements or 0
    if key.type not in ("list", "stream") or (key.bytes < _QUEUE_BYTES and elements < _QUEUE_ELEMENTS):
        return False
    if key.type == "stream":
        return trend.growth > 0 or max(map(sum, trend.groups.values()), default=0) >= _STUCK_ELEMENTS / 2
    is_long = elements >= _STUCK_ELEMENTS or key.bytes >= _BIG_BYTES
    return trend.growth > 0 or (is_long and _QUEUE_NAME.search(key.key) is not None)


def _backlogs(use: MemoryUse) -> list[KeyTrend]:
    return [trend for trend in use.trends if _is_backlog(trend) or unacknowledged(trend.key, use)]


@rule("queue-growing", "warning", needs=("keys",))
def queue_growing(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, use in _measured(checkup):
        for trend in _backlogs(use):
            evidence = key_text(trend.key, use)
            if unacknowledged(trend.key, use):
                yield FindingDraft(
                    node.name,
                    tr("{evidence} (MEMORY USAGE, XINFO GROUPS)", evidence=evidence),
                    tr(
                        "let the consumers send XACK for each entry, or read with NOACK. Acknowledge the old entries too: "
                        "XPENDING lists them"
                    ),
                    why=tr(
                        "The server remembers each entry that a consumer has read until it is acknowledged. Trimming "
                        "the stream does not free that memory."
                    ),
                )
                continue
            evidence += (
                tr(". It grows by {rate} a second", rate=per_second(trend.growth)) if trend.growth else ""
            )
            behind = [
                tr(
                    "the group {name} has not read {unread:,} entries, and not acknowledged {pending:,}",
                    name=name[:60],
                    unread=unread,
                    pending=pending,
                )
                for name, (unread, pending) in sorted(trend.groups.items(), key=lambda group: -sum(group[1]))
                if unread + pending >= (trend.key.elements or 0) / 10
            ]
            evidence += f"; {listed(behind, 2, '; ')}" if behind else ""
            fix = tr(
                "start its consumers, or add more. If it is a log that has no consumer, limit its length with LTRIM"
            )
            if trend.key.type == "stream":
                fix = tr("limit its length with XADD ... MAXLEN ~ N, or XTRIM. XACK does not delete an entry")
                fix = tr("check that the consumers run and send XACK. Then {fix}", fix=fix) if behind else fix
            yield FindingDraft(node.name, tr("{evidence} (MEMORY USAGE)", evidence=evidence), fix)


def _is_big(key: LargeKey, use: MemoryUse) -> bool:
    grows = any(trend.key == key and trend.growth for trend in use.trends)
    return (
        key.bytes >= _ALWAYS_BIG_BYTES
        or (key.elements or 0) >= _ALWAYS_BIG_ELEMENTS
        or crowded_group(key, use) is not None
        or (key.bytes >= _BIG_BYTES / (2 if grows else 1) and _dominates(key.bytes, use))
        or (key.bytes >= _MIB and _takes_the_limit(key.bytes, use))
    )


def _is_read_in_parts(node: Node, key: LargeKey) -> bool:
    """Whether the key is large by design, like a leaderboard: it fits, and the reads of its type are cheap."""
    process = process_memory(node.info)
    if (
        key.type not in ("zset", "hash", "set")
        or 0 < process.limit * _FILLING <= process.used
        or not node.usage
    ):
        return False
    kinds = {"read", "sortedset" if key.type == "zset" else key.type}
    is_read = any(kinds <= categories(command.name) for command in own_work(node))
    is_slow = expensive_command(node) or any(
        c.key.decode(errors="replace") == key.key for c in blocking_calls(node)
    )
    return is_read and not (is_slow or heavy_traffic(node.usage))


@rule("big-key", "warning", needs=("keys",))
def big_key(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, use in _measured(checkup):
        queues = [trend.key for trend in _backlogs(use)]
        big = [key for key in use.largest if key not in queues and _is_big(key, use)]
        if not big and not queues:  # several keys of one kind, none of which dominates alone
            large = [key for key in use.largest if key.bytes >= _BIG_BYTES / 2]
            together = sum(key.bytes for key in large)
            big = large if together >= 2 * _BIG_BYTES and _dominates(together, use) else []
        if big:
            growth = next((trend.growth for trend in use.trends if trend.key == big[0]), 0)
            evidence = key_text(big[0], use) + (
                tr(". It grows by {rate} a second", rate=per_second(growth)) if growth else ""
            )
            others = listed((f"{key.key[:60]} ({human(key.bytes)})" for key in big[1:]), 3)
            advice = _SPLIT.get(big[0].type, tr("remove old elements, or split it into many keys"))
            if crowded_group(big[0], use):
                advice = tr(
                    "give each consumer a name that stays the same, and remove old ones with XGROUP DELCONSUMER"
                )
            yield FindingDraft(
                node.name,
                evidence
                + (tr(". Also large: {others}", others=others) if others else "")
                + tr(" (MEMORY USAGE)"),
                (
                    tr(
                        "{advice}. If you do not need the key, delete it with UNLINK, because DEL blocks the server. To "
                        "see all large keys:",
                        advice=advice,
                    ),
                    keys_command(checkup, node, "--all"),
                ),
                severity="info" if not growth and all(_is_read_in_parts(node, key) for key in big) else None,
            )
        elif use.unexplained >= max(2 * _BIG_BYTES, use.bytes) and not (
            subscriptions_text(node) or tracking_text(node)
        ):
            fix = tr("this measures every key, and names the largest:"), keys_command(checkup, node, "--all")
            yield FindingDraft(
                node.name, tr("{evidence} (MEMORY USAGE, INFO memory)", evidence=unexplained_text(use)), fix
            )


#: Keys without an expiry matter from this size, or when the memory is this full.
_LEAK_BYTES, _FILLING = 16 * _MIB, 0.75
#: If this share of a pattern's keys expires, the others were probably meant to. SET without EX removes an expiry.
_MEANT_TO_EXPIRE = 0.02
#: At this rate, a server gains almost two million keys a day.
_LEAK_KEYS_PER_S = 20
#: A weekly job would have used its keys within this time.
_UNUSED_S = 8 * 86400
#: Words in the names of keys that are needed only for a while.
_TEMPORARY = re.compile(
    r"cache|sess|(?<![a-z])(?:te?mp|lock|otp|csrf|nonce|rate)(?![a-z])|token|captcha|ratelimit|throttle|idempoten|"
    r"dedup|task-meta|result|^bull:|^rq:job|horizon|transient",
    re.IGNORECASE,
)


@rule("keys-without-expiry", "warning", needs=("keys",))
def keys_without_expiry(checkup: Checkup) -> Iterator[FindingDraft]:
    """A database keeps its keys for good. So there must be a sign that these keys should not stay, or will not fit."""
    for node, use in _measured(checkup):
        process, policy = process_memory(node.info), node.info.get("maxmemory_policy", "")
        if process.limit and policy.startswith("allkeys"):
            continue
        limit = process.limit or number(node.info.get("total_system_memory"))
        for pattern in use.patterns[:4]:
            size = pattern.bytes_without_expiry or 0
            if sign := _sign_of_late_expiry(node, pattern, use, limit):
                advice = tr(
                    "let the application set a shorter time, and check its unit: EX, SETEX and EXPIRE take seconds, not "
                    "milliseconds or a date. Then shorten that of the existing keys. To see all patterns:"
                )
                evidence = tr(
                    "{pattern}. {sign} (MEMORY USAGE, PTTL)", pattern=pattern_text(pattern, use), sign=sign
                )
                why = tr("These keys expire too late to keep the memory from becoming full.")
                yield FindingDraft(node.name, evidence, (advice, keys_command(checkup, node)), why)
                break
            if (pattern.without_expiry or 0) < 100 or not _dominates(size, use):
                continue
            if 0 < limit * _FILLING <= process.used and not (is_nearly_full(node) and policy == "noeviction"):
                room = (
                    tr(
                        "maxmemory {limit}, and {policy} does not evict them",
                        limit=human(limit),
                        policy=policy,
                    )
                    if process.limit
                    else tr("the host's memory")
                )
                sign = tr("The server uses {share:.0%} of {room}", share=process.used / limit, room=room)
            elif not (
                sign := _sign_of_a_leak(node, pattern)
                if size >= _LEAK_BYTES or _takes_the_limit(size, use)
                else ""
            ):
                continue
            yield FindingDraft(
                node.name,
                tr("{pattern}. {sign} (MEMORY USAGE, PTTL)", pattern=pattern_text(pattern, use), sign=sign),
                (
                    tr(
                        "Bull keeps finished jobs: set removeOnComplete and removeOnFail, and remove the old ones with "
                        "queue.clean(). To see all patterns:"
                    )
                    if re.search(r"\bbull}?:", pattern.pattern)
                    else tr(
                        "let the application set an expiry with each write (SET ... EX, or EXPIRE). Then give one to the "
                        "existing keys, or delete them. To see all patterns:"
                    ),
                    keys_command(checkup, node),
                ),
            )
            break


#: A time to live from which growth is extrapolated, which is less than a minute in milliseconds; and one that is a mistake.
_LONG_TTL_S, _ENDLESS_TTL_S = 12 * 3600, 3 * 365 * 86400


def _sign_of_late_expiry(node: Node, pattern: Pattern, use: MemoryUse, limit: int) -> str:
    """Keys with an expiry are no danger if the server may evict them."""
    ttl_s, process, usage = pattern.ttl_seconds or 0, process_memory(node.info), node.usage
    if process.limit and node.info.get("maxmemory_policy") != "noeviction":
        return ""
    is_large = pattern.bytes >= _LEAK_BYTES or _takes_the_limit(pattern.bytes, use)
    if ttl_s < _LONG_TTL_S or pattern.without_expiry or pattern.keys < 100 or is_nearly_full(node):
        return ""
    if not (is_large and _dominates(pattern.bytes, use)):
        return ""
    if ttl_s >= _ENDLESS_TTL_S:
        return tr("That is as good as never")
    gain = sum(usage.rate(name, "expires") for name in _databases(usage)) if usage else 0.0
    needed = int(gain * ttl_s * pattern.bytes / pattern.keys)
    if usage and gain >= max(_LEAK_KEYS_PER_S / 4, 4 * usage.rate("expired_keys")) and 0 < limit < needed / 2:
        return tr(
            "The server gains {rate} keys a second. In {ttl}, that makes {needed}, but {room}",
            rate=per_second(gain),
            ttl=duration(ttl_s),
            needed=human(needed),
            room=tr("maxmemory is {size}", size=human(limit))
            if process.limit
            else tr("the host has {size}", size=human(limit)),
        )
    return ""


def _databases(usage: Usage) -> list[str]:
    return [name for name in usage.second if name[:2] == "db" and name[2:].isdecimal()]


def _sign_of_a_leak(node: Node, pattern: Pattern) -> str:
    if pattern.keys * _MEANT_TO_EXPIRE <= pattern.keys - (pattern.without_expiry or 0):
        return tr("The others have probably lost their expiry: SET without EX or KEEPTTL removes it")
    if _TEMPORARY.search(pattern.pattern):
        return tr("Their name says that they are temporary, but nothing deletes or evicts them")
    if (pattern.idle_seconds or 0) >= _UNUSED_S and not process_memory(node.info).limit:
        return tr("No application seems to need them, and the server has no maxmemory")
    if (usage := node.usage) and not process_memory(node.info).limit and usage.rise("used_memory"):
        rate = sum(usage.rate(name, "keys") - usage.rate(name, "expires") for name in _databases(usage))
        if rate >= _LEAK_KEYS_PER_S:
            return tr(
                "The server gains {rate} keys without an expiry a second, and has no maxmemory",
                rate=per_second(rate),
            )
    return ""


#: Buffers of clients matter from the first size if they dominate, and always from the second.
_BUFFER_BYTES, _ALWAYS_BUFFER_BYTES = 16 * _MIB, 128 * _MIB


@rule("client-buffers", "warning")
def client_buffers(checkup: Checkup) -> Iterator[FindingDraft]:
    """The small buffers of very many connections are left to the rule too-many-connections."""
    for node, view in checkup.servers:
        size, limit = sum(map(client_bytes, large_clients(node))), process_memory(node.info).limit
        if is_nearly_full(node) and clients_bytes(node) > limit / 2:
            continue  # memory-full names them
        if size >= _ALWAYS_BUFFER_BYTES or (size >= _BUFFER_BYTES and size >= view.memory * _DOMINANT):
            evidence, fix = clients_evidence(checkup, node)
            yield FindingDraft(node.name, f"{evidence[0].lower()}{evidence[1:]}", fix)


#: An application has a few dozen scripts. Redis 7.4 and Valkey 8 keep at most 500 scripts of EVAL.
_MANY_SCRIPTS, _SCRIPT_BYTES = 400, 4 * _MIB


@rule("script-cache", "warning")
def script_cache(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, _ in checkup.servers:
        process, count = process_memory(node.info), number(node.info.get("number_of_cached_scripts"))
        if is_nearly_full(node) and number(node.info.get("used_memory_scripts")) > process.limit / 2:
            continue  # memory-full names them
        if count >= _MANY_SCRIPTS and process.scripts >= _SCRIPT_BYTES:
            evidence, fix = scripts_evidence(checkup, node)
            yield FindingDraft(node.name, tr("{evidence} (INFO memory)", evidence=evidence), fix)


#: Waste matters from this size, if it is also half of the used memory. A process has about 10 MiB of code.
_WASTE_BYTES = 48 * _MIB


@rule("memory-fragmented", "warning")
def memory_fragmented(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, _ in checkup.servers:
        process, allocator = process_memory(node.info), node.info.get("mem_allocator", "")
        waste = process.fragmentation
        if allocator.startswith("jemalloc") and node.setting("jemalloc-bg-thread") != "no":
            # jemalloc returns empty pages within seconds. Only pages that are partly used stay.
            waste = min(waste, number(node.info.get("allocator_frag_bytes"), waste))
        if waste < max(_WASTE_BYTES, process.used / 2) or number(node.info.get("active_defrag_running")):
            continue
        peak = number(node.info.get("used_memory_peak"))
        after = tr(", after a peak of {peak}", peak=human(peak)) if peak > process.used * 1.5 else ""
        yield FindingDraft(
            node.name,
            tr(
                "fragmentation wastes {waste}: the process has {resident}, but uses only "
                "{used}{after} (INFO memory)",
                waste=human(waste),
                resident=human(process.resident),
                used=human(process.used),
                after=after,
            ),
            _defragment_fix(checkup, node, waste),
        )


def _defragment_fix(checkup: Checkup, node: Node, waste: int) -> Fix:
    restart = tr(
        "new keys will use this memory. To give it back to the host, {restart}",
        restart=restart_advice(checkup),
    )
    # activedefrag needs the engine's own jemalloc. Packages of distributions link to that of the system, and refuse it.
    packaged = node.info.get("executable", "").startswith("/usr/bin/")
    if not node.persists and not checkup.has_replicas(node) and node.role == "primary":
        restart += tr(". This server saves nothing, so first run SAVE, or its keys are lost")
    if packaged or not node.info.get("mem_allocator", "").startswith("jemalloc"):
        return restart
    threshold = number(node.setting("active-defrag-ignore-bytes"))
    return (
        tr("let the server move its values together, which takes some processor time:"),
        *(
            [set_and_save(checkup, node, "active-defrag-ignore-bytes", "32mb")]
            if threshold > waste / 2
            else []
        ),
        set_and_save(checkup, node, "activedefrag", "yes"),
        tr("if this build refuses that: {restart}", restart=restart),
    )
