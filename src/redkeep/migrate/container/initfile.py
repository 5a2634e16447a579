"""``redkeep init --from docker://HOST/NAME``: the file of a new deployment that behaves like the container's server."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import field, replace
from itertools import chain, count
from pathlib import Path
from typing import get_args

from redkeep.errors import RefusedError, ReplyError, SpecError
from redkeep.hosts.base import Host
from redkeep.hosts.facts.listening import listening
from redkeep.hosts.ssh.sessions import host_key_prompt
from redkeep.install.package import package_manager
from redkeep.install.packagequery import query_packages
from redkeep.keys.primaries import read_primary
from redkeep.messages import tr
from redkeep.messages.translation import translated
from redkeep.migrate.checks.behaviour import hidden_commands
from redkeep.model.advice import Run
from redkeep.model.containers.container import Container, ContainerName
from redkeep.model.deploymentfile.editing import Entry, entry_line, with_entries, yaml_value
from redkeep.model.deploymentfile.endpoint import EndpointSpec
from redkeep.model.deploymentfile.load import load
from redkeep.model.deploymentfile.spec import Eviction, Spec
from redkeep.model.engine.versions import Capability, Engine, Version
from redkeep.model.events import Approve
from redkeep.model.topology import HostFacts, NodeView
from redkeep.model.typed.sizes import format_size
from redkeep.model.typed.targets import Access
from redkeep.model.values import Value
from redkeep.observe.containerroutes import ContainerRoute
from redkeep.observe.hostfacts import facts_of
from redkeep.observe.vantages import HostSelection, vantage_points
from redkeep.observe.waysin import unknown_password
from redkeep.planning.edits.replay import needed_for_replay
from redkeep.planning.hostfiles.acl import APP
from redkeep.planning.hostfiles.layout import ROOT_BASE
from redkeep.planning.migrate.filesettings import persistence_of
from redkeep.planning.takeover.differences import chosen_settings
from redkeep.planning.takeover.plan import has_default_off
from redkeep.planning.takeover.users import old_users
from redkeep.state import oldcontainer
from redkeep.state.localstate import LocalState
from redkeep.usecases.init import Answers, keep_for_apply, render, write
from redkeep.wire.client import Client, Login
from redkeep.wire.nodeview import observe

_USUAL_PORT, _OTHER_ENDPOINT_PORT, _SENTINEL_PORT = 6379, 6400, 26379
#: From this version on, Redis has what Valkey 8 lacks. So a package of it is kept, although it is older.
_FORKED = Version(7, 4)
#: The store of a single host, if the user names none.
#: Settings of the container itself, and those that the deployment's failover needs.
_NOT_KEPT = re.compile(
    r"unixsocket|tls-.*|syslog-.*|replica-priority|repl-diskless-.*|enable-.*|locale-collate"
)


class OldServer(Value):
    """What the file needs of the container and of the hosts."""

    name: ContainerName
    container: Container
    view: NodeView = field(repr=False)
    login: Login
    #: the commands that its applications cannot run
    hidden: Sequence[str]
    #: the ports in use on its host, and on any of the hosts
    own_ports: Collection[int]
    all_ports: Collection[int]
    #: the hosts' deployments
    names: Collection[str]
    #: the Redis of a new host's distribution, if that is of an older series than the container's
    older_package: str


async def examine(name: ContainerName, logins: Sequence[str], access: Access, approve: Approve) -> OldServer:
    """``logins`` are those of the new hosts. Raises ``HostError``, ``WireError``, ``UsageError`` and ``RefusedError``."""
    selection = HostSelection(to_examine=[name.host, *logins])
    async with vantage_points(selection, host_key_prompt(approve)) as points:
        for error in points.errors.values():
            raise error
        route = ContainerRoute(points.host_of(name.host), name)
        await route.refresh()
        if route.problem:
            raise route.problem
        assert route.container
        async with await Client.open(route.open, where=str(name)) as client:
            login = await _log_in(client, route, access)
            view = await observe(client)
            _require_single_primary(name, view)
            hidden = await hidden_commands(await read_primary(client, str(name)))
        hosts = list(dict.fromkeys([route.host, *points.to_examine.values()]))
        ports, names = zip(*await asyncio.gather(*map(_in_use, hosts)), strict=True)
        offers = await asyncio.gather(*(_packaged_redis(points.host_of(login)) for login in logins))
    older = [
        each
        for each in offers
        if each and Version(each.major, each.minor + 1) <= min(view.engine.version, _FORKED)
    ]
    own = {*ports[0], *(a.port for each in route.others for found in each.published.values() for a in found)}
    return OldServer(
        name,
        route.container,
        view,
        login,
        hidden,
        own,
        own.union(*ports),
        set(chain(*names)),
        str(older[0]) if older else "",
    )


async def _log_in(client: Client, route: ContainerRoute, access: Access) -> Login:
    (reply,) = await client.pipeline([("PING",)])
    if not (isinstance(reply, ReplyError) and reply.code == "NOAUTH"):
        return Login()
    for login in [
        *[Login(access.user or APP, access.password)] * bool(access.password),
        *await route.logins(),
    ]:
        (reply,) = await client.pipeline([("AUTH", *[login.user] * (login.user != APP), login.password)])
        if not isinstance(reply, ReplyError):
            return login
    raise unknown_password(route.address)


def _require_single_primary(name: ContainerName, view: NodeView) -> None:
    if view.role != "primary" or view.cluster:
        raise RefusedError(
            tr("this container is a replica, a Sentinel, or a node of a Cluster"),
            where=str(name),
            next=tr(
                "give the container of a single primary. For Sentinels or a Cluster, write the file with {init}, and "
                "see docs/migrate.md",
                init=Run("init").conditional,
            ),
        )


async def _in_use(host: Host) -> tuple[set[int], list[str]]:
    found = await listening(host)
    listing = await host.run(f"ls {ROOT_BASE} {ROOT_BASE}-endpoint", check=False)
    return {listener.port for listener in found.listeners}, listing.stdout.split()


async def _packaged_redis(host: Host) -> Version | None:
    facts = await facts_of(host)
    if not (isinstance(facts, HostFacts) and (manager := package_manager(facts))):
        return None
    script = manager.versions_script(manager.packages("redis")[0], refresh=True, read_only=True)
    offered = manager.parse_offered((await query_packages(host, facts, script))[0])
    return Version.parse(offered[0]) if offered else None


def new_answers(old: OldServer, answers: Answers, *, has_name: bool, taken: Collection[str]) -> Answers:
    """Fills in what the user has left open. The endpoint gets the container's port if that is free."""
    container, engine = old.container, old.view.engine
    is_free = container.port >= 1024 and container.port not in {*old.own_ports, answers.port}
    others = (p for p in count(_OTHER_ENDPOINT_PORT, 100) if p not in {*old.own_ports, answers.port})
    endpoint_port = container.port if is_free else next(others)
    # On one or two hosts, a host has several servers.
    span = 1 if answers.mode == "standalone" or len(answers.hosts) > 2 else 3
    port = answers.port or _first_free(_USUAL_PORT, span, {*old.all_ports, endpoint_port})
    own = _own_host(old.name, answers.hosts)
    host = own["name"] if own else {"name": "app", "ssh": old.name.host}
    endpoint = EndpointSpec.model_validate({"port": endpoint_port, "containers": True, "hosts": [host]})
    word = re.sub(r"^[^a-z]+", "", re.sub(r"[^a-z0-9]+", "-", container.project.lower()))[:25].rstrip("-")
    names = (word or answers.name, f"{word or answers.name}-{port}")
    limit = int(old.view.info.get("maxmemory") or 0)
    # An older Redis lacks commands and data types. A current Valkey has them, and is there for every system.
    needs_valkey = engine.flavor == "valkey" or old.older_package
    return replace(
        answers,
        name=answers.name
        if has_name
        else next((n for n in names if n not in {*taken, *old.names}), names[1]),
        flavor=answers.flavor or ("valkey" if needs_valkey and not answers.source else None),
        maxmemory=answers.maxmemory or (format_size(limit) if limit >= 1 << 20 else "auto"),
        port=port,
        endpoint=endpoint,
    )


