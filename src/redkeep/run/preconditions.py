"""The checks of hosts and their records that ``door.py`` runs before a deployment is changed."""

from __future__ import annotations

from operator import attrgetter

from redkeep.errors import RefusedError, SpecError
from redkeep.messages import joined, tr
from redkeep.model.advice import Run, for_each
from redkeep.model.topology import Unreachable
from redkeep.planning.derive import State
from redkeep.planning.failover.switchover import is_writable
from redkeep.planning.health.replaced import before_giving_up, replacement
from redkeep.planning.identity import identities, is_copy, removal_reports
from redkeep.run.missinghosts import require_reachable
from redkeep.run.session import Session


def refuse_outdated_adopted_file(deployment: Session, state: State) -> None:
    """Raises ``RefusedError`` if Redkeep already operates the servers with another deployment file.

    This applies to a file with ``adopted: true``, which describes servers that were set up by hand. Applying that file
    would reset all settings that it omits.
    """
    if (
        state.request.takes_over
        and not state.observed.adopted
        and identities(state.observed.hosts)
        and deployment.edit.waits
    ):
        raise RefusedError(
            tr(
                "Redkeep already operates these servers with a different deployment file; nothing was changed"
            ),
            where=f"{deployment.file}: adopted: true",
            next=tr(
                "use the file that was applied last. To use this file instead, delete its `adopted: true` line, "
                "then {plan}",
                plan=Run("plan"),
            ),
        )


def require_majority(deployment: Session, state: State) -> None:
    """Raises ``RefusedError`` if too few hosts are reachable, or if the hosts' records conflict.

    Each host stores a record of the deployment (``Identity``). An unreachable host might have a newer record and newer
    passwords. Hosts declared lost and hosts without a record (a new host or a new disk) do not count.
    """
    hosts = state.observed.hosts
    records = identities(hosts)
    newest = max(records.values(), key=attrgetter("serial"), default=None)
    if newest is None:
        return
    # records of hosts whose removal is certain are already excluded
    for name, others in removal_reports(records).items():
        raise RefusedError(
            tr(
                "hosts disagree about {host}: according to {others}, it was removed from the deployment",
                host=name,
                others=joined(tr(" and "), others),
            ),
            where=tr("{identity} on these hosts", identity=deployment.layout.identity),
            next=tr(
                "if {host} was removed and has come back: {apply}; if not, an intruder might be on {others}",
                host=name,
                others=joined(tr(" or "), others),
                apply=Run("apply", "--remove", name).conditional,
            ),
        )
    members = newest.hosts.keys() - state.request.lost - deployment.fleet.unconfirmed
    down = {name: facts for name in sorted(members) if isinstance(facts := hosts.get(name), Unreachable)}
    recorded = [name for name in members if name in records]
    if down and len(recorded) <= len(down):
        in_file = joined(tr(" and "), (h.name for h in deployment.spec.hosts if h.name in down))
        command = Run("apply", *for_each("--lost", down)).conditional
        if_lost = (
            tr("take {hosts} out of the deployment file, then {command}", hosts=in_file, command=command)
            if in_file
            else command
        )
        raise RefusedError(
            tr(
                "{count} of {total} hosts cannot be reached, and a change needs more than half of "
                "them. The unreachable hosts might have newer passwords",
                count=len(down),
                total=len(recorded) + len(down),
            ),
            where="; ".join(f"{name}: {facts.reason}" for name, facts in down.items()),
            next=before_giving_up(
                replacement(state.desired, state.observed),
                tr("bring them back; if they are lost for good, {if_lost}", if_lost=if_lost),
            ),
        )
    refuse_conflict(deployment)


def require_all_hosts(deployment: Session, state: State, why: str = "", *, in_use: bool = True) -> None:
    """Raises ``HostUnreachable`` if any host of the deployment file is unreachable, except those left out."""
    can_write = is_writable(state.desired, state.observed)
    impact = tr("applications can write") if can_write else tr("applications probably cannot write")
    hosts = {
        name: facts for name, facts in state.observed.hosts.items() if name not in state.request.left_out
    }
    replaced = replacement(state.desired, state.observed) if in_use else None
    impact = impact if in_use and not replaced else ""
    require_reachable(deployment.spec, deployment.file, deployment.fleet, hosts, impact, why, replaced)


def refuse_conflict(deployment: Session) -> None:
    if deployment.unfinished.conflict:
        raise RefusedError(
            tr("two computers applied different deployment files, each to some of the hosts"),
            where="; ".join(" ".join(names) for names in deployment.unfinished.conflict),
            next=tr("keep the hosts with the data you need in the deployment file, and remove the others"),
        )


def duplicate_hosts(state: State) -> list[tuple[str, str]]:
    """Returns the pairs of host names, current or removed, that refer to the same host.

    They have the same boot ID and the same addresses. The boot ID alone is not enough, because containers share it.
    """
    first_names: dict[tuple[str, frozenset[str]], str] = {}
    pairs = []
    for name, facts in state.observed.facts.items():
        if facts.boot_id and facts.addresses:
            first = first_names.setdefault((facts.boot_id, frozenset(facts.addresses)), name)
            pairs += [(first, name)] if first != name else []
    return pairs


def check_duplicate_hosts(state: State) -> None:
    in_file = {h.name for h in state.desired.spec.hosts}
    for first, second in duplicate_hosts(state):
        former = next((n for n in (first, second) if n not in in_file), "")
        raise SpecError(
            tr("{first} and {second} are the same machine", first=first, second=second),
            where=f"hosts: {first}, {second}",
            next=tr("a host cannot be renamed: put {former} back; nothing was changed", former=former)
            if former
            else tr("one host can run several nodes; list it once"),
        )


def check_names(state: State) -> None:
    """Raises ``SpecError`` if a name in the deployment file leads to the disk of a member that is still needed."""
    ours = identities(state.observed.hosts)
    for name, facts in state.observed.facts.items():
        if is_copy(name, facts) and name in ours and ours[name].id == state.identity.id:
            raise SpecError(
                tr(
                    "the machine that answers as {name} has the disk of {original}",
                    name=name,
                    original=facts.installed_as,
                ),
                where=f"hosts: {name}",
                next=tr(
                    "if it is {original}, or replaces it, write its addresses into the entry of {original}. If it is a "
                    "copy, start {original} first. Nothing was changed",
                    original=facts.installed_as,
                ),
            )


def check_hosts(state: State) -> None:
    """Raises ``RefusedError`` if a host cannot run servers, and ``SpecError`` if a host is listed twice."""
    check_duplicate_hosts(state)
    check_names(state)
    for name, facts in state.observed.facts.items():
        if state.desired.hosts[name].systemd and not facts.systemd:
            raise RefusedError(
                tr("systemd does not run on this host (or the login is not root there)"),
                where=f"{name}: {facts.system} {facts.system_version}",
                next=tr(
                    "use a host with systemd, and a login that is root or can use sudo without a password"
                ),
            )
