"""The identity: a record on each host that says which deployment the host belongs to, and lists all members.

``growth/allowed.py`` compares these records with the deployment file.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import field, replace
from functools import lru_cache
from ipaddress import ip_address
from operator import attrgetter
from typing import Any

from redkeep.errors import DamagedRecord, RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.endpoint import ProxyRecord
from redkeep.model.modules.installed import Module
from redkeep.model.network.privateranges import is_private
from redkeep.model.network.tlsstage import (
    PORT_OFFSETS,
    TLS_STAGES,
    TlsStage,
)
from redkeep.model.state.formats import VERSION, Document, Format
from redkeep.model.topology import BUS_OFFSET, HostFacts, Observed, Role, Unreachable
from redkeep.model.values import Value
from redkeep.planning.desired import Desired
from redkeep.planning.engine.record import EngineRecord
from redkeep.planning.network.addresses import AddressPlan, NetworkDecisions, removed_host_addresses
from redkeep.planning.placement.assignment import NodeRoles, host_of, port_of
from redkeep.planning.placement.membership import HostEntry, Membership, StoredMembership


def _from_format_0(record: Document) -> Document:
    """Format 0 leaves out empty values, and has neither ``serial`` nor the decisions about addresses."""
    public = False
    for host in record["hosts"].values():
        entry, announce = host.get("entry", {}), host.get("announce")
        if announce and announce != entry.get("private"):
            public = public or announce == entry.get("public") or not is_private(announce)
    # The value of ``clients`` is unknown. With "public", ``decide_tls`` keeps TLS as it is.
    added = {"serial": 0, "retired": {}, "way": "public" if public else "private", "clients": "public"}
    return {"leaving": {}, "joining": [], **record, **added}


IDENTITY = Format(
    tr("the list of members"),
    tr("rename the file to identity.damaged, then {command}"),
    repair_command="apply",
    current=4,
    migrations={0: _from_format_0, 1: dict, 2: dict, 3: dict},
    is_format_0=lambda record: "engine" in record,
)


class Identity(Value):
    """The contents of the file ``identity`` in the deployment's folder on every host: one line of JSON."""

    #: distinguishes deployments that have the same name
    id: str
    name: str
    mode: str
    #: node -> its shard and initial role; stored so that reordering or adding hosts moves no node
    nodes: NodeRoles
    hosts: Mapping[str, HostEntry]
    tls: bool = False
    #: during a change, the nodes that are still to be removed
    leaving: NodeRoles = field(default_factory=dict)
    #: during a change, the new shards that still need hash slots
    joining: frozenset[int] = frozenset()
    #: the values of ``port`` and ``sentinel_port`` in the deployment file
    ports: tuple[int, int] = (0, 0)
    #: increases with each change of this record, to show which hosts are outdated; 0 only in format 0
    serial: int = 0
    #: host -> addresses, for hosts that were removed while unreachable and might still run servers
    retired: Mapping[str, Sequence[str]] = field(default_factory=dict)
    #: the kind of address that the servers announce (``AddressPlan.address_mode``)
    address_mode: str = ""
    #: the value of the key ``clients`` in the deployment file when ``address_mode`` was decided
    clients: str = ""
    #: the engine that was chosen; not under the key ``engine``, which marks format 0.
    #: Only a record with the source ``repository`` has format 4, because an older Redkeep would call it damaged.
    software: EngineRecord | None = None
    #: application host -> its proxy
    proxies: Mapping[str, ProxyRecord] = field(default_factory=dict)
    #: Only a record with this value has format 2, because an older Redkeep would use the wrong ports.
    tls_stage: TlsStage = ""
    #: Only a record with modules has format 3, because an older Redkeep would start servers without them.
    modules: tuple[Module, ...] = ()

    @classmethod
    def of(
        cls,
        spec: Spec,
        membership: Membership,
        deployment_id: str,
        address_plan: AddressPlan | None = None,
        *,
        tls: bool = False,
    ) -> Identity:
        used = {n.host for n in membership.nodes}
        hosts: dict[str, HostEntry] = {h: e for h, e in membership.removed_hosts.items() if h in used}
        for host in spec.hosts:
            if host.name not in used:
                continue
            entry: dict[str, Any] = {
                "entry": host.model_dump(
                    mode="json", exclude_defaults=True, exclude={"data_dir", "dns", "witness"}
                )
            }
            if address_plan:
                entry |= address_plan[host.name].as_dict("announce", "private", "public")
            hosts[host.name] = entry
        return cls(
            deployment_id,
            spec.name,
            spec.mode,
            {n.name: (n.shard, n.initial_role) for n in membership.placement.nodes},
            hosts,
            tls,
            {n.name: (n.shard, n.initial_role) for n in membership.leaving},
            membership.joining,
            (spec.port, spec.sentinel_port),
            address_mode=address_plan.address_mode if address_plan else "",
            clients=spec.clients,
        )

    def text(self) -> str:
        record = dict(vars(self))
        record["places"], record["way"] = record.pop("nodes"), record.pop("address_mode")  # stored key names
        if software := record.pop("software"):
            record["software"] = software.as_json()
        if proxies := record.pop("proxies"):
            record["proxies"] = {host: proxy.as_json() for host, proxy in proxies.items()}
        if not self.tls_stage:
            del record["tls_stage"]
        if modules := record.pop("modules"):
            record["modules"] = [module.as_json() for module in modules]
        if not (self.software and self.software.source == "repository"):
            record[VERSION] = 3 if modules else 2 if self.tls_stage else 1
        return json.dumps(
            IDENTITY.numbered(record), default=sorted, sort_keys=True
        )  # sets become sorted lists

    def as_successor_of(
        self, stored: Collection[Identity], lost: Iterable[str], cleaned: Collection[str] = ()
    ) -> Identity:
        """Returns this identity with ``serial`` and ``retired`` continued from the newest of the ``stored`` ones.

        ``lost`` are the hosts that are being removed and are unreachable. ``cleaned`` are the removed hosts whose old
        servers have been stopped.
        """
        newest = max(stored, key=attrgetter("serial"), default=None)
        if newest is None:
            return replace(self, serial=1)
        hosts = {h: _keep_public_address(entry, newest.hosts.get(h, {})) for h, entry in self.hosts.items()}
        retired = {h: a for h, a in newest.retired.items() if h not in self.hosts and h not in cleaned}
        for host, addrs in removed_host_addresses({h: hosts.get(h, {}) for h in lost}).items():
            retired[host] = [a for a in (addrs.private, addrs.public) if a]
        updated = replace(self, hosts=hosts, retired=retired, serial=newest.serial)
        # While a change is recorded as complete, the hosts have two records with the newest serial.
        unchanged = newest.serial and updated.text() in (record.text() for record in stored)
        return updated if unchanged else replace(updated, serial=newest.serial + 1)

    @classmethod
    def from_json(cls, text: bytes | str, where: str) -> Identity:
        """Raises ``DamagedRecord`` or ``NewerRecord``."""
        return IDENTITY.read(text, where, cls._from_document)

    @classmethod
    @lru_cache(maxsize=64)  # one derivation asks for the same records many times
    def parse(cls, text: str) -> Identity | None:
        """Returns ``None`` for a missing or unreadable record. ``check_readable`` tells the two apart."""
        try:
            return cls.from_json(text, "identity")
        except RefusedError:
            return None

    @classmethod
    def _from_document(cls, data: Document) -> Identity:
        port, sentinel_port = data["ports"]
        if not all(isinstance(data[key], str) for key in ("id", "name", "mode")):
            raise TypeError
        hosts = {host: dict(entry) for host, entry in data["hosts"].items()}
        if not all(isinstance(entry.get("entry", {}), dict) for entry in hosts.values()):
            raise TypeError
        return cls(
            data["id"],
            data["name"],
            data["mode"],
            _parse_nodes(data["places"]),
            hosts,
            data["tls"] is True,
            _parse_nodes(data["leaving"]),
            frozenset(map(int, data["joining"])),
            (int(port), int(sentinel_port)),
            int(data["serial"]),
            {host: [str(ip_address(a)) for a in addrs] for host, addrs in data["retired"].items()},
            str(data["way"]),
            str(data["clients"]),
            EngineRecord.from_document(data["software"]) if "software" in data else None,
            {str(host): ProxyRecord.from_document(proxy) for host, proxy in data.get("proxies", {}).items()},
            TLS_STAGES[TLS_STAGES.index(data.get("tls_stage", ""))],
            tuple(map(Module.from_document, data.get("modules", ()))),
        )


