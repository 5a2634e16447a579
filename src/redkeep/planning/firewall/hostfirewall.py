"""Plans which ports are opened and closed in the firewall that a host's owner runs (``model/firewall.py``).

The owner's rules are never changed. What they allow already is not opened again, and what they ban stays banned.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from redkeep.messages import joined, tr
from redkeep.messages.lists import all_of, listed
from redkeep.model.advice import Run
from redkeep.model.containers.bridges import DOCKER_BRIDGES, Bridge, covers
from redkeep.model.finding import Finding
from redkeep.model.firewall import FirewallRule, HostFirewall, Opening, PortRule, Zone, contains
from redkeep.model.plan import Step
from redkeep.model.slots import to_ranges
from redkeep.model.topology import Observed
from redkeep.model.values import Value
from redkeep.planning.desired import Desired

#: A source that firewalld has in one of these zones is banned.
_BANNING_ZONES = ("drop", "block")


class FirewallChanges(Value):
    """The difference between one firewall of a host and what the deployment needs there."""

    kind: str
    to_open: tuple[PortRule, ...]
    to_close: tuple[PortRule, ...]
    to_keep: tuple[PortRule, ...]
    #: needed ports that a rule of the owner bans, with the text of that rule
    banned: tuple[tuple[Opening, str], ...]
    #: ports that the owner has opened for some applications; without ``allow_from``, Redkeep adds no others
    left_to_owner: tuple[int, ...]
    #: see ``HostFirewall``
    is_replaced: bool = False

    def opens(self, source: str, port: int) -> bool:
        return any(rule.admits(source, port) for rule in self.to_open)


def firewall_changes(desired: Desired, observed: Observed, host: str) -> list[FirewallChanges]:
    facts = observed.facts.get(host)
    if facts is None or host not in desired.hosts or not (desired.on(host) or facts.identity):
        return []
    bound = {address for node in desired.all_nodes if node.host == host for address in node.network.bind}
    openings = desired.hosts[host].openings
    return [changes_in(firewall, openings, bound) for firewall in facts.firewalls if firewall.zones]


def firewall_steps(desired: Desired, observed: Observed) -> Iterator[Step]:
    """Ports are opened before any node starts, and closed after all other steps."""
    for host in desired.hosts:
        now = firewall_changes(desired, observed, host)
        if why := "; ".join(
            tr("{kind}: allow {rules}", kind=c.kind, rules=describe(c.to_open)) for c in now if c.to_open
        ):
            yield Step("open", "open-ports", host, why=why)
        later = firewall_changes(desired.final, observed, host) if desired.final else now
        if why := "; ".join(
            tr("{kind}: no longer allow {rules}", kind=c.kind, rules=describe(c.to_close))
            for c in later
            if c.to_close
        ):
            yield Step("close", "close-ports", host, why=why)


def describe(rules: Iterable[PortRule]) -> str:
    """Returns a text such as ``6379, 26379 from 10.0.0.7 and 16379 from 10.0.0.8, 10.0.0.9 (zone public)``."""
    ports: dict[tuple[str, str], list[str]] = defaultdict(list)
    for zone, source, span, interface in rules:
        spans = ports[zone, tr("containers") if interface else _source_text(source)]
        if str(span) not in spans:
            spans.append(str(span))
    sources: dict[tuple[str, str], list[str]] = defaultdict(list)
    for (zone, source), spans in ports.items():
        sources[zone, ", ".join(spans)].append(source)
    return all_of(
        tr("{spans} from {names}", spans=spans, names=joined(", ", names))
        + (tr(" (zone {zone})", zone=zone) if zone else "")
        for (zone, spans), names in sources.items()
    )


def ban_findings(desired: Desired, observed: Observed) -> Iterator[Finding]:
    for host in desired.hosts:
        for changes in firewall_changes(desired, observed, host):
            for rule in dict.fromkeys(text for _, text in changes.banned):
                blocked = [opening for opening, text in changes.banned if text == rule]
                ports = ", ".join(map(str, to_ranges(opening.port for opening in blocked)))
                sources = listed(_source_text(opening.source) for opening in blocked)
                yield Finding(
                    rule="preflight-host-firewall",
                    severity="error",
                    subject=host,
                    evidence=tr(
                        "{kind} blocks port {ports} for {sources} with the rule `{rule}`",
                        kind=changes.kind,
                        ports=ports,
                        sources=sources,
                        rule=rule,
                    ),
                    why=tr("Redkeep does not change or override your own firewall rules"),
                    fix=tr("delete that rule on {host}, then run {apply}", host=host, apply=Run("apply")),
                )


def firewall_notes(desired: Desired, observed: Observed) -> Iterator[str]:
    """Yields notes on firewalls that Redkeep leaves as they are, although they might block applications."""
    for host, facts in observed.facts.items():
        openings = desired.hosts[host].openings if host in desired.hosts else ()
        ports = ", ".join(map(str, to_ranges(opening.port for opening in openings)))
        for firewall in facts.firewalls if ports else ():
            if not firewall.zones:
                yield tr(
                    "{host}: Redkeep cannot open ports in its {kind} rules. They must allow TCP {ports}",
                    host=host,
                    kind=firewall.kind,
                    ports=ports,
                ) + (
                    tr(", also from the bridges of containers") if any(o.interface for o in openings) else ""
                )
        for changes in firewall_changes(desired, observed, host):
            if changes.left_to_owner:
                ports = ", ".join(map(str, to_ranges(changes.left_to_owner)))
                yield tr(
                    "{host}: your own {kind} rules decide which applications reach port {ports}. To let "
                    "others in, set allow_from",
                    host=host,
                    kind=changes.kind,
                    ports=ports,
                )


def _source_text(source: str) -> str:
    if source.endswith("/0"):
        return tr("any address")
    return source.removesuffix("/128" if ":" in source else "/32")


def changes_in(firewall: HostFirewall, openings: Sequence[Opening], bound: set[str]) -> FirewallChanges:
    """``bound`` has the addresses at which the programs listen."""
    if firewall.is_replaced:
        all_own = (
            PortRule("", r.source, r.ports[0], r.interface) for r in firewall.zones[0].rules if r.ports
        )
        return FirewallChanges(firewall.kind, (), tuple(all_own), (), (), (), is_replaced=True)
    by_source = _changes_by_source(firewall, openings, bound)
    if firewall.kind == "firewalld":  # Docker puts its bridges into a zone that accepts everything
        return by_source
    on_bridges = [o for o in openings if o.interface and not o.is_range_of_bridge]
    rules = firewall.zones[0].rules
    own = {
        PortRule("", r.source, r.ports[0], r.interface): r.lasting
        for r in rules
        if r.own and r.ports and r.interface
    }
    wanted: dict[tuple[str, str], set[int]] = defaultdict(set)  # by source and interface
    for source, port, interface in ((o.source, o.port, o.interface) for o in on_bridges):
        first = first_rule(rules, source, port, interface)
        if first and (first.own or not (first.allows or first.ban)):
            wanted[source, interface].add(port)
    needed = [PortRule("", s, span, name) for (s, name), ports in wanted.items() for span in to_ranges(ports)]
    return replace(
        by_source,
        to_open=(*by_source.to_open, *(rule for rule in needed if not own.get(rule))),
        to_close=(*by_source.to_close, *(rule for rule in own if rule not in needed)),
        to_keep=(*by_source.to_keep, *(rule for rule in needed if own.get(rule))),
    )


def first_rule(rules: Iterable[FirewallRule], source: str, port: int, interface: str) -> FirewallRule | None:
    """Returns the rule that decides on connections which arrive at this interface."""
    here = (
        rule for rule in rules if rule.lasting and (not rule.interface or covers(rule.interface, interface))
    )
    return next((rule for rule in here if rule.matches(source, port)), None)


def zone_of_bridge(firewall: HostFirewall, bridge: Bridge) -> Zone | None:
    return next(iter(_zones_for(firewall, bridge.network, {bridge.name})), None)


def _changes_by_source(
    firewall: HostFirewall, all_openings: Sequence[Opening], bound: set[str]
) -> FirewallChanges:
    by_range = firewall.kind == "firewalld"
    openings = [o for o in all_openings if not o.interface or (by_range and o.is_range_of_bridge)]
    bridges = [*DOCKER_BRIDGES, *(o.interface for o in all_openings if o.interface)]
    interfaces = {name for address, name in firewall.interfaces.items() if address in bound} - {"lo"}
    peers = {opening.source for opening in openings if opening.reason == "hosts"}
    wanted: dict[tuple[str, str], set[int]] = defaultdict(set)  # by zone and source
    allowed: set[tuple[str, str, int]] = set()
    banned, left_to_owner, before_ban = [], set(), set()
    # Applications come first: a host needs no rule of its own if their range includes it.
    for opening in sorted(openings, key=lambda opening: opening.reason == "hosts"):
        source, port = opening.source, opening.port
        for zone in _zones_for(firewall, source, {opening.interface} if opening.interface else interfaces):
            matching = [
                rule
                for rule in zone.rules
                if rule.lasting and rule.matches(source, port) and rule.interface in ("", *interfaces)
            ]
            first = next((rule for rule in matching if not rule.own), None)
            if first is None or first.allows:
                allowed.add((zone.name, source, port))
            elif opening.reason == "default" and _owner_admits_applications(zone, opening, peers, bridges):
                left_to_owner.add(port)
                continue
            elif first.ban:  # a new rule would come after the ban, and have no effect
                allowed.add((zone.name, source, port))
                if matching[0].own:
                    before_ban.add(PortRule(zone.name, matching[0].source, matching[0].ports[0]))
                else:
                    banned.append((opening, first.ban))
            if not any(z == zone.name and port in p and contains(s, source) for (z, s), p in wanted.items()):
                wanted[zone.name, source].add(port)
    own = {
        PortRule(zone.name, rule.source, rule.ports[0]): rule.lasting
        for zone in firewall.zones
        for rule in zone.rules
        if rule.own and rule.ports and not rule.interface
    }
    to_keep = [r for r, lasting in own.items() if lasting and set(r.ports) <= wanted.get(r[:2], set())]
    to_keep += sorted(before_ban.difference(to_keep), key=str)
    allowed |= {(rule.zone, rule.source, port) for rule in to_keep for port in rule.ports}
    to_open = [
        PortRule(zone, source, span)
        for (zone, source), ports in wanted.items()
        for span in to_ranges(port for port in ports if (zone, source, port) not in allowed)
    ]
    to_close = [rule for rule in own if rule not in to_keep and rule not in to_open]
    return FirewallChanges(
        firewall.kind, tuple(to_open), tuple(to_close), tuple(to_keep), tuple(banned), tuple(left_to_owner)
    )


def _zones_for(firewall: HostFirewall, source: str, interfaces: set[str]) -> list[Zone]:
    """Returns the zones that judge packets from ``source``. firewalld chooses by source first, and then by interface."""
    if firewall.kind != "firewalld":
        return list(firewall.zones)
    for zone in firewall.zones:
        if any(contains(bound, source) for bound in zone.sources):
            if zone.name in _BANNING_ZONES:
                return [
                    Zone(
                        zone.name,
                        (
                            FirewallRule(
                                source, (), False, ban=tr("source in the zone {zone}", zone=zone.name)
                            ),
                        ),
                    )
                ]
            return [zone]
    names = {
        next((zone.name for zone in firewall.zones if interface in zone.interfaces), firewall.default_zone)
        for interface in interfaces or {""}
    }
    return [
        zone
        for zone in firewall.zones
        if zone.name in names
        or (zone.name not in _BANNING_ZONES and any(contains(source, bound) for bound in zone.sources))
    ]


def _owner_admits_applications(zone: Zone, opening: Opening, peers: set[str], bridges: Sequence[str]) -> bool:
    """Whether the owner has opened this very port for chosen addresses, before Redkeep opened it for more."""
    if any(r.own and not r.interface and r.matches(opening.source, opening.port) for r in zone.rules):
        return False
    return any(
        rule.allows
        and not rule.own
        and not any(covers(pattern, rule.interface) for pattern in bridges)
        and any(opening.port in span for span in rule.ports)
        and rule.source not in peers
        and not contains("127.0.0.0/8", rule.source)
        and (":" in rule.source) == (":" in opening.source)
        for rule in zone.rules
    )