def _first_free(first: int, span: int, taken: Collection[int]) -> int:
    return next(port for port in count(first) if not any(p in taken for p in range(port, port + span)))


def _own_host(name: ContainerName, hosts: Sequence[Mapping[str, str]]) -> Mapping[str, str] | None:
    address = name.host.rpartition("@")[2]
    return next((host for host in hosts if address == host["ssh"].rpartition("@")[2]), None)


def write_file(old: OldServer, answers: Answers, file: Path, *, force: bool) -> tuple[Spec, list[str]]:
    """Returns the deployment, and the old server's settings that no file can have."""
    assert answers.endpoint
    source = replace(old.name, host=answers.endpoint.hosts[0].name)
    header = tr("# Like the server in {source}. Its keys come with redkeep migrate.", source=str(source))
    text, left_out = f"{translated(header)}\n{render(answers)}", []
    for entries in _entries(old, load(text, str(file))):
        try:
            text = with_entries(text, str(file), entries)
        except SpecError:
            left_out += [entry_line(*entry) for entry in entries]
    spec = write(text, file, force=force)
    keep_for_apply(answers, file)
    password = old.login.password if old.login.user == APP else ""
    reveals = not old.login.password or answers.endpoint.port != old.container.port
    oldcontainer.save(LocalState(file, spec.name), oldcontainer.Origin(str(source), password, reveals))
    return spec, left_out


def _entries(old: OldServer, spec: Spec) -> Iterator[list[Entry]]:
    view, config = old.view, old.view.config
    if spec.mode == "sentinel" and (port := _first_free(_SENTINEL_PORT, 3, old.all_ports)) != _SENTINEL_PORT:
        yield [(("sentinel_port",), str(port))]
    if (eviction := view.info.get("maxmemory_policy")) in get_args(Eviction) and eviction != spec.eviction:
        yield [(("eviction",), str(eviction))]
    chosen = {name: value for name, value in chosen_settings(view).items() if not _NOT_KEPT.fullmatch(name)}
    stores_nothing = (
        "appendonly" in config and persistence_of(config.get("save"), config["appendonly"]) == "none"
    )
    if stores_nothing:
        yield [(("persistence",), "none")]
    if config.get("appendonly") == "yes" and config.get("appendfsync", spec.appendfsync) != spec.appendfsync:
        yield [(("appendfsync",), yaml_value(config["appendfsync"]))]
    for name, value in sorted(chosen.items()):
        yield [(("settings", name), yaml_value(value))]
    new = view.engine if view.engine.supports(Capability.PUBSUB_ACL) else Engine("redis", Version(7, 0))
    everything = [f"user {APP} on ~* &* +@all"]
    needed = [] if stores_nothing else needed_for_replay(old.hidden, everything, new, cluster=False)
    if denied := [name for name in old.hidden if name not in needed]:
        yield [(("application", "deny"), f"[{', '.join(map(yaml_value, denied))}]")]
    users = old_users(view.acl, view.engine, new, sentinels=spec.mode == "sentinel")
    if accounts := [(("accounts", user.name), user.account) for user in users if user.account]:
        yield [*accounts, *[(("application", "enabled"), "false")] * has_default_off(view)]
