"""Generates a deployment file for each Redis on the disk, with the same topology and limits but secured access."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, get_args

from redkeep.errors import SpecError, UsageError
from redkeep.model.deploymentfile.load import load
from redkeep.model.deploymentfile.spec import Eviction
from redkeep.model.sizes import format_size, parse_size
from redkeep.rescue.redis.datasets import DataSet, choose
from redkeep.usecases.init import host_lines, one_line, scalar

Configuration = Mapping[str, Any]

_NAME = re.compile(r"[a-z][a-z0-9-]{0,24}", re.ASCII)
_MAX_DEPLOYMENTS = 20
#: Accepted range for maxmemory. A value outside it was not meant as a real limit.
_MIN_BYTES, _MAX_BYTES = 1 << 20, 1 << 50
#: Settings that affect applications and are safe to carry over.
_KEPT_SETTINGS = ("databases", "hz", "maxclients", "notify-keyspace-events", "tcp-keepalive", "timeout")
_NO_CONFIGURATION: Configuration = {"path": "", "open": "", "settings": []}


@dataclass
class RescuedDeployment:
    """A deployment that replaces an old Redis.

    ``configurations``: the old Redis configurations, as ``rescue inspect`` reports them. ``changes`` and ``notes``:
    text for the user. ``data``: each server's data set with the most keys. ``undecided``: data sets that the user must
    choose from.
    """

    mode: str
    configurations: Sequence[Configuration]
    replicas: int = 0
    name: str = ""
    notes: list[str] = field(default_factory=list)
    changes: list[str] = field(default_factory=list)
    data: list[DataSet] = field(default_factory=list)
    undecided: list[DataSet] = field(default_factory=list)
    file: str = ""
    text: str = ""
    #: set if another deployment already uses the original port
    new_port: int = 0

    @property
    def first(self) -> Configuration:
        return self.configurations[0] if self.configurations else _NO_CONFIGURATION

    @property
    def port(self) -> int:
        return self.new_port or _port(self.first)

    @property
    def sources(self) -> list[str]:
        return [configuration["path"] for configuration in self.configurations]

    def as_json(self) -> dict[str, Any]:
        return {
            "file": self.file,
            "mode": self.mode,
            "port": self.port,
            "sources": self.sources,
            "data": [data.path for data in self.data],
            "undecided": [data.path for data in self.undecided],
            "changes": self.changes,
            "notes": self.notes,
        }


def deployments(facts: dict[str, Any], hosts: Sequence[dict[str, str]]) -> list[RescuedDeployment]:
    """Returns a deployment for each Redis on the disk.

    ``hosts`` come from ``init.parse_host``. If there are no hosts, the files contain placeholders. Raises
    ``UsageError`` if the hosts do not suit a deployment.
    """
    redis = facts["inspect"]["redis"]
    data = [DataSet(**document) for document in redis["data"]]
    size: Counter[str] = Counter()
    for file in redis["files"]:
        size[file["configuration"]] += file["bytes"]

    def bytes_of(deployment: RescuedDeployment) -> int:
        return sum(size[path] for path in deployment.sources)

    planned = sorted(
        _group_configs(redis),
        key=lambda deployment: -bytes_of(deployment) - (deployment.mode != "standalone"),
    )
    planned = _assign_ports(planned, bytes_of)[:_MAX_DEPLOYMENTS]
    if not planned and data:  # started without a configuration file, as is usual in containers
        planned = [RescuedDeployment("standalone", [])]
    hostname = str(facts["inspect"]["system"].get("hostname", "")).lower()
    for number, deployment in enumerate(planned, start=1):
        suffix = "" if number == 1 else f"-{number}"
        base = deployment.name or hostname
        deployment.name = (base if _NAME.fullmatch(base) else "rescued") + suffix
        deployment.file = f"redkeep{suffix}.yaml"
        has_aof = any(
            d.kind == "aof" and (d.configuration in deployment.sources or not deployment.sources)
            for d in data
        )
        deployment.text = "\n".join([*_file_lines(deployment, hosts, has_aof=has_aof), ""])
        _add_notes(
            deployment, [file for file in redis["files"] if file["configuration"] in deployment.sources]
        )
        try:
            load(deployment.text, deployment.file)
        except SpecError as error:  # only the option --host can cause this
            what = f"{deployment.file}, mode {deployment.mode}: {error.what}"
            raise UsageError(what, where="--host", next=error.next.split("\n")[0]) from None
    _assign_data(data, planned)
    return planned


def _assign_ports(
    planned: Sequence[RescuedDeployment], bytes_of: Callable[[RescuedDeployment], int]
) -> list[RescuedDeployment]:
    """Gives each deployment a unique port. A configuration with a duplicate port and no data was not in use and is
    dropped, unless it is a container's, since containers have their own ports.
    """
    ports: dict[int, RescuedDeployment] = {}
    for deployment in sorted(planned, key=lambda deployment: not deployment.port):
        path, other = one_line(deployment.first["path"]), ports.get(deployment.port)
        if deployment.port and not other:
            ports[deployment.port] = deployment
            continue
        if other and not bytes_of(deployment) and not deployment.first.get("container"):
            other.notes.append(f"{path} also uses port {deployment.port}, and has no data: it is left out")
            continue
        if other:
            other_path = one_line(other.first["path"])
            deployment.notes.append(
                f"{path} gets a new port, because {other_path} also uses {deployment.port}: change it in applications"
            )
        deployment.new_port = next(
            port for port in range(deployment.port or 6379, 1 << 16) if port not in ports
        )
        ports[deployment.new_port] = deployment
    return list(ports.values())


def _assign_data(data: Sequence[DataSet], planned: Sequence[RescuedDeployment]) -> None:
    """Assigns each server its data set with the most keys. If there is only one server, all data sets are candidates,
    because an intruder may have changed the configured path.
    """
    servers = [
        (deployment, paths)
        for deployment in planned
        for paths in (
            [[p] for p in deployment.sources] if deployment.mode == "cluster" else [deployment.sources]
        )
    ]
    per_server = [[d for d in data if len(servers) == 1 or d.configuration in paths] for _, paths in servers]
    unassigned = [d for d in data if not any(d in sets for sets in per_server)]
    max_keys = max((d.recoverable for sets in per_server for d in sets), default=0)
    # Servers without usable data of their own: an intruder may have changed where they save.
    redirected = [
        sets for sets in per_server if sets and not any(d.recoverable and not d.strange_place for d in sets)
    ]
    if len(redirected) == 1:
        redirected[0] += unassigned
        unassigned = []
    for (deployment, _), sets in zip(servers, per_server, strict=True):
        chosen = choose(sets) if sets else []
        if len(chosen) > 1:
            deployment.undecided += chosen
        else:
            deployment.data += chosen
    if unassigned and choose(unassigned)[0].recoverable > max_keys:  # the largest data set has no clear owner
        planned[0].undecided += [*planned[0].data, *(d for d in unassigned if d.recoverable > max_keys)]
        planned[0].data = []


def _group_configs(redis: Mapping[str, Any]) -> Iterator[RescuedDeployment]:
    """Groups the configurations into deployments."""
    rest = list(redis["configurations"])
    if members := [config for config in rest if _last_value(config, "cluster-enabled") == "yes"]:
        notes = [
            "3 shards with one replica each are a guess: the old nodes.conf lists the real members",
            "one disk of a Cluster holds a part of the keys: rescue the disks of all its primaries",
        ]
        yield RescuedDeployment("cluster", members, replicas=1, notes=notes)
    rest = [config for config in rest if config not in members]
    for sentinel in redis["sentinels"]:
        monitored = [c for c in rest if sentinel["port"] in (str(_port(c)), _primary_address(c)[1])]
        rest = [config for config in rest if config not in monitored]
        notes = [f"{one_line(sentinel['path'])} watched it: a replica and 3 Sentinels are planned"]
        yield RescuedDeployment("sentinel", monitored, replicas=1, name=sentinel["name"], notes=notes)
    for config in rest:
        host, port = _primary_address(config)
        note = f"this server was a replica of {host} {port}: if it still runs, it has newer data and was exposed too"
        notes = [note] if host else []
        yield RescuedDeployment("standalone", [config], replicas=1 if host else 0, notes=notes)


def _setting_values(config: Configuration, key: str) -> list[str]:
    """Returns the values of a setting, except those with unsafe characters."""
    values = [str(setting.get("value", "\n")) for setting in config["settings"] if setting["key"] == key]
    return [value for value in values if re.fullmatch(r"[\w .:/%+-]{0,200}", value, re.ASCII)]


def _last_value(config: Configuration, key: str) -> str:
    return (_setting_values(config, key) or [""])[-1]


def _numeric_value(config: Configuration, key: str) -> str:
    """Returns the setting, or "0" if it is not a number."""
    return _last_value(config, key) if re.fullmatch(r"\d{1,9}", _last_value(config, key)) else "0"


def _port(config: Configuration) -> int:
    """Returns the port, or 0 if the server listened only on a Unix socket."""
    only_socket = _last_value(config, "port") == "0" and any(
        s["key"] == "unixsocket" for s in config["settings"]
    )
    return (
        int(_numeric_value(config, "port"))
        or int(_numeric_value(config, "tls-port"))
        or (0 if only_socket else 6379)
    )


def _primary_address(config: Configuration) -> tuple[str, str]:
    """Returns the host and port that the server replicated from; empty for a primary."""
    words = (_last_value(config, "replicaof") or _last_value(config, "slaveof")).split()
    return (words[0], words[1]) if len(words) == 2 and words != ["no", "one"] else ("", "")


def _maxmemory(config: Configuration) -> int:
    try:
        size = parse_size(_last_value(config, "maxmemory"))
    except ValueError:
        return 0
    return size if _MIN_BYTES <= size <= _MAX_BYTES else 0


def _persistence(config: Configuration, *, has_aof: bool = False) -> str:
    """Returns the persistence mode. Without a ``save`` line, every Redis version writes RDB snapshots by default.

    ``has_aof``: an append-only file exists, so AOF was enabled on the command line if the configuration omits it.
    """
    saves = _setting_values(config, "save")
    rdb = not saves or any(value.strip() for value in saves)
    aof = (_last_value(config, "appendonly") or ("yes" if has_aof else "no")) == "yes"
    return "+".join(["rdb"] * rdb + ["aof"] * aof) or "none"


def _file_lines(
    deployment: RescuedDeployment, hosts: Sequence[dict[str, str]], *, has_aof: bool
) -> Iterator[str]:
    """Yields the lines of the deployment file."""
    first, port = deployment.first, deployment.port
    sources = ", ".join(deployment.sources)
    if not sources and deployment.mode == "sentinel":
        sources = "a Sentinel's configuration"
    elif not sources:
        sources = "its data alone; it had no configuration file"
    yield f"# The Redis that was on the rescued disk, with access secured. From: {one_line(sources)}"
    yield "# What changed, and what applications must change: REBUILD.md. `redkeep plan` shows what will be done."
    yield f"\nname: {scalar(deployment.name)}"
    yield f"mode: {deployment.mode}"
    if [host.get("ssh") for host in hosts] != ["local"]:
        yield f"engine: {{flavor: {'valkey' if 'valkey' in first['path'] else 'redis'}, source: package}}"
    if deployment.mode == "cluster":
        yield "shards: 3"
    if deployment.replicas or deployment.mode != "standalone":
        yield f"replicas: {deployment.replicas}"
    if memory := _maxmemory(first):
        yield f"maxmemory: {format_size(memory)}"
    else:
        yield "# maxmemory: 2GiB           # the old server had no limit: set one"
    if (eviction := _last_value(first, "maxmemory-policy")) in get_args(Eviction):
        yield f"eviction: {eviction}"
    yield f"persistence: {_persistence(first, has_aof=has_aof)}"
    if _last_value(first, "appendfsync") in ("always", "no"):
        yield f"appendfsync: {scalar(_last_value(first, 'appendfsync'))}"
    if 1024 <= port <= 55535:
        yield f"port: {port}"
    else:
        yield f"# port: {port} is not allowed here; applications must use 6379"
    yield _SECURE_SETTINGS
    settings = {key: _last_value(first, key) for key in _KEPT_SETTINGS if _last_value(first, key)}
    if deployment.mode == "cluster":
        settings.pop("databases", None)
    saves = " ".join(_setting_values(first, "save")).split()
    if saves and len(saves) % 2 == 0 and all(re.fullmatch(r"\d{1,9}", word) for word in saves):
        settings["save"] = " ".join(saves)
    if settings:
        yield "settings:"
        for key, value in settings.items():
            yield f"  {key}: {value if re.fullmatch(r'[0-9]{1,15}', value) else scalar(value)}"
        yield ""
    if not hosts:
        yield "# Fill in the NEW hosts: user@address. Add the keys `private` and `public` for undetected addresses."
        host_count = deployment.replicas + 1 if deployment.mode == "standalone" else 3
        hosts = [{"name": f"h{n}", "ssh": f"root@fill-in-{n}.invalid"} for n in range(1, host_count + 1)]
    yield host_lines(tuple(hosts))


_SECURE_SETTINGS = """
# Every connection needs a password, which Redkeep generates. The key `clients` selects the addresses to listen on.
auth: password
clients: private              # or `public`, if applications connect over the internet: then use TLS and `allow_from`
# allow_from: [10.0.0.7]      # the applications' addresses: all others are blocked
tls: auto
"""

#: Settings that are not carried over, and the effect on applications.
_CHANGES = {
    "requirepass": "its password was exposed: applications get a new one",
    "aclfile user": "its users are not carried over: applications authenticate as the user `default`, with only a password",
    "rename-command": "renamed commands have their own names again; applications may use them if their ACL allows it",
    "loadmodule": "modules are not loaded: an intruder may have installed them. Keys of module types need their module",
    "unixsocket": "it had a Unix socket; applications that used it need the address and port",
}


def _add_notes(deployment: RescuedDeployment, files: Sequence[Mapping[str, Any]]) -> None:
    """Adds the changes and notes that follow from the old configurations and data files."""
    changes, notes = deployment.changes, deployment.notes
    for configuration in deployment.configurations:
        where, reason = one_line(configuration["path"]), one_line(configuration["open"])
        if reason:
            changes.append(f"{where} was open ({reason}): every connection now needs a password")
        present = {setting["key"] for setting in configuration["settings"]}
        changes += [f"{where}: {text}" for keys, text in _CHANGES.items() if present & set(keys.split())]
        if _persistence(configuration) == "none":
            notes.append("it did not save its data to disk: set `persistence: rdb` unless it is only a cache")
        if not _maxmemory(configuration):
            notes.append("it had no maxmemory, so it could exhaust the host's memory: set one")
    if any(file.get("flushes") for file in files):
        notes.append("its append-only file holds a FLUSHALL or FLUSHDB, from a worm or from the application")
    if versions := [int(file["rdb_version"]) for file in files if file.get("rdb_version")]:
        notes.append(
            f"its data is RDB version {max(versions)}, so the new engine must read that version; "
            "redkeep rescue redis lists such engines"
        )
