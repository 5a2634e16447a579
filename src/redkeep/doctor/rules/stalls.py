"""Rules on time that a server loses outside of commands: to expiry, to forks, and to its host."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import set_and_save
from redkeep.doctor.rulehelpers.usagetexts import measured, per_second, short_time
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.doctor.usage import HostPressure, Usage
from redkeep.model.typed.sizes import duration, human
from redkeep.observe.usage.bottlenecks import (
    MIB,
    RECENT_S,
    cost,
    expensive_command,
    expires_much,
    is_starved,
    recent_slow_commands,
    waits_for_disk,
)
from redkeep.observe.usage.servertime import expiry_share, processor_share, stalled_share

_SPREAD_TTL = tr("add a random part to each TTL, so that the keys do not expire at the same moment")


@rule("mass-expiry", "warning", needs=("load",))
def mass_expiry(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, usage in measured(checkup):
        spent_s, uptime = usage.now("expire_cycle_cpu_milliseconds") / 1000, usage.now("uptime_in_seconds")
        expired, capped = usage.now("expired_keys"), usage.now("expired_time_cap_reached_count")
        longest_s = max(node.details.stalls.get(event, 0) for event in ("expire-cycle", "expire-del")) / 1000
        # Looking for expired keys takes a server about 0.02 % of its time even if there are none.
        few_large = expired and spent_s >= max(0.3, uptime / 500) and spent_s / expired >= 0.005
        if (few_large or longest_s >= 0.3) and node.setting("lazyfree-lazy-expire") != "yes":
            spent = (
                tr("{seconds:.1f} s for only {expired:,.0f} keys", seconds=spent_s, expired=expired)
                if few_large
                else short_time(longest_s)
            )
            source = tr("expire_cycle_cpu_milliseconds of INFO") if few_large else "LATENCY LATEST"
            fix: Fix = (
                tr("free expired keys in the background:"),
                set_and_save(checkup, node, "lazyfree-lazy-expire", "yes"),
            )
            evidence = tr(
                "large keys expired, and deleting them blocked all clients: {spent} ({source})",
                spent=spent,
                source=source,
            )
            yield FindingDraft(node.name, evidence, fix, past=not expires_much(usage))
        elif expires_much(usage):
            share = (
                tr("expiry takes {share:.0%} of the server's time", share=expiry_share(usage))
                if expiry_share(usage)
                else tr("expiry is at its limit")
            )
            like = tr(", such as {keys}", keys=listed(usage.expiring)) if usage.expiring else ""
            evidence = tr(
                "{load}: {rate} keys expire each second{like} (INFO stats)",
                load=share,
                rate=per_second(usage.rate("expired_keys")),
                like=like,
            )
            yield FindingDraft(node.name, evidence, _SPREAD_TTL)
        elif capped >= max(20, uptime / 20) and expired >= 100_000:  # a server checks ten times a second
            evidence = tr(
                "keys expire in bursts: {expired:,.0f} in {uptime}, and {capped:,.0f} times expiry took all "
                "the time that it may take (expired_time_cap_reached_count of INFO)",
                expired=expired,
                uptime=duration(uptime),
                capped=capped,
            )
            yield FindingDraft(node.name, evidence, _SPREAD_TTL, past=True)


#: A fork that takes this long is reported. With little memory it is short, unless the host was slow at that moment.
_SLOW_FORK_S, _MIN_FORK_BYTES = 0.1, 256 * MIB


@rule("fork-slow", "warning")
def fork_slow(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, usage in measured(checkup):
        seconds, memory = usage.now("latest_fork_usec") / 1e6, int(usage.now("used_memory_rss"))
        if seconds < _SLOW_FORK_S or memory < _MIN_FORK_BYTES:
            continue
        forks = usage.now("total_forks")
        count = (
            tr(
                "; {forks:,.0f} forks in {uptime}",
                forks=forks,
                uptime=duration(usage.now("uptime_in_seconds")),
            )
            if forks > 1
            else ""
        )
        frequent = forks > 1 and usage.now("uptime_in_seconds") / forks < 3600
        yield FindingDraft(
            node.name,
            tr(
                "the last fork, for a snapshot or a rewrite, blocked all clients for {duration}, with "
                "{memory} of memory{forks} (latest_fork_usec of INFO)",
                duration=short_time(seconds),
                memory=human(memory),
                forks=count,
            ),
            tr(
                "take snapshots less often or only on a replica, or spread the data over more and smaller servers"
            ),
            severity=None if frequent or seconds >= 0.5 else "info",
            past=not usage.rise("total_forks"),
        )


_GIVE_TIME = tr(
    "give the server a processor of its own: raise the CPU limit of its container or unit, move other programs away, "
    "or use an instance type without CPU credits"
)


@rule("host-starved", "warning", needs=("load",))
def host_starved(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, usage in measured(checkup):
        cheap = [c for c in recent_slow_commands(node) if cost(node, c) == "cheap"]
        slowest = max(cheap, key=lambda c: c.seconds, default=None)
        example = (
            tr(
                "{command}, which has little to do, took {duration}",
                command=slowest.name,
                duration=short_time(slowest.seconds),
            )
            if slowest
            else ""
        )
        throttled = usage.pressure is not None and usage.pressure.throttled >= 0.2
        if is_starved(usage) and (throttled or not (expensive_command(node) or waits_for_disk(node))):
            yield _starved_now(node, usage, example)
        elif (total := sum(c.seconds for c in cheap if c.seconds >= 0.1)) >= 1:
            evidence = tr(
                "the host stopped the server for at least {total:.1f} s in the last {period}: {example} "
                "(SLOWLOG GET)",
                total=total,
                period=duration(RECENT_S),
                example=example,
            )
            yield FindingDraft(node.name, evidence, _GIVE_TIME, severity="info", past=True)


def _starved_now(node: Node, usage: Usage, example: str) -> FindingDraft:
    longest = short_time(max([usage.round_trip, *usage.waits]))
    evidence = tr(
        "the server gets too little processor time: a PING waits up to {longest}, and "
        "{stalled:.0%} of the time, while the server runs for only {running:.0%}",
        longest=longest,
        stalled=stalled_share(usage, 0.02),
        running=processor_share(usage),
    )
    reason, fix = _reason(usage.pressure) if usage.pressure else ("", "")
    if reason or example:
        return FindingDraft(
            node.name, ". ".join(filter(None, [evidence, reason, example])), fix or _GIVE_TIME
        )
    if usage.pressure is None:
        fix = tr(". To see which it is, run redkeep check on that host, or with --ssh")
    return FindingDraft(
        node.name,
        tr("{evidence}. A network that loses packets looks the same", evidence=evidence),
        _GIVE_TIME + fix,
    )


def _reason(host: HostPressure) -> tuple[str, str]:
    """Returns what the host's counters show, and the advice for it."""
    if host.throttled >= 0.1:
        limit = tr(" of {limit:.2g} processors", limit=host.limit) if host.limit else ""
        return (
            tr(
                "Its CPU limit{limit} stops it {throttled:.0%} of the time (throttled in cpu.stat)",
                limit=limit,
                throttled=host.throttled,
            ),
            tr(
                "raise or remove the CPU limit: CPUQuota of its unit, --cpus of Docker, or limits.cpu of Kubernetes"
            ),
        )
    if host.stopped:
        return (
            tr("A signal stops the process (state T)"),
            tr("end the program that sends it SIGSTOP, such as cpulimit"),
        )
    if host.page_faults >= 20:
        return (
            tr("It reads {page_faults:,.0f} pages a second from swap", page_faults=host.page_faults),
            tr("add memory to the host, or lower maxmemory, so that the server needs no swap"),
        )
    if host.stolen >= 0.15:
        return (
            tr("The hypervisor takes {stolen:.0%} of the host's time (steal)", stolen=host.stolen),
            tr("use an instance type with dedicated processors and without CPU credits"),
        )
    if host.waiting >= 0.2:
        busiest = (
            tr("; the busiest other process is {neighbour}", neighbour=host.neighbour)
            if host.neighbour
            else ""
        )
        return (
            tr(
                "It waits for a free processor {waiting:.0%} of the time{busiest}",
                waiting=host.waiting,
                busiest=busiest,
            ),
            tr("move the other programs to another host, lower their priority, or add processors"),
        )
    return "", ""