def _keep_public_address(entry: HostEntry, before: HostEntry) -> HostEntry:
    """Returns ``entry`` with the public address from ``before``, unless the servers announce the public address.

    Otherwise a public address that the cloud reassigns would count as a change.
    """
    if "public" not in entry or "public" not in before:
        return entry
    if entry["public"] != entry["announce"] and entry["announce"] == before.get("announce"):
        return {**entry, "public": before["public"]}
    return entry


def _parse_nodes(records: Any) -> NodeRoles:
    return {str(n): (shard, role) for n, (shard, role) in records.items()}


def stored_membership(hosts: Mapping[str, HostFacts | Unreachable]) -> StoredMembership | None:
    """Returns the membership that the hosts have stored, or ``None`` if the deployment is not set up yet."""
    if not any(isinstance(facts, HostFacts) and facts.started_folders for facts in hosts.values()):
        return None
    return merge_identities(identities(hosts).values())


def merge_identities(records: Iterable[Identity]) -> StoredMembership | None:
    """Merges the hosts' records, which can differ after an interrupted change. Returns ``None`` if there are none."""
    nodes: dict[str, tuple[int | None, Role]] = {}
    entries: dict[str, HostEntry] = {}
    leaving: set[str] = set()
    joining: set[int] = set()
    for identity in records:
        for name, (shard, role) in {**identity.nodes, **identity.leaving}.items():
            before = nodes.get(name)
            nodes[name] = before if before and before[1] == "primary" else (shard, role)
        leaving |= identity.leaving.keys()
        joining |= identity.joining
        entries |= {n: e for n, e in identity.hosts.items() if e or n not in entries}
    return StoredMembership(nodes, frozenset(leaving), frozenset(joining), entries) if nodes else None


