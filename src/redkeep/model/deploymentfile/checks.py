"""Checks of the deployment file that involve several keys and need no access to hosts."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from itertools import combinations
from math import ceil

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.accounts import EVERYTHING
from redkeep.model.deploymentfile.hosts import HostSpec, merge_cidrs
from redkeep.model.deploymentfile.modules import MAX_MODULES
from redkeep.model.deploymentfile.pauses import PAUSE_FORM
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.deploymentfile.updates import WINDOW_FORM
from redkeep.model.deploymentfile.yamltext import KeyPath, Problem
from redkeep.model.topology import BUS_OFFSET
from redkeep.model.typed.timezones import rule_of
from redkeep.model.window.hours import Window
from redkeep.model.window.pause import PauseEnd


def conflicts(spec: Spec) -> Iterator[Problem]:
    """Yields conflicts between keys. With ``adopted: true`` (servers not created by Redkeep), checks only the hosts."""
    yield from _pause_problems(spec)
    if problem := _witness_problem(spec):
        yield problem  # the counts of hosts depend on it
        return
    if spec.adopted and spec.hosts:
        yield from _host_problems(spec)
        return
    yield from _engine_problems(spec)
    yield from _count_problems(spec)
    if spec.hosts:
        yield from _host_problems(spec)
        yield from _port_problems(spec)
        yield from _endpoint_problems(spec)
    yield from _access_problems(spec)
    yield from _account_problems(spec)
    yield from _module_problems(spec)
    yield from _window_problems(spec)
    if "{port}" not in spec.settings.get("unixsocket", "{port}") and spec.nodes_total > len(spec.data_hosts):
        hint = tr('put {port} into the path, such as "/run/redis/{port}.sock"')
        yield Problem(
            ("settings", "unixsocket"), tr("several servers on one host cannot share one socket"), hint
        )
    for name in {*(spec.http_proxy.hosts if spec.http_proxy else ())} - {host.name for host in spec.hosts}:
        yield Problem(
            ("http_proxy", "hosts"),
            tr("{name} is not one of the hosts", name=name),
            tr("correct or remove it in the deployment file"),
        )
    if "save" in spec.settings and not spec.rdb:
        yield Problem(
            ("settings", "save"),
            tr("the setting `save` contradicts `persistence: {persistence}`", persistence=spec.persistence),
            tr("write persistence: rdb+aof"),
        )


def _witness_problem(spec: Spec) -> Problem | None:
    if not spec.witnesses:
        return None
    path: KeyPath = ("hosts", spec.hosts.index(spec.host(spec.witnesses[0])), "witness")
    if spec.mode == "cluster":
        what = tr(
            "a Cluster cannot have a witness: only primaries vote there, and each has a part of the data"
        )
        return Problem(
            path, what, tr("write `mode: sentinel`, or remove `witness` and let the host have data")
        )
    if spec.mode == "standalone":
        what = tr("a witness votes in automatic failovers, and `mode: standalone` has none")
        return Problem(path, what, tr("write `mode: sentinel`, or remove that host"))
    if not spec.data_hosts:
        what = tr("all hosts are witnesses, so none can have the data")
        return Problem(path, what, tr("write `witness: true` only for the small host"))
    if len(spec.witnesses) > spec.sentinels:
        what = tr("each witness needs a Sentinel, and there are only {count}", count=spec.sentinels)
        return Problem(("sentinels",), what, tr("write sentinels: {count}", count=len(spec.witnesses) | 1))
    return None


def _window_problems(spec: Spec) -> Iterator[Problem]:
    if not (spec.updates and spec.updates.window):
        return
    if not (spec.alerts and spec.alerts.from_hosts and spec.alerts.to):
        yield Problem(
            ("updates",),
            tr("`updates` needs alerts from the hosts, so that you hear what they have done"),
            tr("write alerts: {to: [{env: SHOP_ALERTS}], from: hosts}; apply then asks for the URL"),
        )
    if not rule_of(zone := Window.parse(spec.updates.window).zone):
        yield Problem(("updates", "window"), tr("not a time zone: {name}", name=zone), WINDOW_FORM)


def _pause_problems(spec: Spec) -> Iterator[Problem]:
    for key, section in (("alerts", spec.alerts), ("updates", spec.updates)):
        if not (section and section.paused_until):
            continue
        zone = PauseEnd.parse(section.paused_until).zone
        if zone and not rule_of(zone):
            yield Problem((key, "paused_until"), tr("not a time zone: {name}", name=zone), PAUSE_FORM)
        elif not (zone or spec.has_window):
            yield Problem(
                (key, "paused_until"),
                tr("the end of the pause needs a time zone, because the hosts' zone might not be yours"),
                tr('add yours, as in "{time} +08:00" or "{time} Europe/Berlin"', time=section.paused_until),
            )


def _engine_problems(spec: Spec) -> Iterator[Problem]:
    source, path = spec.engine.source, spec.engine.path
    version = spec.engine.version
    if not path and (source == "binary" or (source == "tarball" and not version)):
        hint = tr("add the key `path` with the location, relative to this file")
        hint += tr("; or add `version`, to build the official source archive") if source == "tarball" else ""
        yield Problem(("engine",), tr("`source: {source}` needs a path", source=source), hint)
    if spec.engine.sha256 and (path or (source != "tarball" and "source" in spec.engine.model_fields_set)):
        what = tr("`sha256` is only for the official source archive")
        yield Problem(("engine", "sha256"), what, tr("remove it, or remove `source` and `path`"))
    elif spec.engine.sha256 and (version or "").count(".") != 2:
        yield Problem(
            ("engine", "sha256"),
            tr("`sha256` needs a full `version`"),
            tr("add one, such as version: 7.2.15"),
        )
    if source == "binary" and path and not path.startswith("/") and not (spec.hosts and spec.is_local):
        hint = tr("write the program's path on the hosts, such as /usr/local/bin/redis-server")
        yield Problem(("engine", "path"), tr("not an absolute path: {path}", path=path), hint)
    for key in ("mirror", "fingerprint"):
        if getattr(spec.engine, key) and source != "repository" and "source" in spec.engine.model_fields_set:
            what = tr("`{key}` is only for `source: repository`", key=key)
            yield Problem(("engine", key), what, tr("remove it, or remove `source` and `path`"))
    if source in ("bundled", "package", "repository") and path:
        hint = tr("remove it, or set `source` to tarball or binary")
        yield Problem(("engine", "path"), tr("`source: {source}` takes no path", source=source), hint)


def _count_problems(spec: Spec) -> Iterator[Problem]:
    host_count = len(spec.hosts)
    if not host_count:
        yield Problem(
            ("hosts",), tr("no hosts"), tr("list at least one host, or write hosts: [local] for this machine")
        )
        return
    if spec.mode == "cluster" and spec.shards == 2:  # for one shard, see planning/growth/allowed.py
        hint = tr("write at least 3, or set `mode: sentinel` for one primary")
        yield Problem(
            ("shards",),
            tr("a cluster needs 3 shards for a majority vote, not {shards}", shards=spec.shards),
            hint,
        )
    if spec.mode != "cluster" and spec.shards > 1:
        yield Problem(
            ("shards",),
            tr("{shards} shards need `mode: cluster`", shards=spec.shards),
            tr("remove the key `shards`, or change `mode`"),
        )
    if spec.mode == "sentinel" and spec.replicas < 1:
        yield Problem(
            ("replicas",),
            tr("`mode: sentinel` needs at least one replica to promote"),
            tr("write at least 1"),
        )
    if spec.mode == "sentinel" and spec.sentinels < 1:
        yield Problem(
            ("sentinels",), tr("`mode: sentinel` needs Sentinels"), tr("write 3, or set `mode: standalone`")
        )
    if spec.is_local or "one-host" in spec.accepted_risks:
        return
    available = tr("there is 1") if host_count == 1 else tr("there are {count}", count=host_count)
    hint = tr(
        "add hosts, or write {line} to run several on one host (they fail together with that host)",
        line=spec.line_to_accept("one-host"),
    )
    if spec.mode == "sentinel" and host_count == 2 and not spec.witnesses:
        hint = tr(
            "for automatic failover, add a third host with `witness: true`: it only votes, and needs 256 MB. For a "
            "replica that you promote yourself, write `mode: standalone` and `replicas: 1`. Or write {line} to run "
            "several on one host (they fail together with that host)",
            line=spec.line_to_accept("one-host"),
        )
    if spec.witnesses and spec.replicas >= (data_count := len(spec.data_hosts)):
        what = tr(
            "too few hosts: a primary and its replicas need {count} hosts, and a witness gets no data",
            count=spec.replicas + 1,
        )
        fewer = tr(", or write replicas: {count}", count=data_count - 1) if data_count > 1 else ""
        yield Problem(("hosts",), what, hint + fewer)
    elif spec.replicas >= host_count:
        what = tr(
            "too few hosts: a primary and its replicas need {count} hosts, but {available}",
            count=spec.replicas + 1,
            available=available,
        )
        fewer = tr(", or write replicas: {count}", count=host_count - 1) if host_count >= 3 else ""
        yield Problem(("hosts",), what, hint + fewer)
    elif spec.sentinels > host_count:
        what = tr(
            "too few hosts: {sentinels} Sentinels need one host each, but {available}",
            sentinels=spec.sentinels,
            available=available,
        )
        fewer = tr(", or write sentinels: {count}", count=host_count) if host_count >= 3 else ""
        yield Problem(("hosts",), what, hint + fewer)


def _host_problems(spec: Spec) -> Iterator[Problem]:
    for index, host in enumerate(spec.hosts):
        if host.is_local and len(spec.hosts) > 1:
            hint = tr("list either only `local`, or only hosts that are reached by SSH")
            yield Problem(("hosts", index), tr("the host `local` cannot be combined with other hosts"), hint)
    for key in ("name", "ssh", "private", "public"):
        yield from _duplicates(spec, key)
    for index, host in enumerate(spec.hosts):
        if spec.clients == "public" and not host.public:
            what = tr("the file sets `clients: public`, but {host} has no public address", host=host.name)
            hint = tr(
                "add the key `public` with the address that clients connect to, or write clients: private"
            )
            yield Problem(("hosts", index), what, hint)
        for key, value in (("private", host.private), ("public", host.public)):
            if (
                value
                and not (host.is_local or spec.is_on_loopback)
                and (value.startswith("127.") or value == "::1")
            ):
                what = tr("no other host reaches {host} at {address}", host=host.name, address=value)
                yield Problem(
                    ("hosts", index, key), what, tr("write the address of one of its network interfaces")
                )


def _ssh_identity(host: HostSpec) -> str:
    """Returns the IP address and port of the SSH destination, without the user, to detect duplicates.

    A destination with a host name is returned unchanged, because the name might be an alias in ``~/.ssh/config``.
    """
    try:
        return f"{ipaddress.ip_address(host.ssh_host)} {host.ssh_port or 22}"
    except ValueError:
        return host.ssh


def _duplicates(spec: Spec, key: str) -> Iterator[Problem]:
    """Yields a problem for each host that has the same value for this key as an earlier host."""
    first_index: dict[tuple[str, str], int] = {}
    hint = (
        tr("list it once; with accept_risk: [one-host], one host can run all nodes")
        if key == "ssh"
        else tr("give each host a different value")
    )
    for index, host in enumerate(spec.hosts):
        if not (value := getattr(host, key)):
            continue
        # different networks may use the same private address
        scope = host.network_name if key == "private" and (host.network or host.zone) else ""
        compared = _ssh_identity(host) if key == "ssh" else value
        earlier = first_index.setdefault((scope, compared), index)
        if earlier != index:
            yield Problem(
                ("hosts", index, key),
                tr(
                    "{value} is already the {key} value of hosts[{earlier}]",
                    value=value,
                    key=key,
                    earlier=earlier,
                ),
                hint,
            )


def _port_problems(spec: Spec) -> Iterator[Problem]:
    """Yields port conflicts on a host, assuming that nodes are spread evenly over the hosts."""
    per_host = ceil(spec.nodes_total / len(spec.data_hosts))
    # (name in messages, key in the deployment file, ports)
    ranges: list[tuple[str, KeyPath, range]] = [("port", ("port",), range(spec.port, spec.port + per_host))]
    if spec.mode == "cluster":
        bus = spec.port + BUS_OFFSET
        ranges.append((tr("the cluster bus (port + 10000)"), ("port",), range(bus, bus + per_host)))
    if spec.mode == "sentinel":
        sentinels = ceil(spec.sentinels / len(spec.hosts))
        ranges.append(
            ("sentinel_port", ("sentinel_port",), range(spec.sentinel_port, spec.sentinel_port + sentinels))
        )
    for (first_name, _, first), (second_name, path, second) in combinations(ranges, 2):
        if shared := range(max(first.start, second.start), min(first.stop, second.stop)):
            usage = tr(
                "{first_name} takes {first_ports}, {second_name} takes {second_ports}",
                first_name=first_name,
                first_ports=_format_ports(first),
                second_name=second_name,
                second_ports=_format_ports(second),
            )
            yield Problem(
                path,
                tr("two servers on port {port}: {usage}", port=shared.start, usage=usage),
                tr("write ports that are further apart"),
            )
    for name, path, taken in ranges:
        if taken.stop > 65_536:
            yield Problem(
                path,
                tr("{name} takes {ports}, and ports end at 65535", name=name, ports=_format_ports(taken)),
                tr("write a lower port"),
            )


def _endpoint_problems(spec: Spec) -> Iterator[Problem]:
    if (endpoint := spec.endpoint) is None:
        return
    if spec.mode == "cluster":
        yield Problem(
            ("endpoint",),
            tr(
                "a cluster cannot have an endpoint: the only maintained proxy for it breaks Pub/Sub and blocking commands"
            ),
            tr(
                "use a client library for Clusters ({client}), or write `mode: sentinel`",
                client=Run("client"),
            ),
        )
        return
    if not endpoint.hosts:
        yield Problem(
            ("endpoint", "hosts"),
            "no hosts",
            tr("list the applications' hosts, or remove the key `endpoint`"),
        )
    if endpoint.containers and spec.auth == "none":
        yield Problem(
            ("endpoint", "containers"),
            tr("with `auth: none`, every container of these hosts could read and delete all keys"),
            tr("write `auth: password`, or remove `containers`"),
        )
    per_host = (
        (spec.port, ceil(spec.nodes_total / len(spec.data_hosts))),
        (spec.sentinel_port, ceil(spec.sentinels / len(spec.hosts))),
    )
    is_node_port = any(0 <= endpoint.port - first < count for first, count in per_host)
    by_name, logins = {h.name: h for h in reversed(spec.hosts)}, {h.ssh for h in spec.hosts}
    first_index: dict[str, int] = {}
    for index, host in enumerate(endpoint.hosts):
        path: KeyPath = ("endpoint", "hosts", index)
        same = by_name.get(host.name)
        login = same.ssh if same else host.ssh or host.name
        if first_index.setdefault(host.name, index) != index:
            yield Problem(
                path, tr("{host} is listed twice", host=host.name), tr("give each host a different name")
            )
        elif same and host.ssh not in (None, same.ssh):
            hint = tr("choose another name; if it is the same machine, write only the name here")
            yield Problem(path, tr("{host} has another login under `hosts`", host=host.name), hint)
        elif is_node_port and login in logins:
            hint = tr("write another `port` under `endpoint`, such as 6400")
            yield Problem(
                path,
                tr("a node of the deployment uses port {port} on {host}", port=endpoint.port, host=host.name),
                hint,
            )
        elif spec.is_on_loopback and login != spec.hosts[0].ssh:
            what = tr(
                "{host} cannot reach the servers, which listen only at 127.0.0.1 of this machine",
                host=host.name,
            )
            yield Problem(
                path,
                what,
                tr("write hosts: [local] under `endpoint`")
                if spec.is_local
                else tr("remove `private: 127.0.0.1` from the host"),
            )


def _format_ports(ports: range) -> str:
    return f"{ports.start}" if len(ports) == 1 else f"{ports.start}-{ports.stop - 1}"


def _account_problems(spec: Spec) -> Iterator[Problem]:
    if not spec.application.enabled and spec.auth == "none":
        what = tr("`auth: none` needs the user default, which is switched off")
        yield Problem(("application", "enabled"), what, tr("remove one of the two"))
    elif not spec.application.enabled and not spec.accounts:
        what = tr("without the user default and without accounts, no application can log in")
        yield Problem(("application", "enabled"), what, tr("add `accounts`, or remove this key"))
    databases = "1" if spec.mode == "cluster" else spec.settings.get("databases", "16")
    for name, account in spec.accounts.items():
        if account.database and databases.isdecimal() and account.database >= int(databases):
            what = tr(
                "there is no database {database}: the highest is {highest}",
                database=account.database,
                highest=int(databases) - 1,
            )
            yield Problem(("accounts", name, "database"), what, tr("choose another, or use `keys` instead"))
        if spec.mode == "sentinel" and account.names_channel("__sentinel__:hello"):
            what = tr(
                "a channel pattern matches __sentinel__:hello, where a forged message can replace the primary"
            )
            yield Problem(
                ("accounts", name),
                what,
                tr('write `channels` with patterns that start with a word, or ["*"]'),
            )


def _access_problems(spec: Spec) -> Iterator[Problem]:
    if spec.auth != "none":
        return
    if spec.clients == "public":
        yield Problem(
            ("auth",),
            tr("`auth: none` is refused if the file sets `clients: public`"),
            tr("write auth: password, or clients: private"),
        )
    is_limited = spec.allow_from or spec.endpoint
    if not is_limited or any(network.endswith("/0") for network in merge_cidrs(spec.allow_from)):
        what = tr("`auth: none` accepts every client unless `allow_from` limits the addresses")
        yield Problem(
            ("auth",),
            what,
            tr("write auth: password, or list the applications' addresses under `allow_from`"),
        )


def _module_problems(spec: Spec) -> Iterator[Problem]:
    paths = [module.path for module in spec.modules]
    if len(paths) > MAX_MODULES:
        what = tr("a deployment can have at most {limit} modules", limit=MAX_MODULES)
        yield Problem(("modules",), what, tr("correct or remove it in the deployment file"))
        return
    if paths and spec.settings.get("aof-use-rdb-preamble", "").lower() == "no":
        what = tr(
            "modules need aof-use-rdb-preamble: without it, a rewrite of the append-only file loses their data, or crashes"
        )
        yield Problem(
            ("settings", "aof-use-rdb-preamble"), what, tr("correct or remove it in the deployment file")
        )
    for index, path in enumerate(paths):
        if path in paths[:index]:
            yield Problem(
                ("modules", index),
                tr("the module {module} is listed twice", module=path),
                tr("keep one of them"),
            )
        elif path == "search":
            yield from search_problems(spec, ("modules", index))


def search_problems(spec: Spec, where: KeyPath) -> Iterator[Problem]:
    if spec.mode == "cluster":
        what = tr(
            "Search is not supported in a Cluster: a new shard would lack the indexes, and results would "
            "silently be incomplete"
        )
        yield Problem(where, what, tr("write `mode: sentinel`, or do without this module"))
    if confined := [name for name, account in spec.accounts.items() if account.keys != EVERYTHING]:
        what = tr(
            "Search is not supported with an account that is confined to keys: through an index, {account} "
            "could read the keys of all applications",
            account=confined[0],
        )
        yield Problem(
            where, what, tr("remove `keys` from the accounts, or give Search a deployment of its own")
        )
