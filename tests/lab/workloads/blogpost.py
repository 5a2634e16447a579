"""Servers set up by hand, as in a typical blog post. They work until their first failure.

The servers come from the distribution's packages: a primary and two replicas in two clouds, Sentinels that monitor
127.0.0.1, and a Cluster created with private addresses although its clients are on the internet.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from redis import RedisCluster
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode
from redis.retry import Retry
from redis.sentinel import Sentinel

from tests.lab import Lab
from tests.lab.site import eventually

SENTINEL_HOSTS = ("a11", "a12", "b21")
CLUSTER_HOSTS = ("a11", "a12", "a13")
CLUSTER_PORTS = (7000, 7001)
NAME = "mymaster"
WEAK_PASSWORD = "redis123"

_SERVER_CONF = "bind 0.0.0.0\nprotected-mode no\nrequirepass {password}\n"
_SENTINEL_CONF = """\
port 26379
bind 0.0.0.0
protected-mode no
dir {dir}
supervised systemd
pidfile /run/sentinel/{flavor}-sentinel.pid
sentinel monitor {name} 127.0.0.1 6379 2
sentinel auth-pass {name} {password}
sentinel down-after-milliseconds {name} 3000
"""
_NODE_CONF = """\
port {port}
bind 0.0.0.0
protected-mode no
dir /srv/{port}
cluster-enabled yes
cluster-config-file nodes.conf
cluster-node-timeout 3000
appendonly yes
requirepass {password}
masterauth {password}
"""
_UNIT = """\
[Service]
ExecStart=/usr/bin/{flavor}-server /srv/{port}/node.conf
Restart=always
[Install]
WantedBy=multi-user.target
"""


@dataclass
class BlogPost:
    """The blog post's setup, in a lab whose hosts have the packages of ``flavor`` (redis or valkey) installed."""

    lab: Lab
    flavor: str
    password: str = WEAK_PASSWORD

    def set_up(self, *, cluster: bool = True) -> None:
        for name in SENTINEL_HOSTS:
            self.set_up_server(name)
        eventually(lambda: self._assert_linked("a12") and self._assert_linked("b21"))
        for name in SENTINEL_HOSTS:
            folder, file = f"/var/lib/{self.flavor}", f"/etc/{self.flavor}/sentinel.conf"
            text = _SENTINEL_CONF.format(dir=folder, flavor=self.flavor, name=NAME, password=WEAK_PASSWORD)
            (self.lab.root_of(name) / file[1:]).write_text(text)
            self.lab.exec(name, f"systemctl restart {self.flavor}-sentinel")
        if cluster:
            self._set_up_cluster()

    def set_up_server(self, name: str) -> None:
        lab, flavor = self.lab, self.flavor
        file = f"/etc/{flavor}/{flavor}.conf"
        text = _SERVER_CONF.format(password=WEAK_PASSWORD)
        if name != "a11":  # private address in the primary's cloud, public address from the other cloud
            primary = lab["a11"].private if lab[name].cloud == lab["a11"].cloud else lab["a11"].public
            text += f"replicaof {primary} 6379\nmasterauth {WEAK_PASSWORD}\n"
        with (lab.root_of(name) / file[1:]).open("a") as target:
            target.write(text)
        lab.exec(name, f"sed -i '0,/^bind .*/s///' {file}")
        lab.exec(
            name, f"systemctl enable {flavor}-server {flavor}-sentinel; systemctl restart {flavor}-server"
        )

    def _set_up_cluster(self) -> None:
        lab, addresses = self.lab, []
        for port in CLUSTER_PORTS:
            for name in CLUSTER_HOSTS:
                root = lab.root_of(name)
                (root / f"srv/{port}").mkdir(parents=True)
                (root / f"srv/{port}/node.conf").write_text(
                    _NODE_CONF.format(port=port, password=WEAK_PASSWORD)
                )
                unit = root / f"etc/systemd/system/node{port}.service"
                unit.write_text(_UNIT.format(flavor=self.flavor, port=port))
                lab.exec(name, f"systemctl daemon-reload; systemctl enable --now node{port}")
                addresses.append(f"{lab[name].private}:{port}")
        create = f"--cluster create {' '.join(addresses)} --cluster-replicas 1 --cluster-yes"
        eventually(lambda: lab.exec("a11", f"{self.cli} {create}"))
        eventually(lambda: self._assert_reply("a11", 7000, "CLUSTER INFO", "cluster_state:ok"))

    @property
    def cli(self) -> str:
        return f"{self.flavor}-cli -a {self.password} --no-auth-warning"

    def _assert_reply(self, name: str, port: int, command: str, expected: str) -> bool:
        reply = self.lab.exec(name, f"{self.cli} -p {port} {command}").stdout
        assert expected in reply, reply
        return True

    def _assert_linked(self, name: str, port: int = 6379) -> bool:
        self._assert_reply(name, port, "INFO replication", "role:slave")
        return self._assert_reply(name, port, "INFO replication", "master_link_status:up")

    def has_rejoined(self, name: str, port: int) -> bool:
        """Waits up to 90 s until the server is a linked replica again. Raises an error instead of returning False."""
        return bool(eventually(lambda: self._assert_linked(name, port), 90))

    def server_urls(self) -> list[str]:
        return [f"redis://:{self.password}@{self.lab[n].public}:6379" for n in SENTINEL_HOSTS]

    def sentinel_urls(self) -> list[str]:
        return [f"sentinel://{self.lab[n].public}:26379/{NAME}" for n in SENTINEL_HOSTS]

    def cluster_urls(self) -> list[str]:
        addresses = [f"{self.lab[n].public}:{p}" for n in CLUSTER_HOSTS for p in CLUSTER_PORTS]
        return [f"redis://:{self.password}@{address}" for address in addresses]

    @property
    def _client_options(self) -> dict[str, Any]:
        retry = Retry(NoBackoff(), 0)
        timeouts = {"socket_timeout": 2.0, "socket_connect_timeout": 2.0}
        return {"password": self.password, "decode_responses": True, "retry": retry, **timeouts}

    def client(self) -> Any:
        """Returns a client that uses the Sentinels' public addresses. Call it inside the client's network."""
        addresses = [(self.lab[n].public, 26379) for n in SENTINEL_HOSTS]
        timeouts = {"socket_timeout": 2.0, "socket_connect_timeout": 2.0}
        sentinel: Any = Sentinel(addresses, sentinel_kwargs=timeouts, **self._client_options)
        return sentinel.master_for(NAME)

    def cluster_client(self) -> Any:
        nodes: Any = [ClusterNode(self.lab[n].public, p) for n in CLUSTER_HOSTS for p in CLUSTER_PORTS]
        return RedisCluster(startup_nodes=nodes, **self._client_options)
