"""Defines the top-level keys of the deployment file, and their defaults. ``load.py`` reads such a file.

Each key declares what it affects (affects.py). sections.py and hosts.py have the nested sections.
checks.py checks keys against each other.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import datetime
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, BeforeValidator, Field, StrictBool, StrictInt, StrictStr, model_validator

from redkeep.model.backup.sftpaddress import SftpAddress
from redkeep.model.deploymentfile import managedsettings, sections
from redkeep.model.deploymentfile.accounts import AccountName, AccountSection
from redkeep.model.deploymentfile.affects import ALL_HOSTS, EACH_HOST, MEMBERS, OPERATOR
from redkeep.model.deploymentfile.application import Application
from redkeep.model.deploymentfile.endpoint import EndpointSpec
from redkeep.model.deploymentfile.hosts import LOCAL, DataDirPath, HostSpec, Name, SpecModel
from redkeep.model.deploymentfile.httpproxy import HttpProxySpec
from redkeep.model.deploymentfile.modules import ModuleSpec
from redkeep.model.deploymentfile.pauses import end_of_pause
from redkeep.model.deploymentfile.risks import ACCEPTED_BY_TRUE, RiskName
from redkeep.model.deploymentfile.sections import AlertsSpec, BackupSpec, EngineSpec, Passwords, Suppression
from redkeep.model.deploymentfile.updates import UpdatesSpec
from redkeep.model.engine.versions import Capability, Engine
from redkeep.model.failover.timing import Timing, timing_of
from redkeep.model.topology import BUS_OFFSET

Mode = Literal["standalone", "sentinel", "cluster"]
Persistence = Literal["none", "rdb", "aof", "rdb+aof"]
Eviction = Literal[
    "noeviction",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
]


def _without_default(schema: dict[str, Any]) -> None:
    """Hides a default from the JSON Schema because it depends on other keys. The field's description explains it."""
    schema.pop("default", None)


