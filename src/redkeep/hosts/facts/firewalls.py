"""Parses the rules of a host's own firewall, as ``hostscripts/firewall/read.sh`` prints them.

A rule that depends on more than source, port and interface is left out.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from ipaddress import ip_network
from typing import NamedTuple

from redkeep.hosts.shell import split_at_marks
from redkeep.model.firewall import FirewallRule, HostFirewall, Zone
from redkeep.model.slots import SlotRange

_ANYWHERE = ("0.0.0.0/0", "::/0")
#: The services that firewalld ships for these servers.
_SERVICE_PORTS = {"redis": "6379", "redis-sentinel": "26379"}
_RICH_RULE = re.compile(
    r'rule(?: priority="-?\d+")?(?: family="ipv(?P<family>[46])")?(?: source address="(?P<source>[^"]+)")?'
    r'(?: port port="(?P<ports>[\d-]+)" protocol="tcp"| service name="(?P<service>redis|redis-sentinel)")?'
    r"(?: log.*?)? (?P<action>accept|drop|reject)(?: type=\S+)?"
)
#: The options of an iptables rule that are understood. Each has one argument.
_IPTABLES_OPTIONS = frozenset(
    ("-s", "-p", "-m", "-i", "-j", "-g", "--dport", "--dports", "--state", "--ctstate", "--reject-with")
)
_MAX_CHAIN_DEPTH = 5


class OwnRules(NamedTuple):
    """What marks a deployment's rules: their comment in ufw, their chain in iptables, and the unit that loads it."""

    comment: str
    chain: str
    unit: str


def parse_firewalls(
    lines: Sequence[str], addresses: Iterable[str], own: OwnRules, enabled_units: Collection[str]
) -> tuple[HostFirewall, ...]:
    """``addresses`` is the output of ``ip -o addr``."""
    parts = {name.strip(): rest for name, rest in split_at_marks("\n".join(lines), "== ")}
    interfaces = {w[3].partition("/")[0]: w[1] for w in map(str.split, addresses) if len(w) > 3}
    found = []
    if "firewalld" in parts:
        default = "".join(parts["firewalld"][:1]).strip() or "public"
        found.append(HostFirewall("firewalld", _firewalld_zones(parts), default, interfaces))
    if "ufw" in parts:
        zone = Zone("", tuple(_ufw_rules(parts["ufw"], own.comment)))
        found.append(HostFirewall("ufw", (zone,), "", interfaces))
    rules: list[FirewallRule] = []
    for program, anywhere in zip(("iptables", "ip6tables"), _ANYWHERE, strict=True):
        # ufw sets the policy, and its own rules come before that.
        listed = [line for line in parts.get(program, ()) if not ("ufw" in parts and line.startswith("-P "))]
        rules += _iptables_rules(listed, anywhere, own.chain, at_boot=own.unit in enabled_units)
    if "earlier" in parts and all(rule.allows or rule.ban for rule in rules):
        # The script counts, because its unit loads it again at the next boot.
        stored = [f"-A INPUT -j {own.chain}", *parts["earlier"]]
        zone = Zone("", tuple(_iptables_rules(stored, _ANYWHERE[0], own.chain, at_boot=True)))
        found.append(HostFirewall("iptables", (zone,), "", interfaces, is_replaced=True))
    elif any(rule.own or not rule.allows for rule in rules):
        found.append(HostFirewall("iptables", (Zone("", tuple(rules)),), "", interfaces))
    if parts.get("nftables"):
        found.append(HostFirewall("nftables"))
    return tuple(found)


def _rules(sources: Iterable[str], ports: str, *, allows: bool) -> Iterator[FirewallRule]:
    """Yields a rule for each source. ``ports`` is like ``80,7001:7006`` or ``7001-7006``; empty for all ports."""
    for source in sources:
        try:
            bounds = [re.split("[-:]", part) for part in ports.split(",") if part]
            spans = tuple(SlotRange(int(pair[0]), int(pair[-1])) for pair in bounds)
            yield FirewallRule(str(ip_network(source, strict=False)), spans, allows)
        except ValueError:  # a name, such as that of an ipset
            continue


def _firewalld_zones(parts: Mapping[str, list[str]]) -> tuple[Zone, ...]:
    permanent = _listed_zones(parts.get("permanent", ()))
    running = _listed_zones(parts["running"]) if "running" in parts else permanent
    opened = [words for words in map(str.split, parts.get("opened", ())) if len(words) == 3]
    zones = []
    for name, fields in running.items() if permanent else ():
        saved = list(_zone_rules(permanent.get(name, {})))
        active = list(_zone_rules(fields))
        own = [r for z, source, ports in opened if z == name for r in _rules([source], ports, allows=True)]
        rules = [
            *(rule for rule in active if not rule.allows),  # firewalld applies these first
            *(replace(rule, own=True, lasting=rule in active and rule in saved) for rule in own),
            *(rule for rule in active if rule.allows and rule in saved and rule not in own),
        ]
        if fields.get("target") != ["ACCEPT"]:
            rules += _rules(_ANYWHERE, "", allows=False)
        sources = tuple(rule.source for rule in _rules(fields.get("sources", ()), "", allows=True))
        zones.append(Zone(name, tuple(rules), tuple(fields.get("interfaces", ())), sources))
    return tuple(zones)


