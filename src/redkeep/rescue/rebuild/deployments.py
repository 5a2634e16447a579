"""Generates a deployment file for each Redis on a rescued disk: the same topology and limits, but secure access."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, get_args

from redkeep.errors import SpecError, UsageError
from redkeep.messages import Message, tr
from redkeep.messages.language import ENGLISH
from redkeep.messages.translation import translated
from redkeep.model.deploymentfile.load import load
from redkeep.model.deploymentfile.spec import Eviction
from redkeep.model.modules.installed import BUILT_IN
from redkeep.model.typed.sizes import format_size, parse_size
from redkeep.rescue.redis.datasets import DataSet, choose, in_order_of_choice
from redkeep.usecases.init import host_lines, one_line, scalar

#: The configuration of an old server, as ``inspection/redis.py`` describes it.
Configuration = Mapping[str, Any]

_DEPLOYMENT_NAME = re.compile(r"[a-z][a-z0-9-]{0,24}", re.ASCII)
_MAX_DEPLOYMENTS = 20
#: Accepted range for the setting ``maxmemory``, in bytes. A value outside it was not meant as a real limit.
_MIN_MAXMEMORY, _MAX_MAXMEMORY = 1 << 20, 1 << 50
#: Settings that affect applications and are safe to copy into the new deployment.
_KEPT_SETTINGS = ("databases", "hz", "maxclients", "notify-keyspace-events", "tcp-keepalive", "timeout")
_NO_CONFIGURATION: Configuration = {"path": "", "open": "", "settings": []}


@dataclass
class RescuedDeployment:
    """A deployment that replaces an old Redis."""

    mode: str
    configurations: Sequence[Configuration]
    replicas: int = 0
    name: str = ""
    #: remarks for the user
    notes: list[str] = field(default_factory=list)
    #: lines for the user about what changes for applications
    changes: list[str] = field(default_factory=list)
    #: for each old server, the data set with the most keys
    data: list[DataSet] = field(default_factory=list)
    #: the data sets that the user must choose from, if the right one is unclear
    undecided: list[DataSet] = field(default_factory=list)
    #: the name and the lines of the deployment file
    file: str = ""
    lines: list[str] = field(default_factory=list)
    #: replaces the old port if another deployment uses that port, or if the server had only a Unix socket; otherwise 0
    new_port: int = 0

    @property
    def main_config(self) -> Configuration:
        return self.configurations[0] if self.configurations else _NO_CONFIGURATION

    @property
    def port(self) -> int:
        return self.new_port or _port(self.main_config)

    @property
    def config_paths(self) -> list[str]:
        return [configuration["path"] for configuration in self.configurations]

    def text(self, language: str) -> str:
        """Returns the deployment file, with its comments in this language."""
        return "".join(
            f"{translated(line, language) if isinstance(line, Message) else line}\n" for line in self.lines
        )

    def as_json(self) -> dict[str, Any]:
        return {
            "file": self.file,
            "mode": self.mode,
            "port": self.port,
            "sources": self.config_paths,
            "data": [data.path for data in self.data],
            "undecided": [data.path for data in self.undecided],
            "loaded_at_start": [data.path for data in (*self.data, *self.undecided) if data.loaded_at_start],
            "changes": self.changes,
            "notes": self.notes,
        }


def plan_deployments(facts: dict[str, Any], hosts: Sequence[dict[str, str]]) -> list[RescuedDeployment]:
    """Returns a deployment for each Redis on the disk.

    ``facts`` come from ``facts.py``, and ``hosts`` from ``init.parse_host``. If there are no hosts, the files contain
    placeholders. Raises ``UsageError`` if the hosts do not suit a deployment.
    """
    redis = facts["inspect"]["redis"]
    datasets = [DataSet(**document) for document in redis["data"]]
    bytes_by_config: Counter[str] = Counter()
    for file in redis["files"]:
        bytes_by_config[file["configuration"]] += file["bytes"]

    def data_bytes(deployment: RescuedDeployment) -> int:
        return sum(bytes_by_config[path] for path in deployment.config_paths)

    # The deployment with the most data comes first. With equal sizes, Sentinel and Cluster come before standalone.
    planned = sorted(
        _group_configurations(redis),
        key=lambda deployment: -data_bytes(deployment) - (deployment.mode != "standalone"),
    )
    planned = _assign_ports(planned, data_bytes)[:_MAX_DEPLOYMENTS]
    if not planned and datasets:  # started without a configuration file, as is usual in containers
        planned = [RescuedDeployment("standalone", [])]
    hostname = str(facts["inspect"]["system"].get("hostname", "")).lower()
    for number, deployment in enumerate(planned, start=1):
        suffix = "" if number == 1 else f"-{number}"
        name = deployment.name or hostname
        deployment.name = (name if _DEPLOYMENT_NAME.fullmatch(name) else "rescued") + suffix
        deployment.file = f"redkeep{suffix}.yaml"
        has_aof = any(
            dataset.kind == "aof"
            and (dataset.configuration in deployment.config_paths or not deployment.config_paths)
            for dataset in datasets
        )
        deployment.lines = list(_file_lines(deployment, hosts, has_aof=has_aof))
        _add_notes(
            deployment, [file for file in redis["files"] if file["configuration"] in deployment.config_paths]
        )
        try:
            load(deployment.text(ENGLISH), deployment.file)
        except SpecError as error:  # only the option --host can cause this
            what = tr(
                "{file}, mode {mode}: {what}", file=deployment.file, mode=deployment.mode, what=error.what
            )
            raise UsageError(what, where="--host", next=error.next.split("\n")[0]) from None
    _assign_data(datasets, planned)
    return planned


def _assign_ports(
    planned: Sequence[RescuedDeployment], data_bytes: Callable[[RescuedDeployment], int]
) -> list[RescuedDeployment]:
    """Gives each deployment a unique port, and returns the deployments that remain.

    If a configuration has no data and its port is already taken, it was not in use, and is dropped. A container's
    configuration is kept, because each container has its own ports.
    """
    by_port: dict[int, RescuedDeployment] = {}
    # Servers with only a Unix socket come last, so that the other servers can keep their ports.
    for deployment in sorted(planned, key=lambda deployment: not deployment.port):
        path, other = one_line(deployment.main_config["path"]), by_port.get(deployment.port)
        if deployment.port and not other:
            by_port[deployment.port] = deployment
            continue
        if other and not data_bytes(deployment) and not deployment.main_config.get("container"):
            other.notes.append(
                tr(
                    "{path} is left out: it has no data, and also uses port {port}",
                    path=path,
                    port=deployment.port,
                )
            )
            continue
        if other:
            other_path = one_line(other.main_config["path"])
            deployment.notes.append(
                tr(
                    "{path} gets a new port, because {other_path} also uses {port}: update the applications",
                    path=path,
                    other_path=other_path,
                    port=deployment.port,
                )
            )
        deployment.new_port = next(
            port for port in range(deployment.port or 6379, 1 << 16) if port not in by_port
        )
        by_port[deployment.new_port] = deployment
    return list(by_port.values())


def _assign_data(datasets: Sequence[DataSet], planned: Sequence[RescuedDeployment]) -> None:
    """Sets ``data`` to each old server's data set with the most keys, or fills ``undecided`` if that is unclear.

    If there is only one server, all data sets are candidates, because an intruder might have changed ``dir``.
    """
    # Each item has a deployment and configuration paths. The servers of a Cluster hold different keys, so each gets
    # its own item. The servers of other deployments hold the same keys, and share one item.
    servers: list[tuple[RescuedDeployment, list[str]]] = []
    for deployment in planned:
        if deployment.mode == "cluster":
            servers += [(deployment, [path]) for path in deployment.config_paths]
        else:
            servers.append((deployment, deployment.config_paths))
    candidates_by_server = [
        [data for data in datasets if len(servers) == 1 or data.configuration in paths]
        for _, paths in servers
    ]
    unassigned = [
        data for data in datasets if not any(data in candidates for candidates in candidates_by_server)
    ]
    max_keys = max(
        (data.recoverable for candidates in candidates_by_server for data in candidates), default=0
    )
    # A server has no usable data of its own if an intruder changed where it saves. If exactly one server is in this
    # state, the unassigned data sets are probably its original data.
    redirected = [
        candidates
        for candidates in candidates_by_server
        if candidates and not any(data.recoverable and not data.strange_place for data in candidates)
    ]
    if len(redirected) == 1:
        redirected[0] += unassigned
        unassigned = []
    for (deployment, _), candidates in zip(servers, candidates_by_server, strict=True):
        chosen = choose(candidates) if candidates else []
        if len(chosen) > 1:
            deployment.undecided += in_order_of_choice(chosen)
        else:
            deployment.data += chosen
    if unassigned and choose(unassigned)[0].recoverable > max_keys:
        # The largest data set belongs to no known server, so the user must choose.
        planned[0].undecided += [
            *planned[0].data,
            *(data for data in unassigned if data.recoverable > max_keys),
        ]
        planned[0].data = []


def _group_configurations(redis: Mapping[str, Any]) -> Iterator[RescuedDeployment]:
    ungrouped = list(redis["configurations"])
    if members := [config for config in ungrouped if _last_value(config, "cluster-enabled") == "yes"]:
        notes = [
            tr("3 shards with one replica each are a guess: the old nodes.conf lists the real members"),
            tr("one disk of a Cluster holds a part of the keys: rescue the disks of all its primaries"),
        ]
        yield RescuedDeployment("cluster", members, replicas=1, notes=notes)
    ungrouped = [config for config in ungrouped if config not in members]
    for sentinel in redis["sentinels"]:
        # A server is monitored if it listens on the monitored port, or replicates from that port.
        monitored = [
            config
            for config in ungrouped
            if sentinel["port"] in (str(_port(config)), _primary_address(config)[1])
        ]
        ungrouped = [config for config in ungrouped if config not in monitored]
        notes = [
            tr(
                "{one_line} monitored this server: a replica and 3 Sentinels are planned",
                one_line=one_line(sentinel["path"]),
            )
        ]
        yield RescuedDeployment("sentinel", monitored, replicas=1, name=sentinel["name"], notes=notes)
    for config in ungrouped:
        host, port = _primary_address(config)
        note = tr(
            "this server was a replica of {host} {port}, which was exposed too, and has newer data if it still runs",
            host=host,
            port=port,
        )
        notes = [note] if host else []
        yield RescuedDeployment("standalone", [config], replicas=1 if host else 0, notes=notes)


def _safe_values(config: Configuration, key: str) -> list[str]:
    """Returns the values of a setting, except secrets and values with unsafe characters."""
    values = [
        str(setting["value"])
        for setting in config["settings"]
        if setting["key"] == key and "value" in setting
    ]
    return [value for value in values if re.fullmatch(r"[\w .:/%+-]{0,200}", value, re.ASCII)]


def _last_value(config: Configuration, key: str) -> str:
    return (_safe_values(config, key) or [""])[-1]


def _int_value(config: Configuration, key: str) -> int:
    """Returns the value of a setting, or 0 if it is not a number."""
    value = _last_value(config, key)
    return int(value) if re.fullmatch(r"\d{1,9}", value) else 0


def _port(config: Configuration) -> int:
    """Returns the port, or 0 if the server listened only on a Unix socket."""
    has_socket = any(setting["key"] == "unixsocket" for setting in config["settings"])
    only_socket = has_socket and _last_value(config, "port") == "0"
    return _int_value(config, "port") or _int_value(config, "tls-port") or (0 if only_socket else 6379)


def _primary_address(config: Configuration) -> tuple[str, str]:
    """Returns the host and port that the server replicated from; empty for a primary."""
    words = (_last_value(config, "replicaof") or _last_value(config, "slaveof")).split()
    return (words[0], words[1]) if len(words) == 2 and words != ["no", "one"] else ("", "")


def _maxmemory(config: Configuration) -> int:
    """Returns the memory limit in bytes, or 0 if there is no valid limit."""
    try:
        size = parse_size(_last_value(config, "maxmemory"))
    except ValueError:
        return 0
    return size if _MIN_MAXMEMORY <= size <= _MAX_MAXMEMORY else 0


def _stored_nothing(config: Configuration, *, has_aof: bool = False) -> bool:
    """Without a ``save`` line, every Redis version writes RDB snapshots by default.

    ``has_aof`` is true if an append-only file exists. If the configuration then has no ``appendonly`` line, AOF was
    enabled on the command line.
    """
    saves = _safe_values(config, "save")
    rdb = not saves or any(value.strip() for value in saves)
    aof = (_last_value(config, "appendonly") or ("yes" if has_aof else "no")) == "yes"
    return not (rdb or aof)


def _file_lines(
    deployment: RescuedDeployment, hosts: Sequence[dict[str, str]], *, has_aof: bool
) -> Iterator[str]:
    config, port = deployment.main_config, deployment.port
    sources = one_line(", ".join(deployment.config_paths))
    if not sources and deployment.mode == "sentinel":
        sources = tr("a Sentinel's configuration")
    elif not sources:
        sources = tr("the data files only; there was no configuration file")
    yield tr(
        "# The Redis that was on the rescued disk, with access secured. From: {sources}", sources=sources
    )
    yield tr(
        "# What changed, and what applications must change: REBUILD.md. `redkeep plan` shows what will be done."
    )
    yield f"\nname: {scalar(deployment.name)}"
    yield f"mode: {deployment.mode}"
    if [host.get("ssh") for host in hosts] != ["local"]:
        flavor = "valkey" if "valkey" in config["path"] else "redis"
        yield f"engine: {{flavor: {flavor}, source: package}}"
    if deployment.mode == "cluster":
        yield "shards: 3"
    if deployment.replicas or deployment.mode != "standalone":
        yield f"replicas: {deployment.replicas}"
    if maxmemory := _maxmemory(config):
        yield f"maxmemory: {format_size(maxmemory)}"
    else:
        yield tr("# maxmemory: 2GiB           # the old server had no limit: set one")
    if (eviction := _last_value(config, "maxmemory-policy")) in get_args(Eviction):
        yield f"eviction: {eviction}"
    yield f"persistence: {'none' if _stored_nothing(config, has_aof=has_aof) else 'rdb+aof'}"
    if _last_value(config, "appendfsync") in ("always", "no"):
        yield f"appendfsync: {scalar(_last_value(config, 'appendfsync'))}"
    if 1024 <= port <= 55535:  # the Cluster bus uses the port plus 10000
        yield f"port: {port}"
    else:
        yield tr("# port: {port} is not allowed here; applications must use 6379", port=port)
    yield _SECURE_SETTINGS
    settings = {key: _last_value(config, key) for key in _KEPT_SETTINGS if _last_value(config, key)}
    if deployment.mode == "cluster":
        settings.pop("databases", None)
    save_numbers = " ".join(_safe_values(config, "save")).split()
    all_numeric = all(re.fullmatch(r"\d{1,9}", word) for word in save_numbers)
    if save_numbers and all_numeric and len(save_numbers) % 2 == 0:  # pairs of seconds and changes
        settings["save"] = " ".join(save_numbers)
    if settings:
        yield "settings:"
        for key, value in settings.items():
            yield f"  {key}: {value if re.fullmatch(r'[0-9]{1,15}', value) else scalar(value)}"
        yield ""
    if not hosts:
        yield tr(
            "# Fill in the NEW hosts: user@address. Add `private` or `public` if Redkeep cannot detect that address."
        )
        host_count = deployment.replicas + 1 if deployment.mode == "standalone" else 3
        hosts = [{"name": f"h{n}", "ssh": f"root@fill-in-{n}.invalid"} for n in range(1, host_count + 1)]
    yield host_lines(tuple(hosts))


_SECURE_SETTINGS = tr("""
# Every connection needs a password, which Redkeep generates. The key `clients` selects the addresses to listen on.
auth: password
clients: private              # or `public`, if applications connect over the internet: then use TLS and `allow_from`
# allow_from: [10.0.0.7]      # the applications' addresses: all others are blocked
tls: auto
""")

#: Names of settings that are not copied, separated by spaces -> the effect on applications.
_DROPPED_SETTINGS = {
    "requirepass": tr("the password was exposed: applications get a new one"),
    "aclfile user": tr(
        "ACL users are not copied, as an intruder may have added some: write yours under `accounts`"
    ),
    "rename-command": tr(
        "renamed commands have their original names again; applications may use them if their ACL allows it"
    ),
    "loadmodule": tr(
        "the old disk's modules are not loaded: an intruder might have installed them. Install those that you need "
        "from their makers, and list them under `modules`"
    ),
    "unixsocket": tr(
        "the Unix socket is gone: applications that used it must connect to the address and port"
    ),
}


def _add_notes(deployment: RescuedDeployment, files: Sequence[Mapping[str, Any]]) -> None:
    """Adds the changes and notes that follow from the old configurations and data files."""
    changes, notes = deployment.changes, deployment.notes
    for configuration in deployment.configurations:
        where, reason = one_line(configuration["path"]), one_line(configuration["open"])
        if reason:
            changes.append(
                tr(
                    "{where} was open ({reason}): every connection now needs a password",
                    where=where,
                    reason=reason,
                )
            )
        present = {setting["key"] for setting in configuration["settings"]}
        changes += [
            f"{where}: {text}" for keys, text in _DROPPED_SETTINGS.items() if present & set(keys.split())
        ]
        if _stored_nothing(configuration):
            notes.append(
                tr("the old server saved nothing: set `persistence: rdb+aof` unless it is only a cache")
            )
        if not _maxmemory(configuration):
            notes.append(tr("the old server had no maxmemory: set one, to protect the host's memory"))
    if any(file.get("flushes") for file in files):
        notes.append(
            tr("the append-only file holds a FLUSHALL or FLUSHDB, from malware or from the application")
        )
    snapshots = (file.get("preamble") or file for file in files)
    if types := sorted({one_line(kind) for each in snapshots for kind in each.get("modules", ())} - BUILT_IN):
        notes.append(
            tr(
                "the files have data of modules ({types}): `redkeep rescue redis` imports neither their keys nor "
                "their indexes, and says how to keep them",
                types=", ".join(types),
            )
        )
    if versions := [int(file["rdb_version"]) for file in files if file.get("rdb_version")]:
        notes.append(
            tr(
                "the data is RDB version {version}, so the new engine must read that version; "
                "the command `redkeep rescue redis` lists such engines",
                version=max(versions),
            )
        )
