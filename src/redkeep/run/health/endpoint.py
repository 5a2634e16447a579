"""Whether applications can write through each proxy of ``endpoint:``. ``assess.py`` and ``run/verify.py`` ask this."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

from redkeep.errors import HostError, RedkeepError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.endpoint import OLD_SERVER, ProxyReport
from redkeep.model.health import Advice, Answer, Condition
from redkeep.model.topology import Observed, ProxyView, Unreachable
from redkeep.observe.healthprobes import try_write
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredProxy
from redkeep.planning.endpoint.proxies import moved_gateway, reachable_proxies, update_reason
from redkeep.planning.failover.recovery import (
    COST_WITHOUT_MAJORITY,
    USE_WITHOUT_MAJORITY,
    unconfirmed_primary,
)
from redkeep.planning.failover.switchover import is_primary
from redkeep.planning.hostfiles.acl import WATCH
from redkeep.planning.migrate.facts import OldView
from redkeep.planning.migrate.record import MIGRATE
from redkeep.planning.migrate.texts import repairing_command
from redkeep.run.endpoint import ask_proxy
from redkeep.run.migrate.observing import facts_in
from redkeep.run.migrate.storing import stored_migration
from redkeep.run.session import Session
from redkeep.run.waiting import wait_for
from redkeep.state.lock import lock_holder
from redkeep.wire.client import Client, Login

#: Seconds that a proxy may need to follow a change of the primary.
_SETTLE_S = 2.5
_TIMEOUT_S = 3.0
_WORKS, _CURRENT = "every proxy leads to the primary", "every proxy is up to date"


def repair_command(deployment: Session, state: State) -> str:
    """During a migration ``apply`` is refused, but every step of the migration repairs the proxies."""
    migration = stored_migration(deployment)
    return repairing_command(facts_in(state, migration, OldView())) if migration else Run("apply")


async def proxy_conditions(deployment: Session, state: State) -> list[Condition]:
    """Leaves out the proxies that were only added to the deployment file, and have not been applied yet."""
    desired, observed = state.desired, state.observed
    migration, command = deployment.unfinished.requests.get(MIGRATE), repair_command(deployment, state)
    conditions = list(unchecked_proxies(deployment, state))
    proxies = [
        (p, v) for p, v in reachable_proxies(desired, observed) if p.host in deployment.proxies.recorded
    ]
    problems = await asyncio.gather(
        *(write_problem(deployment, state, observed, proxy, view) for proxy, view in proxies)
    )
    if (conditions or any(problems)) and (primary := unconfirmed_primary(desired, observed)):
        advice = Advice(USE_WITHOUT_MAJORITY, Run("promote", primary.name), COST_WITHOUT_MAJORITY)
        fact = tr(
            "the proxies do not use the primary {primary}, because most Sentinels do not answer",
            primary=primary.name,
        )
        answer: Answer = "no" if any(problems) else "unknown"
        conditions.append(Condition("writes", _WORKS, answer, "proxy-no-majority", fact, (advice,)))
    comparable = (
        not deployment.edit.waits
        and not (lock_holder(observed)[1] or deployment.unfinished.upgraded)
        and len(observed.facts) == len(observed.hosts)
    )
    for (proxy, view), problem in zip(proxies, problems, strict=True):
        outdated = update_reason(proxy, view) if comparable else ""
        if outage := (outdated or view.report is None) and (problem or moved_gateway(proxy, view)):
            fact, advice = f"{proxy.host}: " + outage, Advice(tr("To repair it"), command)
            conditions.append(
                Condition("writes", _WORKS, "no", "proxy-down", fact, (advice,), host=proxy.host)
            )
        elif outdated:
            fact = tr(
                "{host}: its proxy is not up to date, and might fail after a failover or a reboot",
                host=proxy.host,
            )
            conditions.append(
                Condition("deployment", _CURRENT, "no", "proxy-outdated", fact, (Advice("", command),))
            )
        else:
            conditions.append(
                Condition.unless(problem and f"{proxy.host}: " + problem, "writes", _WORKS, "proxy-no-writes")
            )
            if not (problem or migration) and (
                silent := await _silent_nodes(deployment, observed, proxy, view)
            ):
                fact = tr(
                    "{host}: its proxy cannot reach {nodes}, and might not follow a failover",
                    host=proxy.host,
                    nodes=listed(silent),
                )
                advice = Advice(tr("Check the security group and the network"))
                conditions.append(Condition("failover", _WORKS, "no", "proxy-cut-off", fact, (advice,)))
    return conditions


def unchecked_proxies(deployment: Session, state: State) -> Iterator[Condition]:
    for proxy in state.desired.proxies:
        view = state.observed.proxies[proxy.host]
        if proxy.files and proxy.host in deployment.proxies.recorded and isinstance(view, Unreachable):
            fact = tr(
                "{host}: the proxy was not checked, because its host cannot be reached ({reason})",
                host=proxy.host,
                reason=view.reason,
            )
            yield Condition("deployment", _WORKS, "unknown", "proxy-unchecked", fact)


async def _silent_nodes(
    deployment: Session, observed: Observed, proxy: DesiredProxy, view: ProxyView
) -> list[str]:
    """Returns the nodes that answer Redkeep, but twice in a row not the proxy."""

    def silent(report: ProxyReport | None) -> set[str]:
        return {n for n, up in report.answers.items() if not up and n in observed.views} if report else set()

    if not silent(view.report):
        return []
    await asyncio.sleep(1.0)
    return sorted(silent(view.report) & silent(await _ask(deployment, proxy)))


async def _ask(deployment: Session, proxy: DesiredProxy) -> ProxyReport | None:
    with suppress(HostError):
        return await ask_proxy(deployment.fleet.proxies.hosts[proxy.host], proxy.layout)
    return None


async def write_problem(
    deployment: Session, state: State, observed: Observed, proxy: DesiredProxy, view: ProxyView
) -> str:
    """Says why a write through the proxy does not reach the primary, even after a moment.

    Empty if it does, and also if there is no primary: other conditions report that.
    """
    if not view.running:
        return tr("the proxy is not running, so its applications cannot connect")
    targets = [node.name for node in state.desired.all_servers if is_primary(observed, node)]
    if (old := deployment.old_server) and old.rule == "old":
        targets = [OLD_SERVER]
    problem = ""

    async def works() -> bool:
        nonlocal problem
        report = await _ask(deployment, proxy) if problem else view.report
        if report is None:
            problem = tr("the proxy does not answer")
        elif not targets:
            problem = ""
        elif report.primary in targets:
            problem = await _try_write(deployment, observed, proxy, view.port, report.primary)
        elif report.primary:
            problem = tr(
                "the proxy leads to {target}, but the primary is {primary}",
                target=report.primary,
                primary=targets[0],
            )
        elif silent := [node for node, up in report.answers.items() if not up]:
            problem = tr(
                "the proxy finds no primary, because it gets no answer from {nodes}", nodes=listed(silent)
            )
        else:
            problem = tr(
                "the proxy finds no primary, because the nodes disagree or name a server that it lacks"
            )
        return not problem

    await wait_for(
        tr("the proxy on {host}", host=proxy.host), works, stalled_after=_SETTLE_S, poll=0.1, must_answer=True
    )
    return problem


async def _try_write(
    deployment: Session, observed: Observed, proxy: DesiredProxy, port: int, target: str
) -> str:
    """Uses the user with the fewest rights, because the application host sees its password."""
    opener = partial(
        deployment.fleet.proxies.hosts[proxy.host].connect, "127.0.0.1", port, timeout=_TIMEOUT_S
    )
    login = None if target == OLD_SERVER else Login(WATCH, deployment.secrets.watch)
    try:
        async with await Client.open(opener, where=proxy.host, login=login, timeout=_TIMEOUT_S) as client:
            if login:
                await try_write(client, observed.views[target])
            else:
                await client.pipeline([("PING",)])  # even a refusal shows that the old server answers
    except RedkeepError as error:
        return tr("a write through the proxy to {target} fails: {what}", target=target, what=error.what)
    return ""
