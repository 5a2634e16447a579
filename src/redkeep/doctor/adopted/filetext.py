"""The text of a deployment file that describes running servers. ``initfrom.py`` examines them."""

from __future__ import annotations

import ipaddress
import re
from collections import Counter
from collections.abc import Iterable
from itertools import count
from typing import get_args

from redkeep.doctor.rulehelpers.commands import tcp_address
from redkeep.doctor.rulehelpers.sentinelgroups import SentinelGroup, sentinel_groups
from redkeep.messages import joined, tr
from redkeep.messages.translation import translated
from redkeep.model.deploymentfile.editing import yaml_value
from redkeep.model.deploymentfile.spec import Eviction
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.engine.versions import Capability, Engine, Version
from redkeep.model.migrate.oldlogin import USER_VARIABLE
from redkeep.model.network.privateranges import is_loopback, is_public, private_range
from redkeep.model.topology import ClusterNode, NodeView, Unreachable
from redkeep.planning.migrate.filesettings import persistence_of
from redkeep.planning.network.networks import LOOPBACK
from redkeep.planning.takeover.differences import chosen_settings
from redkeep.planning.takeover.obstacles import has_no_port, replica_counts
from redkeep.planning.takeover.plan import has_default_off, is_passwordless
from redkeep.planning.takeover.users import OldUser, old_users
from redkeep.usecases.init import one_line, scalar

_UNREADABLE = tr("could not be read. Write the value here, or redkeep apply sets the default")
#: A valid name of a deployment.
_DEPLOYMENT_NAME = re.compile(r"[a-z][a-z0-9-]{0,30}", re.ASCII)
_COMMENT_COLUMN = 32


def _comment(text: str) -> str:
    return one_line(translated(text))


def _line(key: str, value: str = "", comment: str = "") -> str:
    """Returns ``key: value   # comment``. Without a value, the whole line is a comment."""
    comment = _comment(comment)
    if not value:
        return f"# {key}: {comment}"
    text = f"{key}: {value}"
    return f"{text:<{_COMMENT_COLUMN - 1}} # {comment}" if comment else text


def mode_of(checkup: Checkup) -> str:
    clustered = any(v.cluster for _, v in checkup.servers)
    return "cluster" if clustered else "sentinel" if checkup.sentinels else "standalone"


def render(checkup: Checkup, name: str, *, can_take_over: bool) -> str:
    """``name`` is for servers without Sentinels, which have none yet."""
    mode = mode_of(checkup)
    parts = [
        translated(_HEADER).format(date=f"{checkup.time:%Y-%m-%d}", count=len(checkup.answering)),
        translated(_ADOPTED_LINE if can_take_over else _ONLY_OBSERVED_LINE),
        *_topology_lines(checkup, mode, name),
        "",
        *_setting_lines(checkup),
        *([] if mode == "standalone" else [_failover_line(checkup, mode)]),
        *_account_lines(checkup, mode),
        "",
        *_host_lines(checkup),
    ]
    return "\n".join(parts) + "\n"


_HEADER = tr("""\
# An existing deployment, as its servers described it on {date} (nodes that answered: {count}).
# The password is not in here: set REDKEEP_PASSWORD, or you are asked for it.
""")

#: This text must be a single line, because ``redkeep apply`` removes that line from the file.
_ADOPTED_LINE = tr(
    "adopted: true    # not deployed by Redkeep. redkeep plan shows how apply would take the servers over\n"
)
_ONLY_OBSERVED_LINE = tr(
    "adopted: true    # not deployed by Redkeep, and cannot be taken over: redkeep plan says why\n"
)


def _cluster_members(checkup: Checkup) -> list[ClusterNode]:
    """Returns the nodes that a Cluster lists. This computer might reach only the one that the user named."""
    cluster = next((v.cluster for _, v in checkup.servers if v.cluster), None)
    return [n for n in cluster.nodes if n.address.port and "noaddr" not in n.flags] if cluster else []