class Spec(SpecModel):
    """A deployment, with every default filled in."""

    name: Annotated[Name, ALL_HOSTS] = Field(
        default="main", description="Name of the deployment; used in folder and service names."
    )
    mode: Annotated[Mode, ALL_HOSTS] = Field(
        description="standalone: one primary and optional replicas, no automatic failover; sentinel: one primary, "
        "its replicas, and Sentinels that promote a replica if the primary fails; "
        "cluster: several primaries that share the keys."
    )
    engine: Annotated[EngineSpec, ALL_HOSTS] = Field(
        default=EngineSpec(flavor="redis", source="package"),
        json_schema_extra=_without_default,
        description="The server software. Default: the first apply chooses a supported package, else a bundled "
        "server, else a build from source; on the host `local`, the bundled valkey.",
    )
    modules: Annotated[tuple[ModuleSpec, ...], ALL_HOSTS] = Field(
        default=(),
        description="Modules that every server loads: json, search, bloom, timeseries, or {path: FILE, args: []}. "
        "Their files must be on the hosts. A module cannot be removed.",
    )
    shards: Annotated[StrictInt, Field(ge=1, le=1000), ALL_HOSTS | MEMBERS] = Field(
        default=1,
        json_schema_extra=_without_default,
        description="Number of primaries. Default: 3 in a cluster, else 1.",
    )
    replicas: Annotated[StrictInt, Field(ge=0, le=20), ALL_HOSTS | MEMBERS] = Field(
        default=0,
        json_schema_extra=_without_default,
        description="Replicas of each primary. Default: 1 in a cluster, 2 in sentinel mode "
        "(1 with two hosts and a witness), 0 in standalone mode.",
    )
    maxmemory: Annotated[
        int | Literal["auto"] | None,
        BeforeValidator(sections.validate_memory, json_schema_input_type=str | int | None),
        EACH_HOST,
    ] = Field(
        default=None,
        description="Memory for data on each server: 2GiB, 512mb, or bytes; units as in redis.conf. "
        "auto: what the smallest host can hold, save, back up and restore. Default: no limit.",
    )
    persistence: Annotated[Persistence, ALL_HOSTS] = Field(
        default="rdb+aof",
        description="What is written to disk: snapshots (rdb), the append-only file (aof). With aof, a crash loses "
        "at most two seconds of writes, and backups get new writes every minute; with rdb, there are only snapshots.",
    )
    appendfsync: Annotated[Literal["everysec", "always", "no"], EACH_HOST] = Field(
        default="everysec", description="When the append-only file is forced to disk."
    )
    data_dir: Annotated[DataDirPath | None, ALL_HOSTS] = Field(
        default=None,
        description="Folder on the hosts' data disk in which the servers keep their data. Default: /var/lib/redkeep.",
    )
    eviction: Annotated[Eviction, EACH_HOST] = Field(
        default="noeviction", description="Which keys to evict when memory is full (maxmemory-policy)."
    )
    clients: Annotated[Literal["private", "public"], ALL_HOSTS] = Field(
        default="private", description="Where the applications are: inside the hosts' networks, or outside."
    )
    sentinels: Annotated[StrictInt, Field(ge=0, le=15), ALL_HOSTS | MEMBERS] = Field(
        default=0,
        json_schema_extra=_without_default,
        description="Number of Sentinels, on different hosts if possible. Default: 3. Ignored in other modes.",
    )
    sentinel_port: Annotated[StrictInt, Field(ge=1024, le=65535), ALL_HOSTS] = Field(
        default=26379, description="The port of a host's first Sentinel. Others use the next ports."
    )
    allow_from: Annotated[
        tuple[Annotated[StrictStr, AfterValidator(sections.validate_network)], ...], EACH_HOST
    ] = Field(
        default=(),
        description="Addresses and ranges that may connect. Default: all that the cloud's security group allows.",
    )
    bridges: Annotated[
        tuple[Annotated[StrictStr, AfterValidator(sections.validate_bridge)], ...], EACH_HOST
    ] = Field(
        default=(),
        description="Bridges whose containers may connect, besides Docker's: cni0 for k3s, podman+ for Podman. "
        "A final + stands for any text.",
    )
    auth: Annotated[Literal["password", "none"], ALL_HOSTS] = Field(
        default="password",
        description="none: for applications that cannot send a password. Allowed only if the file sets "
        "`clients: private`, and `allow_from` or `endpoint`.",
    )
    sentinel_auth: Annotated[Literal["password", "none"], ALL_HOSTS] = Field(
        default="password",
        description="none: Sentinels tell every client where the primary is, without a password.",
    )
    crash_failover: Annotated[StrictBool, ALL_HOSTS] = Field(
        default=True,
        json_schema_extra=_without_default,
        description="If a primary's process dies, its host asks for a failover at once. Default: true in a cluster, "
        "except if `appendfsync` is `always`, because a restart then loses no write and a failover might.",
    )
    application: Annotated[Application, EACH_HOST] = Field(
        default=Application(),
        json_schema_extra=_without_default,
        description="Commands to allow or deny for the application user.",
    )
    accounts: Annotated[Mapping[AccountName, AccountSection], EACH_HOST] = Field(
        default={},
        description="Users for single applications, by name, each with its own password and rights.",
    )
    suppress: Annotated[tuple[Suppression, ...], OPERATOR] = Field(
        default=(), description="Findings of redkeep check that you accept."
    )
    tls: Annotated[Literal["auto", True, False, "both"], ALL_HOSTS] = Field(
        default="auto",
        description="auto: on if, at the first apply, traffic uses public addresses and the engine supports TLS. "
        "both: clear text and TLS side by side, on the way from false to true.",
    )
    failover: Annotated[
        Any,
        BeforeValidator(
            sections.validate_failover, json_schema_input_type=Literal["fast", "balanced", "patient"] | int
        ),
        ALL_HOSTS,
    ] = Field(
        default="balanced", description="Time until a primary counts as down: a preset, or milliseconds."
    )
    port: Annotated[StrictInt, Field(ge=1024, le=65535 - BUS_OFFSET), ALL_HOSTS] = Field(
        default=6379, description="The first port on each host. Additional nodes use the next ports."
    )
    drills: Annotated[Literal["refused", "allowed"], OPERATOR] = Field(
        default="refused", description="allowed: redkeep drill may inject faults into this deployment."
    )
    accept_risk: Annotated[
        bool | tuple[RiskName, ...], BeforeValidator(sections.validate_risks), OPERATOR
    ] = Field(
        default=False,
        description="The risks that apply does not ask about, such as [one-host]. true: all except older-file.",
    )
    adopted: Annotated[StrictBool, ALL_HOSTS] = Field(
        default=False,
        description="true: an existing deployment that Redkeep did not create. status and check connect to its addresses. "
        "apply takes it over, and removes this key.",
    )
    passwords: Annotated[Passwords, ALL_HOSTS] = Field(
        default=Passwords(), description="External sources of passwords."
    )
    backup: Annotated[BackupSpec | None, ALL_HOSTS] = Field(
        default=None, description="Where redkeep backup stores the data."
    )
    alerts: Annotated[AlertsSpec | None, OPERATOR] = Field(
        default=None, description="Where redkeep watch sends messages when clients cannot write."
    )
    http_proxy: Annotated[HttpProxySpec | None, EACH_HOST] = Field(
        default=None, description="The HTTP proxy through which the hosts send alerts and store backups."
    )
    updates: Annotated[UpdatesSpec | None, EACH_HOST] = Field(
        default=None, description="When the hosts install fixes by themselves, one host at a time."
    )
    settings: Annotated[
        Mapping[str, str],
        BeforeValidator(managedsettings.validate, json_schema_input_type=dict[str, str | int]),
        EACH_HOST,
    ] = Field(
        default={},
        description="Additional server settings, as in redis.conf, except those that Redkeep manages.",
    )
    endpoint: Annotated[EndpointSpec | None, ALL_HOSTS | MEMBERS] = Field(
        default=None,
        description="One address that survives failovers, at 127.0.0.1 of each application host. Not for a cluster.",
    )
    hosts: Annotated[tuple[HostSpec, ...], ALL_HOSTS | MEMBERS] = Field(
        description="The machines, or `local` for this machine."
    )

    @model_validator(mode="wrap")
    @classmethod
    def _fill_defaults(cls, data: Any, validate: Callable[[Any], Spec]) -> Spec:
        if not isinstance(data, dict):
            return validate(data)
        spec, engine = validate(_with_defaults(data)), data.get("engine") or {}
        if isinstance(engine, dict):
            # The defaults of flavor and source count only where the hosts have no record (planning/engine/record.py).
            spec.engine.model_fields_set.intersection_update(key for key in engine if engine[key] is not None)
        return spec

    @property
    def is_on_loopback(self) -> bool:
        """Whether the nodes listen only on 127.0.0.1, so that only their own host reaches them."""
        first = self.hosts[0]
        private = first.private or ("127.0.0.1" if first.is_local else "")
        return len(self.hosts) == 1 and private == "127.0.0.1" and not first.public

    @property
    def is_local(self) -> bool:
        """Whether all nodes run on the operator's computer."""
        return self.hosts[0].is_local

    @property
    def data_hosts(self) -> tuple[HostSpec, ...]:
        """The hosts that may run servers."""
        return tuple(host for host in self.hosts if not host.witness)

    @property
    def witnesses(self) -> tuple[str, ...]:
        return tuple(host.name for host in self.hosts if host.witness)

    @property
    def zones(self) -> dict[str, str]:
        """Host name -> its zone. A host without the key ``zone`` counts as a separate zone."""
        return {host.name: host.zone or host.name for host in self.hosts}

    @property
    def nodes_total(self) -> int:
        """The number of primaries and replicas, without Sentinels."""
        return self.shards * (1 + self.replicas)

    @property
    def quorum(self) -> int:
        """The number of Sentinels that must agree that the primary is down: a majority. 0 without Sentinels."""
        return self.sentinels // 2 + 1 if self.sentinels else 0

    @property
    def timing(self) -> Timing:
        """The timeouts derived from the key ``failover``."""
        return timing_of(self.failover, cluster=self.mode == "cluster")

    @property
    def rdb(self) -> bool:
        return "rdb" in self.persistence

    @property
    def aof(self) -> bool:
        return "aof" in self.persistence

    @property
    def is_cache(self) -> bool:
        return self.eviction.startswith("allkeys-") or self.persistence == "none"

    @property
    def accepted_risks(self) -> tuple[RiskName, ...]:
        return ACCEPTED_BY_TRUE if self.accept_risk is True else self.accept_risk or ()

    def line_to_accept(self, risk: RiskName) -> str:
        """Returns the line of the file that accepts this risk beside those that are accepted already."""
        return f"accept_risk: [{', '.join(dict.fromkeys((*self.accepted_risks, risk)))}]"

    @property
    def hosts_alert(self) -> bool:
        return bool(self.alerts and self.alerts.from_hosts)

    @property
    def store_host(self) -> str:
        """The name of the host that keeps the backups, if it is one of ``hosts``."""
        address = self.backup and SftpAddress.parse(self.backup.to)
        host = address.among(self.hosts) if address else None
        return host.name if host else ""

    @property
    def has_window(self) -> bool:
        return bool(self.updates and self.updates.window)

    def end_of_pause(self, key: Literal["alerts", "updates"]) -> datetime | None:
        """Returns ``paused_until`` of that section, in the zone in which the file means it."""
        section, window = self.alerts if key == "alerts" else self.updates, self.updates
        return end_of_pause(section.paused_until if section else None, window.window if window else None)

    @property
    def window_paused_until(self) -> int:
        """Unix time; 0 without the key."""
        return int(end.timestamp()) if (end := self.end_of_pause("updates")) else 0

    @property
    def alerts_paused_until(self) -> int:
        """Unix time; 0 without the key."""
        return int(end.timestamp()) if (end := self.end_of_pause("alerts")) else 0

    def backs_up_writes(self, engine: Engine) -> bool:
        """Whether the hosts back up new writes every minute. This needs a multi-part append-only file."""
        scheduled = self.backup is not None and self.backup.every is not None
        return scheduled and self.aof and engine.supports(Capability.MULTIPART_AOF)

    def data_dir_of(self, host: str) -> str:
        """Empty if the host has no ``data_dir``, or is not in the file."""
        return next((h.data_dir or self.data_dir or "" for h in self.hosts if h.name == host), "")

    def host(self, name: str) -> HostSpec:
        for host in self.hosts:
            if host.name == name:
                return host
        raise KeyError(name)


