"""``redkeep check``: observes servers and their hosts, and applies the rules. It changes nothing."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from pathlib import Path

from redkeep.doctor.rulehelpers.downnodes import down_nodes
from redkeep.doctor.rules import CheckResult, run_rules
from redkeep.errors import RedkeepError, RefusedError, UsageError, WireError
from redkeep.hosts.local import LocalHost
from redkeep.hosts.ssh.sessions import host_key_prompt
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import ACCESS_OPTIONS, SUBJECT, Run
from redkeep.model.containers.container import ContainerAddress, ContainerName
from redkeep.model.deploymentfile.hosts import LOCAL, HostSpec
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import TOO_MANY_CLIENTS, Checkup
from redkeep.model.events import Approve
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import Address, Unreachable
from redkeep.model.typed.targets import Access, Target, parse_target
from redkeep.model.values import Value
from redkeep.observe.advertised import advertised_addresses
from redkeep.observe.clientside import with_client_side
from redkeep.observe.containerfacts import named_as_containers
from redkeep.observe.hostfacts import is_here, local_facts, with_local_facts, with_services
from redkeep.observe.passwordpolicy import PasswordPolicy
from redkeep.observe.pastevents import with_events
from redkeep.observe.sshhosts import with_ssh_hosts
from redkeep.observe.usage.culprits import with_culprits
from redkeep.observe.usage.memorysurvey import with_memory
from redkeep.observe.usage.survey import with_usage
from redkeep.observe.vantages import HostSelection, VantagePoints, vantage_points
from redkeep.observe.visits import NO_PERMISSION_HINT, NO_SOCKET_HINT, PATIENCE, Visitor
from redkeep.observe.waysin import container_refusal, find_way
from redkeep.run.targethosts import refuse_all, target_hosts

#: Error prefixes with which servers refuse a client, and their meaning.
_REFUSALS = {
    "NOAUTH": tr("a password is needed"),
    "ERR operation not permitted": tr("a password is needed"),
    "WRONGPASS": tr("wrong user name or password"),
    "NOPERM": tr("this user may not run PING and INFO"),
    "DENIED": tr("protected mode: the server accepts only clients on its own host"),
}
#: Error prefixes of a server that runs, but serves no client at the moment, and their meaning.
_NOT_NOW = {
    "BUSY": tr("a script blocks the server"),
    "LOADING": tr("the server is loading its data"),
    TOO_MANY_CLIENTS: tr("all connections of the server are taken"),
}


async def examine(
    targets: Sequence[Target],
    access: Access,
    points: VantagePoints | None = None,
    spec: Spec | None = None,
    *,
    usage: bool = False,
    enter: bool = False,
) -> tuple[Checkup, Visitor]:
    """Observes the targets and their hosts. Returns the observation, and a ``Visitor``, which logs in to nodes.

    ``points`` has the hosts to inspect, and the vantage points: the hosts from which connections are tested. ``spec``
    provides the names of the hosts. ``usage`` also measures what the servers are busy with, reads their logs, and
    waits for blocked servers. For ``enter``, see ``find_way``. Raises the same errors as ``check``.
    """
    points = points or VantagePoints()
    way = await find_way(targets, access, points, spec, diagnoses=usage, enter=enter)
    # If a target is on the operator's computer, that computer is inspected while the nodes are queried.
    is_local = not way.entered and any(not t.address.port or is_here(t.address.host) for t in way.targets)
    facts_task = asyncio.create_task(local_facts()) if is_local else None
    try:
        checkup, visitors = await way.explore(
            ", ".join(map(str, targets)), patience=PATIENCE if usage else 0.0
        )
        result = replace(
            checkup if way.entered else await with_local_facts(checkup, facts_task),
            skipped_hosts=(*points.skipped_hosts, *way.skipped_hosts),
            tls_options=access.tls_options,
            ssh_options=points.ssh_options,
        )
    finally:
        if facts_task:
            facts_task.cancel()
    result = await with_ssh_hosts(result, points, spec)
    may_enter = access.machines and not (enter or way.entered or points.vantages)
    if may_enter and (_only_seems_down(result) or (points.reads_passwords and _lacks_password(result))):
        return await examine(targets, access, points, spec, usage=usage, enter=True)
    if spec is None:  # a file can suppress findings by their addresses
        result = named_as_containers(result)
    hosts = {
        name: LocalHost() if view.here else points.to_examine[view.login]
        for name, view in result.hosts.items()
    }
    if usage:
        result = await with_services(await with_events(result, points.to_examine), hosts)
    if not checkup.answering and run_rules(result).report.verdict == "ok":
        if points.errors:
            raise next(iter(points.errors.values()))
        for route in way.visitor.containers.values():
            if route.problem:
                raise route.problem
        raise_unreachable(checkup)
    if usage:
        result = await with_usage(await with_client_side(result, hosts), visitors.reconnect)
        result = await with_culprits(result, visitors.reconnect, hosts)
        result = await with_memory(result, visitors.reconnect)
    return result, visitors.combined


def _only_seems_down(checkup: Checkup) -> bool:
    """Whether a node has no route from here and from its peers, although it listens on a host of ``--ssh``."""
    return any(
        visit.outcome in ("timeout", "unreachable")
        and any(s.port == node.address.port for s in facts.listeners)
        for node in down_nodes(checkup)
        if (visit := checkup.visit(node)) and (facts := checkup.facts_of(node))
    )


def _lacks_password(checkup: Checkup) -> bool:
    """Whether a server has refused the login, and its host might have the password."""
    return any(
        visit.login in ("none", "refused") and visit.ping.startswith("NOAUTH") and checkup.facts_of(node)
        for node in checkup.nodes
        if (visit := checkup.visit(node))
    )


def _login_error(checkup: Checkup) -> RedkeepError | None:
    """Returns why a node that answers could not be queried."""
    visits = list(checkup.visits.values())
    where = ", ".join(str(a) for a in list(checkup.visits)[:4])
    if withheld := next((v for v in visits if v.login == "withheld"), None):
        hint = tr("repeat the command with that option, if you accept the risk")
        return RefusedError(withheld.login_detail, where=where, next=hint, kind="no-login")
    denied = (n for n in checkup.nodes if (v := checkup.visit(n)) and v.login == "ok")
    if reply := next(filter(None, (checkup.error_reply(n, "NOPERM") for n in denied)), ""):
        hint = tr("use another user, or allow it: ACL SETUSER USER +info")
        return WireError(
            tr("this user may not run INFO: {reply}", reply=reply), where=where, next=hint, kind="no-login"
        )
    if refused := next((v for v in visits if v.login != "ok" and v.ping.startswith(tuple(_REFUSALS))), None):
        reply = refused.login_detail if refused.login == "refused" else refused.ping
        address = next(address for address, visit in checkup.visits.items() if visit is refused)
        if isinstance(address, ContainerAddress) and (error := container_refusal(address, refused)):
            return error
        hint = tr("redis://:PASSWORD@HOST, the variable REDKEEP_PASSWORD, or --password-file")
        if reply.startswith("WRONGPASS"):
            hint += tr("; for another user than default, add --user NAME")
        if reply.startswith("DENIED"):
            hint = tr(
                "run this on the server's host; or set a password there: redis-cli CONFIG SET requirepass PASSWORD"
            )
        meaning = next((m for code, m in _REFUSALS.items() if reply.startswith(code)), _REFUSALS["WRONGPASS"])
        return WireError(meaning + ": " + reply, where=where, next=hint, kind="no-login")
    return None


def raise_unreachable(checkup: Checkup) -> None:
    """Raises an error that explains why no server could be queried."""
    if error := _login_error(checkup):
        raise error
    where = ", ".join(str(a) for a in list(checkup.visits)[:4])
    views = (n.view for n in checkup.nodes if isinstance(n.view, Unreachable) and n.view.reason)
    first = next(views, Unreachable(tr("an empty reply")))
    reason = first.reason
    advice = tr("check whether the host is running, and whether a firewall blocks this computer")
    if checkup.listening is None and "--ssh" in ACCESS_OPTIONS.get(SUBJECT.get().command, ()):
        advice += tr(". To reach the server through its host, add --ssh USER@HOST")
    if first.refused:
        advice = _where_to_look(checkup)
    elif first.kind == "silent":
        advice = tr(
            "the server hangs (stopped, swapping, one long command, CLIENT PAUSE): see dmesg and its log on its host"
        )
    hint = tr(
        "{advice}. If it has replicas, run {check} for the next steps",
        advice=advice,
        check=Run("check", "REPLICA:PORT"),
    )
    if first.kind == "unknown-name":
        hint = tr("check the spelling of the name, or give an IP address")
    elif first.kind == "no-permission":
        hint = NO_PERMISSION_HINT
    elif first.refused and checkup.listening:
        hint = advice
    elif state := next((text for start, text in _NOT_NOW.items() if reason.startswith(start)), ""):
        hint = tr(
            "{state}. For what to do: {check}", state=state, check=Run("check", next(iter(checkup.visits)))
        )
    raise WireError(reason, where=where, next=hint, kind=first.kind)


def _where_to_look(checkup: Checkup) -> str:
    """Returns the advice after "connection refused"."""
    address = next(iter(checkup.visits))
    if checkup.listening:
        return tr(
            "the servers of that host are at {addresses}: give one of these",
            addresses=listed(checkup.listening, 6),
        )
    if checkup.listening is not None:
        return tr("no server runs on that host: start it there")
    if not address.port:
        return NO_SOCKET_HINT
    advice = tr(
        "no server runs on this port: to see why, run {check}",
        check=Run("check", address, "--ssh", "USER@HOST"),
    )
    if is_loopback(address.host):
        return advice
    return advice + tr(
        ". With --ssh, Redkeep also reaches a server that listens only on 127.0.0.1 or a Unix socket"
    )


def parse_targets(texts: Sequence[str]) -> tuple[Target, ...]:
    """Parses the user's targets and drops duplicate addresses. Raises ``UsageError``."""
    targets: dict[Address | ContainerName, Target] = {}
    for target in (parse_target(text, sockets=True) for text in texts):
        targets.setdefault(target.container or target.address, target)
    return tuple(targets.values())


