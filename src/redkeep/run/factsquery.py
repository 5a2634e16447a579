"""The files, folders and units about which an observation asks a host."""

from __future__ import annotations

from redkeep.hosts.facts.firewalls import OwnRules
from redkeep.hosts.facts.host import FactsQuery
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.network.tlsstage import TLS_OFFSET
from redkeep.planning.hostfiles.iptables import chain_name
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.hostfiles.units import nftables_table_name
from redkeep.planning.hostfiles.unixsocket import real_path, requested_path
from redkeep.planning.placement.membership import Membership
from redkeep.run.fleet import Fleet


def facts_query(spec: Spec, fleet: Fleet, membership: Membership, host: str) -> FactsQuery:
    layout = fleet.layout
    nodes = [layout.node(n.port, sentinel=n.kind == "sentinel") for n in membership.on(host)]
    nodes += [
        layout.node(n.port + TLS_OFFSET, sentinel=True)
        for n in membership.on(host)
        if n.tls_stage and n.kind == "sentinel"
    ]
    files = [*layout.files, *(file for node in nodes for file in node.files)]
    paths = [p for n in nodes for p in (n.data, n.own_config, n.nodes_conf)] + [layout.damaged_identity]
    paths += [f"{layout.base}/bin/backup", f"{layout.base}/backup/settings", layout.unseen_restore]
    paths += [layout.keep_timed_out, layout.alerts_recipients, layout.alerts_failing, layout.http_proxy]
    paths += [
        layout.window_unread,
        layout.backup_credentials,
        layout.backup_proved,
        layout.backup_problem,
        layout.backup_writes_problem,
    ]
    paths += [f"/etc/systemd/system/{timer}" for timer in (*layout.backup_timers, layout.keep_timer)]
    if fleet.systemd and "unixsocket" in spec.settings:
        servers = (n.port for n in membership.on(host) if n.kind != "sentinel")
        paths += [
            p
            for port in servers
            for p in (real_path(layout.node(port, sentinel=False)), requested_path(spec, port))
        ]
    units = [
        *(n.unit for n in nodes),
        layout.firewall_unit,
        layout.ports_unit,
        *layout.backup_timers,
        layout.keep_timer,
        *[layout.window_timer] * spec.has_window,
    ]
    folders = [n.folder for n in nodes]
    return FactsQuery(
        layout.base,
        files,
        paths,
        units,
        folders,
        fleet.systemd,
        user=layout.user,
        table=nftables_table_name(layout.name),
        table_as_loaded=layout.firewall_as_loaded,
        own_rules=own_rules(layout),
        name=layout.name,
        data_dir=spec.data_dir_of(host),
    )


def own_rules(layout: Layout) -> OwnRules:
    return OwnRules(layout.ports_comment, chain_name(layout.name), layout.ports_unit)
