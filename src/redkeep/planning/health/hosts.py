"""Whether the hosts still have what the last ``apply`` gave them. An edited deployment file does not hide this."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.health import Advice, Condition, to_repair
from redkeep.model.topology import Observed
from redkeep.planning.datafiles.datadisk import missing_disk, missing_disk_problem
from redkeep.planning.desired import Desired
from redkeep.planning.firewall.hostfirewall import ban_findings, describe, firewall_changes
from redkeep.planning.provision import (
    firewall_problem,
    has_lost_its_files,
    lost_files_problem,
    stopped_timers,
)

_HAS_FOLDER = tr("every node has its data folder")


def host_conditions(desired: Desired, observed: Observed) -> Iterator[Condition]:
    for name, facts in observed.facts.items():
        host = desired.hosts[name]
        if host.layout.firewall in facts.digests:
            problem = firewall_problem(host.layout, facts)
            fact = problem and f"{name}: " + problem
            yield Condition.unless(
                fact, "deployment", tr("the firewall is loaded"), "filter-broken", to_repair()
            )
        if host.layout.keep_timed_out in facts.existing_paths:
            log = Command(f"journalctl -u redkeep-{host.layout.name}-keep")
            fact = tr(
                "{name}: the timer for kept copies hit its time limit, so a full sync might keep no copy",
                name=name,
            )
            advice = Advice(tr("To see why, on that host"), log)
            yield Condition(
                "deployment", tr("the timer for kept copies works"), "no", "keep-timed-out", fact, (advice,)
            )
        for node in desired.on(name):
            if node.name not in observed.views or node.name in observed.adopted:
                continue
            stops = frozenset([node.name])
            if disk := missing_disk(node, observed):
                fact, advice = missing_disk_problem(node, disk)
                yield Condition(
                    "deployment",
                    _HAS_FOLDER,
                    "no",
                    "data-missing",
                    f"{node.name}: " + fact,
                    (advice,),
                    stops=stops,
                )
            elif has_lost_its_files(node, observed):
                yield Condition(
                    "deployment", _HAS_FOLDER, "no", "data-missing", *lost_files_problem(node), stops=stops
                )


def open_port_conditions(desired: Desired, observed: Observed) -> Iterator[Condition]:
    """Whether the firewalls of the hosts' owner let applications and the other hosts in."""
    title = tr("the hosts' firewalls let applications and nodes in")
    for name, facts in observed.facts.items():
        for changes in firewall_changes(desired, observed, name) if facts.started_folders else ():
            if changes.to_open:
                fact = tr(
                    "{name}: {kind} blocks port {rules}, now or after a reboot",
                    name=name,
                    kind=changes.kind,
                    rules=describe(changes.to_open),
                )
                advice = Advice(tr("To open it"), Run("apply"))
                yield Condition("deployment", title, "no", "port-blocked", fact, (advice,))
        if any(firewall.kind == "firewalld" and not firewall.zones for firewall in facts.firewalls):
            fact = tr("{name}: the rules of firewalld cannot be read", name=name)
            advice = Advice(tr("Try there"), Command("firewall-cmd --list-all-zones"))
            yield Condition("deployment", title, "unknown", "port-blocked", fact, (advice,), Run("check"))
    for ban in ban_findings(desired, observed):
        advice = Advice(tr("delete that rule on {host}, then run", host=ban.subject), Run("apply"))
        yield Condition(
            "deployment", title, "no", "port-blocked", f"{ban.subject}: " + ban.evidence, (advice,)
        )


def backup_setup_problem(desired: Desired, observed: Observed) -> str:
    return backup_setup_condition(desired, observed).text


def backup_setup_condition(desired: Desired, observed: Observed) -> Condition:
    """For a deployment with scheduled backups: whether every host would take one."""
    idle = []
    for name in dict.fromkeys(node.host for node in desired.servers):
        host, facts = desired.hosts[name], observed.facts.get(name)
        needed = {f"{host.layout.base}/bin/backup", f"{host.layout.base}/backup/settings"}
        needed |= {f"/etc/systemd/system/{timer}" for timer in host.layout.backup_timers}
        if (
            facts
            and host.systemd
            and (needed - facts.existing_paths or stopped_timers(desired.spec, host, facts))
        ):
            idle.append(name)
    backup = desired.spec.backup
    shared = backup and backup.to.startswith("/") and len(desired.hosts) > 1
    fact = tr("scheduled backups do not run on {hosts}", hosts=listed(idle)) if idle else ""
    if fact and backup and shared:
        fact = joined(". ", [fact, tr("All hosts must share the directory {folder}", folder=backup.to)])
    advice = Advice(tr("To start them"), Run("apply"))
    return Condition.unless(fact, "backups", tr("the hosts take backups"), "backup-not-running", advice)