class CheckSource(Value):
    """A deployment that can be checked repeatedly, over the open SSH sessions in ``points``."""

    observe: Callable[[], Awaitable[tuple[Checkup, Visitor]]]
    points: VantagePoints
    spec: Spec | None = None
    #: is entered before repairs run; locks a deployment that Redkeep created
    changing: Callable[[], AbstractAsyncContextManager[None]] = contextlib.nullcontext

    async def check(self) -> tuple[CheckResult, Checkup, Visitor]:
        checkup, visitor = await self.observe()
        no_login = None if checkup.servers or checkup.spec else _login_error(checkup)
        failed = (*filter(None, [no_login]), *self.points.errors.values())
        return replace(run_rules(checkup, self.spec), failed=failed, no_login=no_login), checkup, visitor


async def check(source: AbstractAsyncContextManager[CheckSource]) -> CheckResult:
    """Runs all rules once.

    Raises ``WireError`` if no node answered, and ``RefusedError`` if it was not safe to send the password.
    """
    async with source as opened:
        return (await opened.check())[0]


@contextlib.asynccontextmanager
async def source_of_targets(
    targets: Sequence[Target], access: Access, approve: Approve = refuse_all, *, usage: bool = True
) -> AsyncIterator[CheckSource]:
    """Opens SSH sessions to the hosts named in ``access``, and yields a ``CheckSource`` for the targets."""
    async with target_hosts(targets, access, approve) as points:
        yield CheckSource(lambda: examine(targets, access, points, usage=usage), points)