def _topology_lines(checkup: Checkup, mode: str, name: str) -> Iterable[str]:
    groups = sentinel_groups(checkup)
    name = next((g.name for g in groups if _DEPLOYMENT_NAME.fullmatch(g.name)), name)
    yield _line("name", scalar(name))
    yield _line("mode", mode)
    yield _engine_line(checkup)
    counts = [_replica_count(checkup, n, v) for n, v in checkup.primaries] or [0]
    if cluster := next((v.cluster for _, v in checkup.servers if v.cluster), None):
        counts = replica_counts(cluster) or [0]
        yield _line("shards", str(len(counts)))
    uneven = (
        tr("not the same everywhere: {fewest} to {most}", fewest=min(counts), most=max(counts))
        if len(set(counts)) > 1
        else ""
    )
    yield _line("replicas", str(max(counts)), uneven or tr("of each primary"))
    ports = [n.address.port for n in _cluster_members(checkup)] or [
        port_of(checkup, n) for n, _ in checkup.servers
    ]
    yield _port_line("port", ports)
    if mode == "sentinel":
        yield _line("sentinels", str(max((_sentinel_count(checkup, g) for g in groups), default=0)))
        yield _port_line("sentinel_port", [port_of(checkup, n) for n, _ in checkup.sentinels])
        if any((visit := checkup.visit(n)) and visit.allows_anonymous for n, _ in checkup.sentinels):
            yield _line("sentinel_auth", "none", tr("applications send no password to the Sentinels"))
    hosts = _hosts(checkup)
    needed = max(max(counts) + 1, len(checkup.sentinels), 3 if mode == "cluster" else 1)
    if 0 < len(hosts) < needed:
        yield _line(
            "accept_risk",
            "[one-host]",
            tr("too few hosts to survive the loss of one. Add hosts after the takeover"),
        )
    if checkup.servers and all(_needs_no_password(*each) for each in checkup.servers):
        inside = [in_cluster or address for address, in_cluster in hosts.items()] or [LOOPBACK]
        ranges = [LOOPBACK if is_loopback(a) else _is_ip(a) and private_range(a) for a in inside]
        if all(ranges):
            yield _line("auth", "none", tr("applications send no password"))
            listing = ", ".join(scalar(str(r)) for r in dict.fromkeys(ranges))
            yield _line(
                "allow_from", f"[{listing}]", tr("check that this has all applications, and narrow it")
            )


def port_of(checkup: Checkup, node: Node) -> int:
    """A server that has only a Unix socket gets the first free port of its host."""
    facts = checkup.facts_of(node)
    taken = {listener.port for listener in facts.listeners} if facts else set()
    return tcp_address(node).port or next(port for port in count(6379) if port not in taken)


def _needs_no_password(node: Node, view: NodeView) -> bool:
    """A socket's mode keeps users out, but the port that such a server must get does not."""
    socket = node.process.socket if node.process else None
    return is_passwordless(view) and (not has_no_port(view) or bool(socket and socket.is_open))


def _sentinel_count(checkup: Checkup, group: SentinelGroup) -> int:
    """Before 6.2, a Sentinel does not report its ID. So ``voters`` has it twice if others list it at another address."""
    if all(node.details.sentinel_id for node in group.sentinels):
        return len(group.voters)
    counts = [len(group.entries)]
    for node, entry in group.entries:
        # A peer that lost its address to another ID stays in the list, with port 0.
        peers = [p for p in entry.sentinel_details if p.address.port]
        # A Sentinel lists itself once it has sent its hello message to a peer that announced 127.0.0.1.
        itself = {
            p.run_id
            for p in peers
            if checkup.at(p.address) is node
            or (is_loopback(p.address.host) and p.address.port == node.address.port)
        }
        ids = {p.run_id for p in peers}
        counts += [len(ids), 1 + len(ids - itself)]
    return max(counts)


def _replica_count(checkup: Checkup, node: Node, view: NodeView) -> int:
    """Counts the replicas. The primary might list one twice, under its old and its new announced address."""
    listed = {(checkup.at(line.address) or line).address for line in view.replicas}
    return max(len(list(checkup.replicas_of(node))), len(listed))


def _port_line(key: str, ports: list[int]) -> str:
    if not ports:
        return _line(key, comment=tr("none was seen"))
    return _line(key, str(min(ports)), tr("up to {port}", port=max(ports)) if len(set(ports)) > 1 else "")


def _engine_line(checkup: Checkup) -> str:
    """Returns the line for the most common engine, with its package if known, else with the path of its binary."""
    nodes = checkup.servers or checkup.answering
    engines = Counter((v.engine.flavor, str(v.engine.version)) for _, v in nodes)
    (flavor, version), _ = engines.most_common(1)[0]
    others = ", ".join(f"{f} {v}" for f, v in engines if (f, v) != (flavor, version))
    package = next((n.process.package for n, _ in nodes if n.process and n.process.package), None)
    program = next((v.info.get("executable", "") for _, v in nodes if v.info.get("executable")), "")
    other_engines = tr("; some servers run {others}", others=others) if others else ""
    if not all(v.engine.supports(Capability.SENTINEL_ACL) for _, v in nodes):
        return _line(
            "engine",
            comment=tr(
                "{flavor} {version} is too old to keep. redkeep plan shows its successor",
                flavor=flavor,
                version=version,
            ),
        )
    if package is None and not program.startswith("/usr/bin/"):
        # A server that was found in PATH reports its working folder here.
        if not re.fullmatch(r"/(?!tmp/).*/(bin|src)/[^/]+", program):
            comment = tr(
                "the servers run {version}{other_engines}", version=version, other_engines=other_engines
            )
            return _line("engine", f"{{flavor: {flavor}}}", comment)
        value = f"{{flavor: {flavor}, source: binary, version: {scalar(version)}, path: {scalar(program)}}}"
        return _line(
            "engine",
            value,
            tr("the binary that the servers report{other_engines}", other_engines=other_engines),
        )
    label = f"{package.name} {package.version}" if package else version
    return _line("engine", f"{{flavor: {flavor}, source: package}}", label + other_engines)