def identities(hosts: Mapping[str, Any]) -> dict[str, Identity]:
    """Returns host -> the identity that it stores, for the hosts that have a valid one."""
    records = {}
    for name, facts in hosts.items():
        if isinstance(facts, HostFacts) and facts.identity and (identity := Identity.parse(facts.identity)):
            records[name] = identity
    return records


def returned_hosts(
    hosts: Mapping[str, HostFacts | Unreachable], confirmed: Collection[str] = ()
) -> dict[str, HostFacts]:
    """Returns the hosts that were removed while unreachable and still have their old servers.

    A reachable host that is being removed is not included: its primaries do a switchover before they stop.
    ``former_members`` explains ``confirmed``.
    """
    former = former_members(identities(hosts), confirmed)
    return {name: facts for name, facts in hosts.items() if name in former and isinstance(facts, HostFacts)}


def is_copy(name: str, facts: HostFacts) -> bool:
    """Whether this host has a disk that was set up for another one."""
    return facts.installed_as not in ("", name)


def spare_copies(hosts: Mapping[str, HostFacts | Unreachable], lost: Collection[str]) -> dict[str, HostFacts]:
    """Returns the copies that no member needs: their original answers, or has left the deployment."""
    facts = Observed(hosts, {}).facts
    originals = {name: each for name, each in facts.items() if not is_copy(name, each)}
    newest = max(identities(originals).values(), key=attrgetter("serial"), default=None)
    spare = {}
    for name, copy in facts.items():
        record = Identity.parse(copy.identity) if name not in originals else None
        if newest is None or record is None or record.id != newest.id:
            continue
        if original := originals.get(copy.installed_as):
            is_spare = original.identity and (original.boot_id, original.addresses) != (
                copy.boot_id,
                copy.addresses,
            )
        else:
            has_left = copy.installed_as in lost or copy.installed_as not in newest.hosts
            is_spare = has_left and copy.installed_as not in facts
        if is_spare:
            spare[name] = copy
    return spare