def _listed_zones(lines: Iterable[str]) -> dict[str, dict[str, list[str]]]:
    """Parses ``firewall-cmd --list-all-zones``. Returns zone -> field -> words; the field ``rule`` has whole lines."""
    zones: dict[str, dict[str, list[str]]] = {}
    fields: dict[str, list[str]] = {}
    for line in filter(str.strip, lines):
        if not line[0].isspace():
            fields = zones.setdefault(line.split()[0], {})
        elif line.split()[0] == "rule":
            fields.setdefault("rule", []).append(line.strip())
        else:
            name, _, value = line.strip().partition(":")
            fields[name] = value.split()
    return zones


def _zone_rules(fields: Mapping[str, list[str]]) -> Iterator[FirewallRule]:
    for text in fields.get("rule", ()):
        if match := _RICH_RULE.fullmatch(text):
            family = {"4": _ANYWHERE[:1], "6": _ANYWHERE[1:]}.get(match["family"], _ANYWHERE)
            ports = match["ports"] or _SERVICE_PORTS.get(match["service"], "")
            allows = match["action"] == "accept"
            for rule in _rules([match["source"]] if match["source"] else family, ports, allows=allows):
                yield replace(rule, ban="" if allows else text)
    open_ports = [word.removesuffix("/tcp") for word in fields.get("ports", ()) if word.endswith("/tcp")]
    open_ports += [_SERVICE_PORTS[name] for name in fields.get("services", ()) if name in _SERVICE_PORTS]
    for ports in open_ports:
        yield from _rules(_ANYWHERE, ports, allows=True)


def _ufw_rules(lines: Sequence[str], comment: str) -> Iterator[FirewallRule]:
    for words in map(str.split, lines):
        own = words[-1:] == [f"comment={comment.encode().hex()}"]
        fields = [word for word in words if not word.startswith("comment=")]
        if len(fields) < 7:
            continue
        action, protocol, ports, _, source_ports, source = fields[:6]
        direction, _, interface = fields[-1].partition("_")
        action = action.partition("_")[0]  # allow_log
        if ":" in action or direction != "in" or protocol not in ("tcp", "any") or source_ports != "any":
            continue
        allows = action in ("allow", "limit")
        ban = "" if allows else f"{action} from {source} to port {ports}"
        for rule in _rules([source], "" if ports == "any" else ports, allows=allows):
            yield replace(rule, own=own, interface=interface, ban=ban)
    if not any(re.match(r'DEFAULT_INPUT_POLICY="?ACCEPT', line) for line in lines):
        yield from _rules(_ANYWHERE, "", allows=False)


def _iptables_rules(
    lines: Sequence[str], anywhere: str, own_chain: str, *, at_boot: bool
) -> list[FirewallRule]:
    """Returns the rules of the chain INPUT and of the chains that it jumps to, from ``iptables -S``."""
    chains: dict[str, list[str]] = {}
    for line in lines:
        if match := re.fullmatch(r"-A (\S+) (.*)", line):
            chains.setdefault(match[1], []).append(match[2])

    def walk(chain: str, inherited: Mapping[str, str], depth: int) -> Iterator[FirewallRule]:
        for text in chains.get(chain, ()) if depth < _MAX_CHAIN_DEPTH else ():
            plain = re.sub(r' ?--comment ("(\\.|[^"\\])*"|\S+)', "", text)
            exempt = []
            if re.search("-j (DROP|REJECT)", plain):  # a rule that blocks all but one source or interface
                exempt = re.findall(r"! -s (\S+)", plain)
                plain = re.sub(r"! -[si] \S+", "", plain)
            words = plain.split()
            options = {**inherited, **dict(zip(words[::2], words[1::2], strict=False))}
            states = options.get("--state") or options.get("--ctstate") or "NEW"
            if options.keys() - _IPTABLES_OPTIONS or options.get("-p", "tcp") != "tcp" or "NEW" not in states:
                continue
            target = options.pop("-j", "") or options.pop("-g", "")
            if target not in ("ACCEPT", "DROP", "REJECT"):
                yield from walk(target, options, depth + 1)
                continue
            ports, allows = options.get("--dport") or options.get("--dports", ""), target == "ACCEPT"
            ban = text if not allows and "-s" in options else ""
            yield from _rules(exempt, ports, allows=True)
            for rule in _rules([options.get("-s", anywhere)], ports, allows=allows):
                yield replace(rule, own=chain == own_chain, interface=options.get("-i", ""), ban=ban)

    rules = list(walk("INPUT", {}, 0))
    if "-P INPUT DROP" in lines:
        rules += _rules([anywhere], "", allows=False)
    # Our rule has no effect behind a rule that blocks its port for everybody.
    for index, rule in enumerate(rules):
        if rule.own and rule.ports:
            earlier = (r for r in rules[:index] if not (r.allows or r.ban or r.interface))
            hidden = any(r.matches(rule.source, port) for r in earlier for port in rule.ports[0])
            rules[index] = replace(rule, lasting=at_boot and not hidden)
    return [rule for rule in rules if rule.interface != "lo"]