def _with_defaults(data: dict[str, Any]) -> dict[str, Any]:
    """Fills in defaults that depend on other keys. Treats empty keys as missing; leaves wrong types to validation."""
    filled = {key: value for key, value in data.items() if value is not None}
    hosts = filled.get("hosts")
    if hosts == LOCAL:
        hosts = filled["hosts"] = (LOCAL,)
    local = isinstance(hosts, tuple | list) and any(map(_is_local, hosts))
    engine = filled.setdefault("engine", {})
    if isinstance(engine, dict):
        engine = filled["engine"] = {key: value for key, value in engine.items() if value is not None}
        engine.setdefault(
            "source", "bundled" if local and engine.get("flavor", "valkey") == "valkey" else "package"
        )
        engine.setdefault("flavor", "valkey" if engine["source"] in ("bundled", "repository") else "redis")
    mode = filled.get("mode")
    cluster, sentinel = mode == "cluster", mode == "sentinel"
    filled.setdefault("shards", 3 if cluster else 1)
    witnesses = [*map(_is_witness, hosts)] if isinstance(hosts, tuple | list) else []
    is_pair = any(witnesses) and witnesses.count(False) < 3
    filled.setdefault("replicas", 1 if cluster or (sentinel and is_pair) else 2 if sentinel else 0)
    persistence = filled.get("persistence", Spec.model_fields["persistence"].default)
    syncs_every_write = "aof" in str(persistence) and filled.get("appendfsync") == "always"
    filled.setdefault("crash_failover", cluster and not syncs_every_write)
    filled.setdefault("sentinels", 3 if sentinel else 0)
    if not sentinel and type(filled["sentinels"]) is int:
        filled["sentinels"] = 0
    return filled


def _is_witness(host: Any) -> bool:
    return (
        host.witness if isinstance(host, HostSpec) else isinstance(host, dict) and host.get("witness") is True
    )


def _is_local(host: Any) -> bool:
    """Whether an entry of ``hosts`` is the operator's computer. The entry may be unvalidated YAML or a ``HostSpec``."""
    if isinstance(host, HostSpec):
        return host.is_local
    return bool(host == LOCAL or (isinstance(host, dict) and (host.get("ssh") or host.get("name")) == LOCAL))