def hosts_with_old_servers(
    former: Mapping[str, HostFacts],
    hosts: Mapping[str, HostFacts | Unreachable],
    confirmed: Collection[str] = (),
) -> frozenset[str]:
    """Returns those of the removed hosts (``former``) that still have their old servers.

    Skips a machine that is also among the current ``hosts`` under another name, because the deployment uses its servers.
    """

    def machine(facts: HostFacts) -> tuple[str, frozenset[str]]:
        return facts.boot_id, frozenset(facts.addresses)

    in_use = {machine(facts) for facts in hosts.values() if isinstance(facts, HostFacts)}
    returned = returned_hosts({**hosts, **former}, confirmed)
    return frozenset(
        name for name, facts in former.items() if name in returned and machine(facts) not in in_use
    )


def former_members(records: Mapping[str, Identity], confirmed: Collection[str] = ()) -> frozenset[str]:
    """Returns the hosts that were removed but still have an outdated record.

    The records that list a host as removed must outnumber those that list it as a member. Otherwise one compromised
    host could make Redkeep stop the other servers, or use that host's passwords and CA. One record is enough for the
    ``confirmed`` hosts, whose removal the user or the local state confirms.
    """
    former = set()
    for name, reporters in removal_reports(records).items():
        listed_as_member = sum(host == name or name in record.hosts for host, record in records.items())
        if name in confirmed or len(reporters) > listed_as_member:
            former.add(name)
    return frozenset(former)


def removal_reports(records: Mapping[str, Identity]) -> dict[str, list[str]]:
    """Returns host -> the hosts whose newer records list it as removed."""
    reports = {
        name: [
            host
            for host, newer in records.items()
            if newer.id == record.id
            and newer.serial > record.serial
            and name in newer.retired
            and name not in newer.hosts
        ]
        for name, record in records.items()
    }
    return {name: hosts for name, hosts in reports.items() if hosts}


def without_old_servers(name: str, facts: HostFacts) -> HostFacts:
    """Predicts the facts of a removed host after its old servers are stopped and their data is moved aside."""
    identity = Identity.parse(facts.identity)
    nodes = {**identity.nodes, **identity.leaving} if identity else {}
    offsets = (*PORT_OFFSETS[identity.tls_stage if identity else ""], BUS_OFFSET)
    ports = {port_of(n) + offset for n in nodes if host_of(n) == name for offset in offsets}
    return replace(
        facts,
        identity="",
        digests={},
        existing_paths=frozenset(),
        services={},
        enabled_units=frozenset(),
        started_folders=frozenset(),
        unknown_files=(),
        data_places={},
        data_dir=facts.data_dir and replace(facts.data_dir, used=frozenset()),
        acl_lines=(),
        managed_files={},
        installed_as="",
        blank_folders=frozenset(),
        used_folders=frozenset(),
        awaiting_address=frozenset(),
        saved_primaries={},
        sentinel_settings={},
        sentinel_binds={},
        cluster_ids={},
        refills={},
        kept=(),
        listeners=tuple(sock for sock in facts.listeners if sock.port not in ports),
    )


