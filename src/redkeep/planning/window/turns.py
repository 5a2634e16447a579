"""Which host may work in a window. Each host decides from the notices of all hosts.

A host has one vote, which it stores on its disk. It holds the operator's lock while the vote is given. A host works
only while all hosts vote for its ticket, and it takes back its own vote only after its work. So no time limit and no
clock decides that two hosts never work at once. The other hosts take back their votes after a time limit, so that the
owner's commands work again.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.typed.sizes import duration

#: How far a turn is. The voters repeat it, and the holder begins a step only after they have.
Step = Literal["", "ask", "install", "restart", "reboot", "finish"]

#: Seconds for which the holder may be silent: in a reboot (as in ``run/steps/restarts/reboot.py``), and in any other step.
REBOOT_SECONDS, SILENT_SECONDS = 600, 90
#: Seconds for which any other host may be silent. That is no planned change, and the locks hold back the alerts.
_VOTER_SECONDS = 45
#: Seconds after which a turn is over for the voters, whatever the holder says.
TURN_SECONDS = 1800


@dataclass
class Outcome:
    """How a turn has ended."""

    ticket: str
    changes: list[str] = field(default_factory=list)
    #: if not empty, no host begins another turn in this window
    failure: str = ""
    #: a version of the package that did not start. No host installs it again.
    rejected: str = ""
    #: the version of the package before the turn; empty if the turn installed none
    previous: str = ""
    #: what the owner can do about the failure
    cure: str = ""
    #: the primaries at its end, if the turn has left other ones than it found
    primaries: list[str] = field(default_factory=list)
    #: without failover: the longest pause of writes in a restart, the stopped server's memory, and the pause in a reboot
    pause_s: float = 0.0
    pause_bytes: int = 0
    reboot_pause_s: float = 0.0

    @property
    def host(self) -> str:
        return holder_of(self.ticket)


@dataclass
class Notice:
    """What a host tells the others."""

    #: whether the window is open by its clock, and no turn has failed in it
    is_open: bool = False
    #: whether it has not met all hosts in this window yet
    is_looking: bool = False
    #: what it would do in its turn, and what it leaves to the owner
    due: list[str] = field(default_factory=list)
    left: list[str] = field(default_factory=list)
    reboots: bool = False
    #: the version of its package
    installed: str = ""
    #: the known flaws of its servers
    flaws: list[str] = field(default_factory=list)
    #: what has not returned from its last reboot. No host reboots meanwhile.
    missing: str = ""
    #: why no turn can begin, as far as only this host sees it
    obstacle: str = ""
    #: why it might not know all that is due
    doubt: str = ""
    has_primary: bool = False
    #: the ticket for which it votes, and that turn's step
    vote: str = ""
    step: Step = ""
    #: its own last turn in this window
    last: Outcome | None = None
    #: the ID of the backup that its turn needs; the last one to which it has added its primaries, or why it could not
    wants_backup: str = ""
    backup: str = ""
    backup_failure: str = ""

    @classmethod
    def of(cls, document: Mapping[str, Any]) -> Notice:
        return cls(**{**document, "last": document["last"] and Outcome(**document["last"])})


Notices = Mapping[str, Notice]


def holder_of(ticket: str) -> str:
    """A ticket is HOST/RANDOM."""
    return ticket.rpartition("/")[0]


def queue(notices: Notices) -> list[str]:
    """Returns the hosts with work, in their order. Hosts without a primary come first."""
    return sorted((host for host in notices if notices[host].due), key=lambda h: (notices[h].has_primary, h))


def absent(hosts: Collection[str], notices: Notices) -> list[str]:
    return [host for host in hosts if host not in notices or not notices[host].is_open]


def may_ask(host: str, hosts: Collection[str], notices: Notices) -> bool:
    """Whether it is this host's turn to ask for the votes."""
    is_free = not any(notice.vote or notice.obstacle for notice in notices.values())
    return is_free and not absent(hosts, notices) and queue(notices)[:1] == [host]


def ticket_to_vote_for(notices: Notices, ended: Collection[str]) -> str:
    """``ended`` has the tickets whose turns are over for this host."""
    asked = (n.vote for host, n in notices.items() if n.step == "ask" and holder_of(n.vote) == host)
    return min((ticket for ticket in asked if ticket not in ended), default="")


def lacking_votes(ticket: str, step: Step, hosts: Collection[str], notices: Notices) -> list[str]:
    return [h for h in hosts if h not in notices or (notices[h].vote, notices[h].step) != (ticket, step)]


def overdue(ticket: str, step: Step, *, silent_s: Mapping[str, float], held_s: float) -> str:
    """Says why a voter stops the round. Empty while it waits for the holder. ``silent_s`` has the other hosts."""
    host = holder_of(ticket)
    if lost := [other for other in silent_s if other != host and silent_s[other] > _VOTER_SECONDS]:
        return tr("{hosts} fell silent in the turn of {host}", hosts=listed(lost), host=host)
    if silent_s[host] > (REBOOT_SECONDS if step == "reboot" else SILENT_SECONDS):
        if step == "reboot":
            return tr("{host} has not returned from its reboot", host=host)
        return tr("{host} fell silent in its turn", host=host)
    if held_s > TURN_SECONDS:
        return tr("{host} has not ended its turn in {time}", host=host, time=duration(TURN_SECONDS))
    return ""


def is_round_over(hosts: Collection[str], notices: Notices) -> bool:
    return not absent(hosts, notices) and not any(n.due or n.vote or n.obstacle for n in notices.values())


def usual_minutes(notices: Notices) -> int:
    """A rough time for the rest of the round, with little data: a minute for each host, and two for each reboot."""
    return sum(1 + 2 * notice.reboots for notice in notices.values() if notice.due) or 1
