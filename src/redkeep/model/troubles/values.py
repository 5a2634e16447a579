"""Words for the values in the lines of a host's look."""

from __future__ import annotations

from datetime import datetime

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.copies.kept import KeptCopy
from redkeep.model.copies.lossnotices import cause
from redkeep.model.copies.stale import Stale
from redkeep.model.typed.sizes import human
from redkeep.model.updates.series import SeriesChange


def size(word: str) -> str:
    return human(int(word))


def moment(at: float | str, form: str = "%m-%d %H:%M %Z") -> str:
    """The host's time zone is seldom the reader's."""
    return datetime.fromtimestamp(float(at)).astimezone().strftime(form)


def loss(record: str, reason: str = "", since: str = "0", until: str = "0") -> str:
    """``record`` is the ID of a kept copy. A time of 0 is unknown."""
    host, _, port = record.partition("/")[0].partition(":")
    why, exact = cause(KeptCopy(host, int(port), "", reason)), "%m-%d %H:%M:%S"
    if not int(until):
        return tr("writes may be missing, because {why}", why=why)
    # The times can come from two hosts, whose clocks can differ.
    start, end = sorted([int(since), int(until)])
    if not start:
        return tr(
            "writes before {end} may be missing, because {why}", end=moment(end, f"{exact} %Z"), why=why
        )
    return tr(
        "writes between {start} and {end} may be missing, because {why}",
        start=moment(start, exact),
        end=moment(end, f"{exact} %Z"),
        why=why,
    )


def overdue(_: str, what: str, second: str) -> str:
    if what == "writes":
        return tr("a backup is overdue: new writes were last stored at {time}", time=moment(second))
    if int(second):
        return tr("a backup is overdue: the newest verified one is of {time}", time=moment(second))
    return tr("a backup is overdue: none is verified")


def waiting(_: str, absent: str, end: str, best: str, written: str, *doubt: str) -> str:
    """``absent`` are hosts or servers. ``doubt`` is another replica and the time of its last write; 0 is unknown."""
    exact = "%m-%d %H:%M:%S %Z"

    def copy(node: str, second: str) -> str:
        if not int(second):
            return tr("{node} (data of unknown age)", node=node)
        return tr("{node} (last write: {time})", node=node, time=moment(second, exact))

    text = tr(
        "start {absent} by {time}, because it may have the newest data. Otherwise {best} becomes the primary",
        absent=", ".join(dict.fromkeys(absent.split(","))),
        time=moment(end, exact),
        best=copy(best, written),
    )
    if doubt:
        text += tr(". Redkeep cannot tell whether {other} has newer data than that", other=copy(*doubt))
    return text


def stale_copy(_: str, node: str, since: str, until: str) -> str:
    fact = Stale(int(since), int(until)).text(node)
    return tr(
        "{fact}, so it is not elected. Start the primary's host, or give those writes up: {promote}",
        fact=fact,
        promote=Run("promote", node).conditional,
    )


def out_of_sync(node: str, state: str) -> str:
    return {
        "unlinked": tr("the replica {node} has no link to its primary", node=node),
        "syncing": tr("the replica {node} has been copying its primary's data for minutes", node=node),
        "behind": tr("the replica {node} stays behind its primary", node=node),
    }[state]


def no_failover(_: str, primary: str, why: str) -> str:
    if why == "barred":
        return tr("a failover would not work: no replica may replace {primary}", primary=primary)
    return tr("a failover would not work: too few Sentinels are logged in to {primary}", primary=primary)


def proxy_fault(host: str, fault: str, address: str = "") -> str:
    """``fault`` and ``address`` are from ``hostscripts/lib/proxy.sh``."""
    if fault == "stopped":
        return tr("the proxy on {host} does not answer, so its applications cannot connect", host=host)
    if fault == "moved":
        return tr(
            "containers cannot connect: the proxy on {host} does not listen at Docker's new address {address}",
            host=host,
            address=address,
        )
    return tr("the proxy on {host} reaches no primary, so its applications cannot write", host=host)


def series_changed(host: str, former: str, installed: str, stage: str) -> str:
    if stage != "started":
        return SeriesChange(host, former, installed).fact
    return tr(
        "the package on {host} has changed from {former} to {installed}, and servers there have started with {installed}",
        host=host,
        former=former,
        installed=installed,
    )


def no_room_to_save(host: str, free: int | str, needed: int | str, program: str, held: int | str) -> str:
    return tr(
        "a save no longer fits into the memory of {host}: it needs {needed}, and {free} are free. {program} holds {held}",
        host=host,
        needed=human(int(needed)),
        free=human(int(free)),
        program=program,
        held=human(int(held)),
    )