def recorded_addresses(hosts: Mapping[str, Any]) -> dict[str, str]:
    """Returns host -> the address that its servers announce, according to the newest identity that lists the host."""
    return {
        host: str(entry.get("announce", ""))
        for identity in sorted(identities(hosts).values(), key=attrgetter("serial"))
        for host, entry in identity.hosts.items()
    }


def stored_decisions(hosts: Mapping[str, HostFacts | Unreachable]) -> NetworkDecisions | None:
    """Returns the stored address and TLS decisions, or ``None`` if the deployment is not set up yet."""
    newest = max(identities(hosts).values(), key=attrgetter("serial"), default=None)
    if newest is None or stored_membership(hosts) is None:
        return None
    private = {}
    for host, entry in newest.hosts.items():
        with suppress(ValueError):
            private[host] = str(ip_address(entry.get("private", "")))
    return NetworkDecisions(
        newest.address_mode, newest.clients, newest.tls, recorded_addresses(hosts), newest.tls_stage, private
    )


def gains_sentinels(spec: Spec, hosts: Mapping[str, HostFacts | Unreachable]) -> bool:
    """Whether a standalone deployment is getting Sentinels. The hosts record the new mode once these run."""
    was_standalone = any(identity.mode == "standalone" for identity in identities(hosts).values())
    return spec.mode == "sentinel" and was_standalone and stored_membership(hosts) is not None


def stored_engine(hosts: Mapping[str, HostFacts | Unreachable]) -> EngineRecord | None:
    """Returns the newest record of the chosen engine."""
    newest = max(identities(hosts).values(), key=attrgetter("serial"), default=None)
    return newest.software if newest else None


def stored_modules(hosts: Mapping[str, HostFacts | Unreachable]) -> tuple[Module, ...]:
    newest = max(identities(hosts).values(), key=attrgetter("serial"), default=None)
    return newest.modules if newest else ()


def stored_proxies(hosts: Mapping[str, HostFacts | Unreachable]) -> Mapping[str, ProxyRecord]:
    newest = max(identities(hosts).values(), key=attrgetter("serial"), default=None)
    return newest.proxies if newest else {}


def check_owner(desired: Desired, observed: Observed, wanted: Identity) -> None:
    """Raises ``RefusedError`` if a host's folder belongs to another deployment with the same name."""
    for host, identity in identities(observed.hosts).items():
        if identity.id != wanted.id:
            raise RefusedError(
                tr(
                    "the folder of {deployment} on this host belongs to another deployment of that name",
                    deployment=wanted.name,
                ),
                where=f"{host}: {desired.hosts[host].layout.base} ({identity.id})",
                next=tr(
                    "choose another name in the file. Or, if .redkeep/ is left from a deployment that no longer exists: "
                    "mv .redkeep/{deployment} .redkeep/{deployment}.old",
                    deployment=wanted.name,
                ),
            )


def check_readable(desired: Desired, observed: Observed) -> None:
    """Raises ``NewerRecord`` or ``DamagedRecord`` for an identity that ``identities`` leaves out.

    A damaged record does not keep a host from being removed, and no record keeps it from being declared lost.
    """
    for host, facts in observed.facts.items():
        if facts.identity and host in desired.hosts and host not in desired.lost_hosts:
            try:
                Identity.from_json(facts.identity, f"{host}: {desired.hosts[host].layout.identity}")
            except DamagedRecord:
                if desired.on(host):
                    raise


def require_applied(observed: Observed, purpose: str) -> None:
    """Raises ``RefusedError`` if a host is still set up as format 0 did it: with other scripts and fewer ACL users."""
    if hosts := [host for host, identity in identities(observed.hosts).items() if not identity.serial]:
        raise RefusedError(
            tr(
                "an older Redkeep set up this deployment, and {purpose} needs the hosts to be updated first",
                purpose=purpose,
            ),
            where=", ".join(hosts),
            next=tr("{apply}, then run the command again", apply=Run("apply")),
        )
