"""A tunnel between the hosts of one cloud. VXLAN stands for WireGuard, and its unit is ordered like wg-quick@.service."""

INTERFACE = "tun7"
UNIT = "site-tunnel.service"

_SERVICE = """\
[Unit]
After=network-online.target nss-lookup.target
Wants=network-online.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/local/sbin/site-tunnel up
ExecStop=/usr/local/sbin/site-tunnel down

[Install]
WantedBy=multi-user.target
"""


#: The application's end of the tunnel is the cloud's router.
APPLICATION, _ROUTER = "rta", "10.77.0.1"


def address(host):
    return f"10.99.0.{host.name[1:]}"


def _commands(own, peers):
    return [
        f"ip link add {INTERFACE} address 02:00:00:00:99:{own.rpartition('.')[2]:0>2} type vxlan id 7 dstport 4789",
        *(f"bridge fdb append 00:00:00:00:00:00 dev {INTERFACE} dst {peer}" for peer in peers),
        f"ip address add {own}/24 dev {INTERFACE}",
        f"ip link set {INTERFACE} mtu 1400 up",
    ]


def connect(lab):
    """Gives each host the address ``address(host)``."""
    ends = [host.private for host in lab.hosts.values()]
    lab.run(["sh", "-ec", "\n".join(_commands("10.99.0.1", ends))], where=APPLICATION).check_returncode()
    for host in lab.hosts.values():
        lines = ["#!/bin/sh -e", f'[ "$1" = up ] || exec ip link delete {INTERFACE}']
        lines += _commands(address(host), [_ROUTER, *(end for end in ends if end != host.private)])
        root = lab.root_of(host.name)
        (root / "usr/local/sbin/site-tunnel").write_text("\n".join(lines) + "\n")
        (root / "usr/local/sbin/site-tunnel").chmod(0o755)
        (root / "etc/systemd/system" / UNIT).write_text(_SERVICE)
        lab.exec(host.name, f"systemctl daemon-reload && systemctl enable --now {UNIT}")


def use_in_file(site):
    """Replaces the private addresses in the deployment file by those of the tunnel."""
    file = site.run.folder / "redkeep.yaml"
    text = file.read_text()
    for host in site.lab.hosts.values():
        text = text.replace(f"private: {host.private},", f"private: {address(host)},")
    file.write_text(text)
