"""One message for all news of a look. Its only advice is ``redkeep status``, which sees more than a host does."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime

from redkeep.model.sizes import human
from redkeep.watch.hosts.ledger import KINDS, Trouble, silent_hosts
from redkeep.watch.hosts.settings import Settings, host_in
from redkeep.watch.incidents import Outage
from redkeep.watch.outageerrors import BEGINNINGS
from redkeep.watch.outbox import Wording
from redkeep.watch.texts import Texts

#: A state of ``hostscripts/alerts/servers.sh`` -> the error as the watch has it. The others are the same.
_ERRORS = {"stopped": BEGINNINGS["no-listener"], "silent": BEGINNINGS["timeout"]}
#: The first two are past, and a host learns only minutes later that another one has taken a backup.
_NOT_REPEATED = ("failover", "missing-writes", "backup-lost", "backup-overdue")
#: Maximum number of facts in a message, so that a service's limit never cuts off the advice.
_MAX_FACTS = 8


def wording(texts: Texts, settings: Settings, news: Sequence[Trouble], look: Sequence[Trouble]) -> Wording:
    begun, ended = [each for each in news if not each.ended], [each for each in news if each.ended]
    # A host whose last node falls silent is named as a whole.
    dead = {host_in(each.subject) for each in begun if each.kind == "node-down"} & {
        *silent_hosts(settings, look)
    }
    on_dead = [each for each in look if each.kind == "node-down" and host_in(each.subject) in dead]
    lasting = [
        each
        for each in look
        if each.kind not in _NOT_REPEATED and each.key not in {n.key for n in (*news, *on_dead)}
    ]
    bad, good = [*_facts(texts, settings, begun + on_dead)], [*_recoveries(texts, settings, ended)]
    is_recovery = bool(ended) and all(each.kind == "failover" for each in begun)
    title, *lines = good + bad if is_recovery else bad + good
    lines += [texts.tr("Still: {fact}", fact=fact) for fact in _facts(texts, settings, lasting)]
    lines = lines[:_MAX_FACTS]
    stops_writes = any(each.kind == "no-writes" for each in look)
    if not stops_writes and not ended and any(each.kind == "failover" for each in begun):
        lines.append(texts.sentence(texts.tr("writes work")))
    since = _time(min(each.since for each in (ended if is_recovery else begun)))
    is_whole = is_recovery and not any(each.kind in ("no-writes", "node-down") for each in look)
    if is_whole:
        title = texts.tr("recovered. {summary}", summary=title)
    if is_recovery:
        until = _time(max(each.ended for each in ended))
        lines.append(
            texts.tr("Seen by {host} from {since} to {until}.", host=settings.host, since=since, until=until)
        )
    else:
        lines.append(texts.tr("Seen by {host} at {since}.", host=settings.host, since=since))
    lines.append(texts.tr("What to do: {command}", command=texts.status_command))
    kind = "failure" if stops_writes else "success" if is_whole else "warning"
    return Wording(texts.titled(settings.name, title), "\n".join(lines), kind)


def _by_kind(troubles: Sequence[Trouble]) -> Iterator[tuple[str, list[Trouble]]]:
    return ((kind, found) for kind in KINDS if (found := [each for each in troubles if each.kind == kind]))


def _facts(texts: Texts, settings: Settings, troubles: Sequence[Trouble]) -> Iterator[str]:
    for kind, found in _by_kind(troubles):
        if kind == "no-writes":
            yield texts.no_writes(_shards(found))
            down = {each.subject for each in troubles if each.kind == "node-down"}
            if not down.intersection(each.values[0] for each in found):
                yield _cause(texts, {each.values[0]: each.values[1] for each in found})
        elif kind == "node-down":
            hosts = silent_hosts(settings, found)
            yield from (texts.tr("the host {host} does not answer", host=host) for host in hosts)
            nodes = (each for each in found if host_in(each.subject) not in hosts)
            yield from (_cause(texts, {each.subject: each.values[0]}) for each in nodes)
        elif kind == "missing-writes":
            records = texts.names([each.subject for each in found])
            yield texts.tr("some writes may be missing (record {records})", records=records)
        else:
            yield from (_fact(texts, each) for each in found)


def _fact(texts: Texts, trouble: Trouble) -> str:
    match trouble.kind, *trouble.values:
        case "failover", old:
            return texts.tr("failover: {new} took over from {old}", new=trouble.subject, old=old)
        case "memory-full", node, used, limit:
            sizes = {"used": human(int(used)), "limit": human(int(limit))}
            return texts.tr("the memory of {node} is nearly full ({used} of {limit})", node=node, **sizes)
        case "disk-full", free, size:
            sizes = {"free": human(int(free)), "size": human(int(size))}
            return texts.tr(
                "the disk of {host} is nearly full ({free} of {size} free)", host=trouble.subject, **sizes
            )
        case "backup-lost", _:
            return texts.tr("the store has lost a verified backup")
        case "backup-overdue", "writes", second:
            return texts.tr(
                "a backup is overdue: new writes were last stored at {time}", time=_time(int(second))
            )
        case "backup-overdue", "snapshot", second if int(second):
            return texts.tr(
                "a backup is overdue: the newest verified one is of {time}", time=_time(int(second))
            )
    return texts.tr("a backup is overdue: none is verified")


def _recoveries(texts: Texts, settings: Settings, troubles: Sequence[Trouble]) -> Iterator[str]:
    members = {node.name for node in settings.nodes}
    for kind, found in _by_kind(troubles):
        if kind == "no-writes":
            yield texts.tr("Writes to {shards} work again", shards=texts.shards(_shards(found)))
        elif kind == "node-down":
            if back := [each for each in found if each.subject in members]:
                yield texts.tr("Answering again: {nodes}", nodes=_nodes(texts, back))
            if removed := [each for each in found if each.subject not in members]:
                yield texts.tr("No longer in the deployment: {nodes}", nodes=_nodes(texts, removed))
        elif kind == "missing-writes":
            yield texts.tr("The notice of missing writes on {nodes} has ended", nodes=_nodes(texts, found))
        elif kind == "disk-full":
            yield texts.tr("The disk of {host} has room again", host=found[0].subject)
        elif kind == "memory-full":
            yield texts.tr("The memory of {shards} has room again", shards=texts.shards(_shards(found)))
        elif kind == "backup-lost":
            yield texts.tr("The store has a new verified backup")
        else:
            yield texts.tr("No backup is overdue any more")


def _cause(texts: Texts, states: dict[str, str]) -> str:
    return texts.cause(
        [Outage(0, 0.0, "", errors={node: _ERRORS.get(state, state) for node, state in states.items()})]
    )


def _shards(troubles: Sequence[Trouble]) -> set[int]:
    return {int(each.subject) for each in troubles}


def _nodes(texts: Texts, troubles: Sequence[Trouble]) -> str:
    return texts.names(sorted({each.subject.partition("/")[0] for each in troubles}))


def _time(at: float) -> str:
    """The host's time zone is seldom the reader's."""
    return f"{datetime.fromtimestamp(at).astimezone():%m-%d %H:%M %Z}"