@contextlib.asynccontextmanager
async def source_of_file(
    spec: Spec, file: Path, access: Access, approve: Approve, *, usage: bool = True
) -> AsyncIterator[CheckSource]:
    """Yields a ``CheckSource`` for the deployment in this file. Raises ``UsageError`` before the first apply."""
    from redkeep.state.localstate import LocalState

    prompt = host_key_prompt(approve)
    if spec.adopted:
        ssh_hosts = [h.name for h in spec.hosts if h.ssh not in (h.name, LOCAL)]
        wanted = HostSelection(
            access.vantages, access.machines, ssh_hosts, spec, LocalState(file, spec.name).root
        )
        async with vantage_points(wanted, prompt) as points:
            yield CheckSource(lambda: examine_adopted(spec, file, access, points, usage=usage), points, spec)
        return
    if access.machines:
        hint = tr("remove --ssh: the deployment file already has the SSH logins")
        raise UsageError(
            tr("--ssh is only for servers that Redkeep did not deploy"), where=str(file), next=hint
        )
    from redkeep.usecases.connecting import connect_early

    sessions = await connect_early(spec, file, approve, module="redkeep.doctor.managed")
    from redkeep.doctor.managed import examine_deployment
    from redkeep.run.door import begin_change
    from redkeep.run.opening import open_deployment
    from redkeep.run.removedhosts import contact_removed

    async with (
        open_deployment(
            spec,
            file,
            save_state=False,
            as_running=True,
            approve=approve,
            proxies=True,
            sessions=sessions,
            # The login to a vantage point can wait for the operator.
            reads=() if access.vantages else ("observation", "all software", "backups"),
        ) as deployment,
        contact_removed(deployment) as removed,
    ):
        wanted = HostSelection(access.vantages, spec=spec, folder=deployment.local_state.root)
        async with vantage_points(wanted, prompt, deployment.fleet.hosts, deployment.fleet.failed) as points:

            async def observe() -> tuple[Checkup, Visitor]:
                clear = access.allow_clear_text
                checkup = await examine_deployment(deployment, removed, allow_clear_text=clear, points=points)
                edit = deployment.unfinished.edit(deployment.written or deployment.spec)
                keys = tuple(change.key for change in edit.of_hosts)
                return replace(checkup, edited_keys=keys), Visitor(PasswordPolicy())

            @contextlib.asynccontextmanager
            async def changing() -> AsyncIterator[None]:
                await begin_change(deployment, "check --fix")
                async with deployment.locked("check --fix"):
                    yield

            yield CheckSource(observe, points, deployment.spec, changing)


