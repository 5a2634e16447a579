"""The summary of a new deployment: what its owner decides, in a line each."""

from __future__ import annotations

from typing import TYPE_CHECKING

from redkeep.cli.output import table
from redkeep.messages import joined, tr, tr_in, trn
from redkeep.model.advice import Run
from redkeep.model.containers import HOST_NAME
from redkeep.model.finding import listed
from redkeep.model.sizes import duration, human

if TYPE_CHECKING:
    from redkeep.usecases.apply.plan import PlanReport


def decisions(planned: PlanReport) -> str:
    """A row that names a cost or a doubt also says what the owner can do about it."""
    window = planned.window
    rows = {
        tr("Servers:"): _servers(planned),
        tr("Memory:"): _memory(planned),
        tr("Persistence:"): _persistence(planned),
        tr("Backups:"): _backups(planned),
        tr("Alerts:"): _alerts(planned),
        tr("Window:"): joined("; ", [window.when, window.effect]) if window else "",
        tr("Endpoint:"): _endpoint(planned),
        tr("Access:"): _access(planned),
        tr("Encryption:"): encryption(planned),
        tr("Survives:"): _survival(planned),
        tr("Traffic:"): _traffic(planned),
        tr("Engine:"): _engine(planned),
    }
    return table([[title, text] for title, text in rows.items() if text])


def _servers(planned: PlanReport) -> str:
    primaries = [shard[0] for shard in planned.shards]
    replicas = [name for shard in planned.shards for name in shard[1:]]
    parts = [
        trn("primary {nodes}", "primaries {nodes}", len(primaries), nodes=listed(primaries)),
        trn("replica {nodes}", "replicas {nodes}", len(replicas), nodes=listed(replicas))
        if replicas
        else tr("no replica"),
    ]
    if count := len(planned.sentinels):
        parts.append(tr("{count} Sentinels", count=count))
    return joined("; ", parts)


def _memory(planned: PlanReport) -> str:
    if not planned.memory_limit:
        return tr("no limit; to set one: maxmemory: auto")
    limit, policy = human(planned.memory_limit), planned.spec.eviction
    if policy == "noeviction":
        text = tr("{limit} for each server; when full, writes are refused", limit=limit)
    else:
        text = tr("{limit} for each server; when full, {policy} deletes keys", limit=limit, policy=policy)
    return joined("; ", filter(None, [text, planned.left_to_others]))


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
        text = tr("every {interval}, and new writes every minute", interval=duration(backup.every))
    else:
        text = tr("every {interval}", interval=duration(backup.every))
    if not planned.downloads:
        return text
    return tr(
        "{backups}. Verifying downloads {amount}: keep the store in the hosts' region",
        backups=text,
        amount=planned.downloads,
    )


def _alerts(planned: PlanReport) -> str:
    alerts = planned.spec.alerts
    if alerts is None or not (alerts.to or alerts.heartbeat):
        return tr("none; add alerts: {to: [{env: SHOP_ALERTS}], from: hosts}")
    if not alerts.from_hosts:
        return tr("only while a watch runs; to let the hosts send them, add from: hosts")
    names = [url.env for url in (*alerts.to, alerts.heartbeat) if url]
    return trn(
        "from the hosts, to the URL that the file calls {names}",
        "from the hosts, to the URLs that the file calls {names}",
        len(names),
        names=listed(names),
    )


def _endpoint(planned: PlanReport) -> str:
    endpoint = planned.spec.endpoint
    if endpoint is None:
        return ""
    if endpoint.containers:
        return tr(
            "{address}; from containers, {name}:{port}",
            address=endpoint.address,
            name=HOST_NAME,
            port=endpoint.port,
        )
    return tr("{address} on {hosts}", address=endpoint.address, hosts=listed(h.name for h in endpoint.hosts))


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
    text = joined(", ", (who, login))
    if opened := dict.fromkeys(step.host for step in planned.plan if step.action == "open-ports"):
        return tr(
            "{access}; apply opens the firewalls of {hosts} for that", access=text, hosts=listed(opened)
        )
    return text


def encryption(planned: PlanReport) -> str:
    switch, _, why = planned.tls.partition(": ")
    if planned.clear_text and switch == "off":
        return tr("off: others can read the data on its way. To encrypt: tls: true")
    if planned.is_tls_by_addresses and switch == "on":
        return tr("TLS, because the servers are reached at public addresses")
    if planned.is_tls_by_addresses:
        return tr("off, because all traffic stays in your private network")
    return (tr_in("switch", "on") if switch == "on" else tr_in("switch", "off")) + ": " + why


def _traffic(planned: PlanReport) -> str:
    """docs/cheap-servers.md has all ways to lower it."""
    if not (size := planned.traffic_per_month / 1e9):
        return ""
    if planned.is_one_network:
        way = tr("If your applications are in the hosts' network, clients: private avoids it")
    elif planned.spec.mode == "cluster":
        way = tr("mode: sentinel sends less, and one private network none")
    else:
        way = tr("Hosts in one private network avoid it")
    return tr(
        "{size} GB a month at rest, which your cloud might bill. {way}",
        size=f"{size:.{int(size < 10)}f}",
        way=way,
    )


def _engine(planned: PlanReport) -> str:
    engine = planned.engine
    if engine is None:
        return ""
    if count := len(engine.flaws):
        doubt = trn(
            "{count} known flaw: see {plan}",
            "{count} known flaws: see {plan}",
            count,
            plan=Run("plan", "--all"),
        )
    elif not all(verdict.engine.is_known for verdict in engine.verdicts):
        doubt = tr("only a newer Redkeep can tell its flaws")
    elif any(verdict.unverified for verdict in engine.verdicts):
        doubt = tr("after apply, redkeep check says if it has all security fixes")
    else:
        return engine.title
    return joined("; ", [engine.title, doubt])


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