def _setting_lines(checkup: Checkup) -> Iterable[str]:
    memory = _shared_value(checkup, "maxmemory")
    if number(memory) >= 1024**2:
        yield _line("maxmemory", str(number(memory)), tr("bytes, of each node"))
    else:
        yield _line("maxmemory", comment=_why_unset(checkup, "maxmemory", tr("no limit is set")))
    eviction = _shared_value(checkup, "maxmemory-policy")
    if eviction in get_args(Eviction):
        yield _line("eviction", str(eviction))
    else:
        yield _line("eviction", comment=_why_unset(checkup, "maxmemory-policy", _UNREADABLE))
    yield _persistence_line(checkup)
    fsync = _shared_value(checkup, "appendfsync")
    if fsync in ("everysec", "always", "no"):
        yield _line("appendfsync", str(fsync))
    first, *rest = [
        chosen_settings(v, n.process.socket if n.process else None) for n, v in checkup.servers
    ] or [{}]
    others = {k: v for k, v in sorted(first.items()) if all(chosen.get(k) == v for chosen in rest)}
    if others:
        yield _line("settings", "{" + ", ".join(f"{k}: {scalar(v)}" for k, v in others.items()) + "}")
    encrypted = any(visit.tls for n, _ in checkup.answering if (visit := checkup.visit(n)))
    yield _line("tls", "true" if encrypted else "false")


def _account_lines(checkup: Checkup, mode: str) -> Iterable[str]:
    """Users are not replicated, so each server may have others. Those of a primary count first."""
    users: dict[str, OldUser] = {}
    for _, view in reversed([*checkup.primaries, *checkup.servers]):
        # A takeover replaces older versions with a current one.
        new = view.engine if view.engine.supports(Capability.PUBSUB_ACL) else Engine("redis", Version(7, 0))
        users |= {u.name: u for u in old_users(view.acl, view.engine, new, sentinels=mode == "sentinel")}
    # A takeover logs in as the first account that has the given password.
    login = next((visit.user for n, _ in checkup.servers if (visit := checkup.visit(n))), "")
    accounts = sorted((user for user in users.values() if user.account), key=lambda user: user.name != login)
    if checkup.servers and all(has_default_off(view) for _, view in checkup.servers):
        comment = tr("the user default is off, and stays off")
        if not any(user.name == login for user in accounts):
            comment += tr(
                ". For plan and apply, set {variable} to {user}", variable=USER_VARIABLE, user=login
            )
        yield _line("application", "{enabled: false}", comment)
    if accounts:
        yield "# The servers' users, with the hashes of their passwords. A user that is not listed here stays as it is."
        yield "accounts:"
    for user in accounts:
        yield from [f"  # {user.name}: {one_line(user.difference)}"] if user.difference else []
        yield f"  {yaml_value(user.name)}: {user.account}"
    for user in (user for user in users.values() if not user.account):
        yield one_line(
            f"# The user {user.name} cannot become an account, and stays as it is: {user.difference}"
        )


def _shared_value(checkup: Checkup, setting: str) -> str | None:
    """Returns the value that all servers share; ``None`` if they differ or it is unknown."""
    values = {n.setting(setting) for n, _ in checkup.servers}
    return values.pop() if len(values) == 1 else None


def _why_unset(checkup: Checkup, setting: str, otherwise: str) -> str:
    """Returns the comment for a setting that is left out. ``otherwise`` applies if all servers report one value."""
    settings = {n.setting(setting) for n, _ in checkup.servers}
    values = sorted(value for value in settings if value is not None)
    if len(values) > 1:
        return tr("differs between the servers: {values}", values=", ".join(values[:4]))
    return _UNREADABLE if None in settings or not settings else otherwise


def _persistence_line(checkup: Checkup) -> str:
    """Writes less than the default only if no server stores anything."""
    kinds = {
        persistence_of(node.setting("save"), node.setting("appendonly"))
        for node, _ in checkup.servers
        if node.setting("appendonly") is not None
    }
    if not kinds:
        return _line("persistence", comment=_UNREADABLE)
    value = "none" if kinds == {"none"} else "rdb+aof"
    others = ", ".join(sorted(kinds - {value}))
    return _line("persistence", value, tr("the servers have {others}", others=others) if others else "")