def targets_of_file(spec: Spec) -> tuple[Target, ...]:
    """Returns the addresses of each host's first server and Sentinel. The other nodes are discovered from them."""

    def address(host: HostSpec) -> str:
        if host.is_local:
            return host.private or "127.0.0.1"
        if spec.is_on_loopback:
            return host.ssh_host
        preferred = host.public if spec.clients == "public" else host.private
        return preferred or host.private or host.public or host.ssh_host

    socket = spec.settings.get("unixsocket", "").replace("{port}", str(spec.port))
    ports = [(spec.port, False)]  # each port, and whether a Sentinel listens there
    if spec.mode == "sentinel":
        ports.append((spec.sentinel_port, True))
    return tuple(
        Target(
            Address(address(host), port),
            tls=spec.tls is True,
            sentinel=sentinel,
            socket="" if sentinel else socket,
        )
        for host in spec.hosts
        for port, sentinel in ports
    )


async def examine_adopted(
    spec: Spec, file: Path, access: Access, points: VantagePoints | None = None, *, usage: bool = False
) -> tuple[Checkup, Visitor]:
    """Observes a deployment that Redkeep did not create. Connects through SSH if no server is reachable directly."""
    guesses = targets_of_file(spec)
    checkup, visitor = await examine(guesses, access, points, spec, usage=usage)
    return replace(without_wrong_guesses(checkup, {t.address for t in guesses}), target=str(file)), visitor


def without_wrong_guesses(checkup: Checkup, guesses: set[Address]) -> Checkup:
    """Removes the nodes at guessed addresses where no node exists.

    A guess is wrong if the address refuses connections, no node lists it, and another node answers on its host.
    """
    used_hosts = {n.address.host for n, _ in checkup.answering}
    unlisted = guesses - {h.address for h in advertised_addresses(checkup)}
    refused = {n.address for n in checkup.nodes if isinstance(n.view, Unreachable) and n.view.refused}
    wrong = {address for address in unlisted & refused if address.host in used_hosts}
    return replace(checkup, nodes=tuple(n for n in checkup.nodes if n.address not in wrong))
