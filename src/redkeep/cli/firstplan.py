"""The summary of a new deployment: what its owner decides, in a line each."""

from __future__ import annotations

from typing import TYPE_CHECKING

from redkeep.cli.output import table
from redkeep.messages import joined, tr, tr_in, trn
from redkeep.model.finding import listed
from redkeep.model.sizes import duration, human

if TYPE_CHECKING:
    from redkeep.usecases.apply.plan import PlanReport


def decisions(planned: PlanReport) -> str:
    window = planned.window
    rows = [
        [tr("Memory:"), _memory(planned)],
        [tr("Persistence:"), _persistence(planned)],
        [tr("Backups:"), _backups(planned)],
        [tr("Alerts:"), _alerts(planned)],
        *([[tr("Window:"), joined("; ", [window.when, window.effect])]] if window else []),
        [tr("Access:"), _access(planned)],
        [tr("Encryption:"), _encryption(planned)],
        [tr("Survives:"), _survival(planned)],
    ]
    if size := planned.traffic_per_month / 1e9:
        text = tr(
            "{size} GB a month between the hosts at rest, over public addresses",
            size=f"{size:.{int(size < 10)}f}",
        )
        rows.append([tr("Traffic:"), text])
    if engine := planned.engine:
        text = engine.title
        if count := len(engine.flaws):
            text += "; " + trn("{count} known flaw", "{count} known flaws", count)
        elif len(engine.doubts) > 1:  # the last one is the age of the table
            text += "; " + tr("Redkeep cannot tell if it has all security fixes")
        rows.append([tr("Engine:"), text])
    return table(rows)


def _memory(planned: PlanReport) -> str:
    if not planned.memory_limit:
        return tr("no limit; to set one: maxmemory: auto")
    if planned.spec.eviction == "noeviction":
        return tr("{limit} for each server; when full, writes are refused", limit=human(planned.memory_limit))
    return tr(
        "{limit} for each server; when full, {policy} deletes keys",
        limit=human(planned.memory_limit),
        policy=planned.spec.eviction,
    )


def _persistence(planned: PlanReport) -> str:
    spec = planned.spec
    if spec.aof:
        return tr("snapshots and an append-only file") if spec.rdb else tr("an append-only file")
    return tr("snapshots") if spec.rdb else tr("none: the data is only in memory")


def _backups(planned: PlanReport) -> str:
    backup = planned.spec.backup
    if backup is None:
        return tr("none; to get them, add the key backup")
    if not backup.every:
        return tr("only when you ask for one")
    if planned.backs_up_writes:
        return tr("every {interval}, and new writes every minute", interval=duration(backup.every))
    return tr("every {interval}", interval=duration(backup.every))


def _alerts(planned: PlanReport) -> str:
    alerts = planned.spec.alerts
    if alerts is None or not (alerts.to or alerts.heartbeat):
        return tr("none; add alerts: {to: [{env: SHOP_ALERTS}], from: hosts}")
    if not alerts.from_hosts:
        return tr("only while a watch runs; to let the hosts send them, add from: hosts")
    names = [url.env for url in (*alerts.to, alerts.heartbeat) if url]
    return tr("from the hosts, to {recipients}", recipients=listed(names))


def _access(planned: PlanReport) -> str:
    spec = planned.spec
    if spec.allow_from:
        who = listed(spec.allow_from)
    elif planned.open_ports_warning:
        who = tr("the whole internet (to narrow it: allow_from)")
    else:
        who = (
            tr("whatever the security group admits (below)")
            if planned.firewall_rules
            else tr("this computer")
        )
    login = tr("without a password") if spec.auth == "none" else tr("with a password")
    return joined(", ", (who, login))


def _encryption(planned: PlanReport) -> str:
    switch, _, why = planned.tls.partition(": ")
    text = tr_in("switch", "on") if switch == "on" else tr_in("switch", "off")
    if planned.clear_text:
        return text + "; " + tr("data crosses public addresses in clear text")
    return text + ": " + why.partition(": ")[0]


def _survival(planned: PlanReport) -> str:
    """Writes go on, and the data is kept."""
    kinds = {
        "host": tr("any host"),
        "zone": tr("any zone"),
        "cloud": tr("any cloud"),
        "hosts": tr("any two hosts"),
    }
    fatal = {
        s.loss.partition(" ")[0]: s.loss for s in reversed(planned.survives) if not (s.writes and s.data)
    }
    tested = {s.loss.partition(" ")[0] for s in planned.survives}
    survived = [text for kind, text in kinds.items() if kind in tested - fatal.keys()]
    example = next((fatal[kind] for kind in kinds if kind in fatal), "")
    if not survived:
        return (
            tr("not the loss of {example}", example=example)
            if example
            else tr("the crash of a server process")
        )
    text = tr("the loss of {losses}", losses=joined(", ", survived))
    return (
        tr("{survived}; not, for example, of {example}", survived=text, example=example) if example else text
    )