def _failover_line(checkup: Checkup, mode: str) -> str:
    if mode == "cluster":
        setting = "cluster-node-timeout"
        values = {value for n, _ in checkup.servers if (value := n.setting(setting))}
    else:
        setting = "down-after-milliseconds"
        entries = [e for _, v in checkup.sentinels for e in v.monitored]
        values = {value for e in entries if (value := e.settings.get(setting))}
    # The deployment file accepts only times in this range.
    if len(values) == 1 and 200 <= (milliseconds := number(min(values))) <= 600_000:
        return _line("failover", str(milliseconds), tr("milliseconds: {setting}", setting=setting))
    return _line(
        "failover",
        comment=tr(
            "{setting} is {values}", setting=setting, values=", ".join(sorted(values)) or tr("not known")
        ),
    )


def _hosts(checkup: Checkup) -> dict[str, str]:
    """Returns the address of each host -> the address that it has in a Cluster, if that is another.

    A Cluster sends its applications to these addresses, so they show whether applications are inside the hosts' network.
    """
    hosts = {n.host: "" for n, _ in checkup.answering if not is_loopback(n.host) or _login(checkup, n.host)}
    for node, view in checkup.servers:
        own = view.cluster.me.address.host if view.cluster else ""
        if node.host in hosts and own and own != node.host:
            hosts[node.host] = own
    for node_host, own in list(hosts.items()):
        if node_host in hosts and hosts.get(own) == "":  # one host, whose nodes answered at both addresses
            del hosts[own]
    known = {*hosts, *hosts.values(), *(v.cluster.me.address.host for _, v in checkup.servers if v.cluster)}
    for member in _cluster_members(checkup):
        if member.address.host not in known and member.address.host and not is_loopback(member.address.host):
            hosts[member.address.host] = ""
    return hosts


def _host_lines(checkup: Checkup) -> Iterable[str]:
    addresses = _hosts(checkup)
    if not addresses:
        yield "clients: private"
        yield translated(
            tr(
                "# local: the servers listen only on 127.0.0.1, and no host can be added. Otherwise: "
                "init --from HOST_ADDRESS"
            )
        )
        yield "hosts: [local]"
        return
    yield f"clients: {'public' if all(is_public(b or a) for a, b in addresses.items()) else 'private'}"
    yield ""
    yield translated(
        tr(
            "# Check each ssh login: apply needs root or sudo there. Add zone: CLOUD/ZONE to hosts "
            "that can fail together."
        )
    )
    if LOOPBACK in addresses:
        yield translated(
            tr(
                "# private: 127.0.0.1 keeps the servers closed to the network. Remove it to let other hosts connect."
            )
        )
    yield "hosts:"
    for index, (address, private) in enumerate(addresses.items(), start=1):
        yield f"  - {{name: h{index}, {_host_fields(address, private, _login(checkup, address))}}}"
    for node in checkup.nodes:
        if isinstance(node.view, Unreachable) and not _cluster_members(checkup):
            visit = checkup.visit(node)
            reason = (visit.login_detail if visit else "") or node.view.reason
            text = tr("{node} could not be examined: {reason}", node=node.name, reason=reason)
            yield f"  # {_comment(text)}"
    unreachable: dict[str, dict[str, None]] = {}  # host -> its unreachable other addresses, as an ordered set
    for alias, name in checkup.aliases.items():
        node, visit = next(n for n in checkup.nodes if n.name == name), checkup.visits.get(alias)
        if not (visit and visit.connects):
            unreachable.setdefault(node.host, {})[alias.host] = None
    for host, announced in unreachable.items():
        text = tr(
            "{host} also announces {addresses} (not reachable from here; check the address)",
            host=host,
            addresses=joined(" " + tr("and") + " ", announced),
        )
        yield f"  # {_comment(text)}"


def _is_ip(address: str) -> bool:
    try:
        ipaddress.ip_address(address)
    except ValueError:
        return False
    return True


def _login(checkup: Checkup, host: str) -> str:
    """Returns the login that the user has given for this host."""
    return checkup.hosts[host].ssh if host in checkup.hosts else ""


def _host_fields(address: str, in_cluster: str, login: str) -> str:
    if address == LOOPBACK:
        return f"ssh: {scalar(login)}, private: {LOOPBACK}"
    login = scalar(login) if login else scalar(f"root@[{address}]" if ":" in address else f"root@{address}")
    known = (a for a in (address, in_cluster) if _is_ip(a) and not is_loopback(a))
    fields = {"public" if is_public(a) else "private": a for a in known}
    return ", ".join([f"ssh: {login}", *(f"{key}: {scalar(value)}" for key, value in fields.items())])
