"""Refuses combinations of settings that are valid on their own but unsafe together."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.verdict import judge
from redkeep.model.engine.versions import Engine
from redkeep.model.network.privateranges import is_private
from redkeep.model.topology import HostFacts, Observed, Unreachable
from redkeep.planning.desired import Desired
from redkeep.planning.network.addresses import AddressPlan
from redkeep.planning.network.networks import LOOPBACK


def one_way_failover_risk(engines: Mapping[str, Engine]) -> RefusedError | None:
    """Returns an error if one host's engine cannot load the data of another host's engine.

    After a failover to the newer engine, the older one could never rejoin, and the redundancy would be lost.
    """
    for host, engine in engines.items():
        for other, newer in engines.items():
            if not engine.loads_from(newer):
                return RefusedError(
                    tr(
                        "{engine} cannot load the data of {newer}: after a failover to {other}, {host} could not rejoin",
                        engine=engine,
                        newer=newer,
                        other=other,
                        host=host,
                    ),
                    where=f"hosts: {host} ({engine}), {other} ({newer})",
                    next=tr("use one version on all hosts: {engine} or later", engine=newer.mended.name)
                    if engine.reads_format_of(newer)
                    else tr(
                        "use one version on all hosts, for example engine: {{flavor: {flavor}, source: bundled}}",
                        flavor=newer.flavor,
                    ),
                )
    return None


def vulnerability_risk(spec: Spec, engine: Engine, *, tls: bool) -> RefusedError | None:
    """Returns an error if a server that Redkeep downloads can be exploited without a password.

    The user's own builds get only a warning, because they can have a patch that Redkeep does not see. For packages,
    see ``planning/updates/packageflaws.py``.
    """
    source = spec.engine.source
    downloaded = source == "bundled" or (source == "tarball" and not spec.engine.path)
    verdict = judge(engine, tls=tls, cluster=spec.mode == "cluster")
    for flaw in verdict.flaws if downloaded else ():
        if flaw.pre_auth:
            fixed = verdict.fixed_release
            build = (
                tr("write engine: {{flavor: {flavor}, version: {fixed}}}", flavor=engine.flavor, fixed=fixed)
                if fixed
                else tr("write a newer version")
            )
            return RefusedError(
                f"{engine}: {flaw.what} ({flaw.id})",
                where=f"engine: source: {source}",
                next=tr(
                    "{build}, which Redkeep builds from source; or use flavor: valkey, or source: package",
                    build=build,
                ),
            )
    return None


def lacks_filter(desired: Desired, host: str, facts: HostFacts) -> bool:
    """Whether a host with systemd would filter a Cluster bus or ``allow_from``, but has no program for that."""
    spec = desired.spec
    listens = any(set(node.network.bind) != {LOOPBACK} for node in desired.on(host))
    wanted = listens and (spec.mode == "cluster" or bool(spec.allow_from))
    return wanted and desired.hosts[host].systemd and not facts.can_filter


def check_firewall(
    desired: Desired,
    facts: Mapping[str, HostFacts | Unreachable],
    address_plan: AddressPlan,
    getting_nft: Collection[str] = (),
) -> None:
    """Raises ``RefusedError`` if a host needs Redkeep's firewall and cannot run it, nor is ``getting_nft``.

    A Cluster bus on private addresses needs no firewall: the cloud's security group protects the bus. A bus with
    TLS that runs already gets only a warning, because a refusal would also withhold the settings that close it.
    """
    spec = desired.spec
    tls = desired.tls_stage != "both" and any(node.network.tls for node in desired.nodes)
    for name, host in desired.hosts.items():
        host_facts = facts.get(name)
        if name not in address_plan.hosts or not isinstance(host_facts, HostFacts):
            continue
        runs_with_tls = tls and any(isinstance(f, HostFacts) and f.started_folders for f in facts.values())
        open_bus = spec.mode == "cluster" and not runs_with_tls and _is_exposed(address_plan, name)
        if set(address_plan[name].bind) <= {LOOPBACK} or not (spec.allow_from or open_bus):
            continue
        what = "allow_from" if spec.allow_from else tr("the Cluster bus, which has no password,")
        if not host.systemd:
            raise RefusedError(
                tr("{what} needs a firewall on this machine, which requires root and systemd", what=what),
                where=tr("host {host}", host=name),
                next=tr(
                    "run it as root on a machine with systemd, or remove the keys `private` and `public` from the file"
                ),
            )
        if not host_facts.can_filter and name not in getting_nft:
            raise RefusedError(
                tr(
                    "{what} needs a firewall on the host, but nft does not work there, nor does iptables",
                    what=what,
                ),
                where=tr("host {host}", host=name),
                next=tr("install nftables (apt-get install nftables) and test it (nft list tables)"),
            )


def unfiltered_bus_notes(desired: Desired, observed: Observed) -> Iterator[str]:
    """Names the hosts that cannot filter their Cluster bus, although ``check_firewall`` accepts them."""
    for name, facts in observed.facts.items():
        listening = [n for n in desired.on(name) if set(n.network.bind) != {LOOPBACK}]
        if desired.spec.mode != "cluster" or not listening or (facts.systemd and facts.can_filter):
            continue
        if any(n.network.tls for n in listening):
            yield tr(
                "{name}: only TLS and the security group protect the Cluster bus, because Redkeep has no "
                "firewall there. Install nftables, then run {apply}",
                name=name,
                apply=Run("apply"),
            )
        elif facts.systemd:
            yield tr(
                "{name}: until nft or iptables works there, only the security group protects the Cluster bus",
                name=name,
            )


def _is_exposed(address_plan: AddressPlan, host: str) -> bool:
    """Whether the host's servers are reachable from outside its network."""
    addrs = address_plan[host]
    binds_public = bool(addrs.public) and addrs.public in addrs.bind
    return address_plan.address_mode in ("public", "hairpin") or binds_public


def check_passwordless(spec: Spec, address_plan: AddressPlan) -> None:
    """Raises ``RefusedError`` if servers without a password would listen on public addresses."""
    if spec.auth != "none":
        return
    exposed = {
        host: addrs.for_clients
        for host, addrs in address_plan.hosts.items()
        if addrs.announce != LOOPBACK
        and (_is_exposed(address_plan, host) or not is_private(addrs.for_clients))
    }
    if exposed:
        raise RefusedError(
            tr("auth: none is for private addresses only, but servers would answer on public ones"),
            where=", ".join(f"{host} ({address})" for host, address in list(exposed.items())[:4]),
            next=tr(
                "write auth: password. Or, if private addresses are routed between all hosts, give all of them "
                "the same value for the key `network`"
            ),
        )
