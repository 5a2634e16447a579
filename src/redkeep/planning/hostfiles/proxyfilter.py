"""The filter of ``endpoint.containers``. Linux answers at each of its addresses on each interface, so a machine in the
same network could otherwise reach the proxy at the address of Docker's bridge."""

from __future__ import annotations

from redkeep.model.containers.bridges import Containers
from redkeep.model.hostfiles import RemoteFile
from redkeep.planning.hostfiles import iptables, nftables, units
from redkeep.planning.hostfiles.layout import Layout


def filter_files(layout: Layout, containers: Containers, port: int) -> list[RemoteFile]:
    if layout.packet_filter == "nft":
        jumps = [f"ip daddr {each} tcp dport {port} jump ours" for each in containers.proxy_addresses]
        chains = {
            "ours": ['iifname "lo" accept', *nftables.container_rules(containers, [port]), "drop"],
            "input": [nftables.hook("input"), *jumps],
        }
        rules = nftables.table(layout.name, chains)
    else:
        rules = iptables.proxy_filter_script(layout, containers, port)
    texts = {
        layout.firewall: rules,
        layout.firewall_unit_file: units.firewall_unit(layout),
        layout.firewall_drop_in: units.firewall_drop_in(layout),
    }
    return [RemoteFile(path, text.encode(), 0o644) for path, text in texts.items()]
