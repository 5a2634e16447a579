"""The syntax of Redkeep's nftables tables. ``planning/firewall/rules.py`` and ``proxyfilter.py`` decide their rules."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from redkeep.model.containers.bridges import Containers
from redkeep.model.slots import to_ranges
from redkeep.planning.hostfiles import units


def hook(name: str) -> str:
    """Returns the first line of a chain. ``name`` is ``input`` or ``output``."""
    return f"type filter hook {name} priority -10; policy accept;"


def port_set(ports: Iterable[int]) -> str:
    return f"{{ {', '.join(map(str, to_ranges(ports)))} }}"


def container_rules(containers: Containers, ports: Collection[int]) -> Iterator[str]:
    """Yields the rules that admit this host's containers. Before nftables 1.0.3, a set can have no wildcard."""
    others = "".join(f'iifname != "{name}" ' for name in containers.excluded)
    for interface in containers.admitted:
        name = interface.replace("+", "*")
        yield f'iifname "{name}" {others}tcp dport {port_set(ports)} accept comment "containers"'


def table(deployment: str, chains: Mapping[str, Iterable[str]]) -> str:
    name = f"table inet {units.nftables_table_name(deployment)}"
    header = (
        "# Written by Redkeep: the firewall of this deployment. Loading this file again replaces the table."
    )
    lines = [header, name, f"delete {name}", f"{name} {{"]
    for chain, rules in chains.items():
        lines += [f"\tchain {chain} {{", *(f"\t\t{rule}" for rule in rules), "\t}"]
    return "\n".join([*lines, "}", ""])
