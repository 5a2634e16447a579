"""The files of the proxy on an application host: HAProxy's configuration, its unit, and its ACL user on the nodes.

The proxy asks each Sentinel for the primary and each server for its role, and keeps the answers in variables. The
frontend ``judge`` chooses the primary from them, and the listener ``redis`` uses only that server. With Sentinels,
that is the server which most of them name, unless it says that it is a replica. A server that does not answer keeps
its connections: it might only be busy or at ``maxclients``.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Iterator, Sequence
from dataclasses import field

from redkeep.hostscripts import LAUNCHER
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine import Capability, Engine
from redkeep.model.files import RemoteFile
from redkeep.model.proxy import OLD_SERVER, OldServer
from redkeep.model.values import Value
from redkeep.planning.desired import DesiredNode
from redkeep.planning.hostfiles.acl import ENDPOINT, Secrets, digest, endpoint_rule
from redkeep.planning.hostfiles.layout import ProxyLayout
from redkeep.planning.hostfiles.units import DENIED_CALLS, OPEN_FILES

#: At this address and the endpoint's port, the proxy reports its state over HTTP. So it needs no second port.
STATE_ADDRESS = "127.0.0.2"
#: After a reload, the old process no longer follows the primary. It closes its connections after this time.
HARD_STOP_MS = 500
#: Seconds for which a new connection waits for a primary, in addition to the Sentinels' time to detect a failure.
_HOLD_SECONDS = 30
#: Seconds for which connections wait for the swap of a migration. After that, Redkeep is assumed to be gone.
_SWAP_SECONDS = 15
#: A time to detect failures up to this is safe only within one data centre, so the proxy can be quicker too.
_ONE_SITE_MS = 2000
#: The default of ``maxclients``.
_MAX_CLIENTS = 10_000


def proxy_password(gate_password: str) -> str:
    """The password of the user ``endpoint`` follows that of ``gate`` through its rotations, and does not reveal it."""
    return hmac.new(gate_password.encode(), ENDPOINT.encode(), "sha256").hexdigest()


def proxy_user(engine: Engine, secrets: Secrets, *, sentinel: bool) -> str:
    """Returns the aclfile line of the user ``endpoint``, who can only ask which server is the primary."""
    passwords = filter(None, dict.fromkeys((secrets.gate, secrets.previous.get("gate"))))
    hashes = [f"#{digest(proxy_password(password))}" for password in passwords]
    channels = ["resetchannels"] if engine.supports(Capability.PUBSUB_ACL) else []
    return " ".join(["user", ENDPOINT, "reset", "on", *hashes, *channels, endpoint_rule(sentinel=sentinel)])


class ProxyConfig(Value):
    """What all proxies of a deployment have in common."""

    spec: Spec
    deployment_id: str
    port: int
    #: all servers and Sentinels, also those that join or leave
    nodes: Sequence[DesiredNode]
    password: str = field(repr=False)
    #: PEM text; empty without TLS
    ca: bytes = field(repr=False)
    old: OldServer | None = None

    def files(self, layout: ProxyLayout) -> tuple[str, list[RemoteFile]]:
        """Returns the version that a proxy reports once it has loaded the files, and the files."""
        old = self.old
        pem = {
            # The order of two CAs changes during their rotation, which must not cause a reload.
            layout.ca: b"".join(sorted(b"-----BEGIN" + part for part in self.ca.split(b"-----BEGIN")[1:])),
            layout.old_ca: old.ca.encode() if old else b"",
            layout.old_certificate: old.certificate.encode() if old else b"",
        }
        text = "\n".join(self._lines(layout)) + "\n"
        version = hashlib.sha256(b"".join([text.encode(), *pem.values()])).hexdigest()[:16]
        contents = {**pem, layout.config: text.replace("@VERSION@", version).encode()}
        owner = layout.user or "root"
        return version, [
            RemoteFile(path, content, 0o400, owner) for path, content in contents.items() if content
        ]

    def _lines(self, layout: ProxyLayout) -> Iterator[str]:
        nodes = sorted(self.nodes, key=lambda node: node.name)
        tls = f' ssl verify required ca-file "{layout.ca}"' if self.ca else ""
        targets = {n.name: f"{_target(n.network.for_clients, n.port)}{tls}" for n in nodes if not n.sentinel}
        if old := self.old:  # the proxy must also start after the old server's name has left the DNS
            targets[OLD_SERVER] = f"{_target(old.host, old.port)} init-addr libc,none"
            targets[OLD_SERVER] += f' ssl verify required ca-file "{layout.old_ca}"' if old.ca else ""
            if old.ca and ":" not in old.host and not old.host[-1].isdigit():  # verifies the name too
                targets[OLD_SERVER] += f" sni str({old.host})"
            targets[OLD_SERVER] += f' crt "{layout.old_certificate}"' if old.certificate else ""
        # A stall that the Sentinels tolerate must not close the applications' connections.
        nearby = self.spec.timing.detection_ms <= _ONE_SITE_MS and not old
        patience = max(2000, self.spec.timing.detection_ms)
        yield f"""\
# Written by Redkeep. redkeep apply replaces this file.
# deployment {self.deployment_id} port {self.port}
global
  maxconn {_MAX_CLIENTS + 500}
  no strict-limits
  max-spread-checks 1ms
  hard-stop-after {HARD_STOP_MS}ms
defaults
  mode tcp
  timeout connect {patience}ms
  timeout check {patience}ms
  timeout client {patience}ms
  timeout server {patience}ms
  # Each check is a new connection, and a TLS handshake is expensive.
  default-server inter {400 if self.ca else 100 if nearby else 150}ms rise 1 fall 1"""
        for node in nodes:
            yield self._check(node, tls)
        yield "frontend judge\n  mode http\n  bind unix@judge mode 600"
        yield from (f"  http-request {rule}" for rule in self._choice(nodes))
        yield "  http-request set-var(proc.primary) var(txn.primary)"
        yield "  http-request unset-var(proc.primary) unless { var(txn.primary) -m found }"
        for name in targets:
            yield f"  http-request return status 200 if {{ path /{name} }} {_is('txn.primary', name)}"
        yield "  http-request return status 503"
        for name in targets:
            yield f"backend use-{name}\n  option httpchk GET /{name}"
            yield "  server judge unix@judge check inter 50ms rise 2"
        answers = "".join(f"{n.name}=%[srv_is_up(ask-{n.name}/node)]\\n" for n in nodes)
        # The hold server refuses, and HAProxy waits for the connect timeout before each retry.
        connect_ms = 500 if self.ca or (old and old.ca) else 100 if nearby else 250
        yield f"""\
frontend state
  mode http
  bind {STATE_ADDRESS}:{self.port}
  maxconn 20
  http-request return status 200 content-type text/plain lf-string \
"version=@VERSION@\\nprimary=%[var(proc.primary)]\\n{answers}"
listen redis
  bind 127.0.0.1:{self.port}
  maxconn {_MAX_CLIENTS}
  timeout connect {connect_ms}ms
  retries {(_HOLD_SECONDS * 1000 + self.spec.timing.detection_ms) // connect_ms}
  option redispatch 1
  # Subscribers and blocking commands are idle for long.
  timeout client 24d
  timeout server 24d
  option tcpka
  # Without this, the waiting write of a client that has given up would be run later.
  option abortonclose
  # All servers count as usable from the start of the process until their first check.
  tcp-request inspect-delay 100ms
  tcp-request content accept if {{ var(proc.primary) -m found }} {{ nbsrv(redis) eq 1 }} || WAIT_END"""
        for name, target in targets.items():
            yield f"  server {name} {target} track use-{name}/judge on-marked-down shutdown-sessions"
        yield "  server hold 127.0.0.1:1 backup"

    def _check(self, node: DesiredNode, tls: str) -> str:
        """A check must connect within its interval, TLS included. So it connects to a local relay, which has more time."""
        question, answer = "ROLE", r"\n(master|slave)\r"
        if node.sentinel:
            question, answer = f"SENTINEL get-master-addr-by-name {self.spec.name}", r"\n[0-9]+\r\n|[*]-1"
        return f"""\
listen to-{node.name}
  bind unix@{_word(node)} mode 600
  retries 0
  server node {_target(node.network.for_clients, node.port)}{tls}
backend ask-{node.name}
  option tcp-check
  tcp-check send "AUTH {ENDPOINT} {self.password}\\r\\n{question}\\r\\n"
  tcp-check expect rstring "{answer}"
  tcp-check set-var(proc.{_word(node)}) res.payload(0,0)
  server node unix@{_word(node)} check"""

    def _choice(self, nodes: Sequence[DesiredNode]) -> Iterator[str]:
        """Yields the rules that set ``txn.primary``, or leave it unset."""
        servers, sentinels = [n for n in nodes if not n.sentinel], [n for n in nodes if n.sentinel]
        rule = self.old.rule if self.old else ""
        if rule == "old":
            yield f"set-var(txn.primary) str({OLD_SERVER})"
            return
        yield "set-var(txn.found) int(0)"
        for server in servers if sentinels and rule != "back" else ():
            host, port = server.announced
            named = rf"\n{host}\r\n\${len(str(port))}\r\n{port}\r"
            yield "set-var(txn.votes) int(0)"
            for sentinel in sentinels:
                yield f"set-var(txn.votes) var(txn.votes),add(1) if {_says(sentinel, named)}"
            chosen = f"{{ var(txn.votes) -m int ge {self.spec.quorum} }}"
            yield f"set-var(txn.found) var(txn.found),add(1) if {chosen}"
            yield f"set-var(txn.primary) str({server.name}) if {chosen}"
            yield f"unset-var(txn.primary) if {chosen} {_says(server, 'slave')}"
        if rule or not sentinels:
            yield from self._choice_by_role(servers, rule)
        yield "unset-var(txn.primary) if { var(txn.found) -m int gt 1 }"

    def _choice_by_role(self, servers: Sequence[DesiredNode], rule: str) -> Iterator[str]:
        """Chooses the server that last said that it is a primary.

        In a migration, this applies until the Sentinels monitor the new primary. The old server is never asked for its
        role, so that its administrator's password stays away from the application hosts.
        """
        yield "set-var(proc.voted) int(1) if { var(txn.found) -m int gt 0 }"
        no_votes = "!{ var(proc.voted) -m found }"
        for server in servers:
            yield f"set-var(txn.found) var(txn.found),add(1) if {no_votes} {_says(server, 'master')}"
            yield f"set-var(proc.last) str({server.name}) if {_says(server, 'master')}"
            still_primary = f"{_is('proc.last', server.name)} {{ var(proc.{_word(server)}) -m sub master }}"
            yield f"set-var(txn.candidate) str({server.name}) if {still_primary}"
        if not rule:
            yield "set-var(txn.primary) var(txn.candidate)"
            return
        yield "set-var(proc.started) date unless { var(proc.started) -m found }"
        waited = f"{{ date,sub(proc.started) gt {_SWAP_SECONDS} }}"
        yield f"set-var(txn.primary) var(txn.candidate) if {no_votes} {waited if rule == 'back' else ''}"
        yield "set-var(txn.replicas) int(0)"
        for server in servers:  # a line can have only 64 words
            yield f"set-var(txn.replicas) var(txn.replicas),add(1) if {_says(server, 'slave')}"
        all_replicas = f"{{ var(txn.replicas) -m int eq {len(servers)} }}"
        never_promoted = "!{ var(proc.last) -m found }" if rule == "cut-over" else ""
        yield f"set-var(txn.primary) str({OLD_SERVER}) if {no_votes} {waited} {all_replicas} {never_promoted}"


def _target(host: str, port: int) -> str:
    """Every version of HAProxy reads this form of an IPv6 address."""
    return f"ipv6@{host}:{port}" if ":" in host else f"{host}:{port}"


def _word(node: DesiredNode) -> str:
    """The node's name with the characters that HAProxy allows in the name of a variable."""
    return node.name.replace("-", "_").replace(":", ".")


def _says(node: DesiredNode, text: str) -> str:
    return f'{{ srv_is_up(ask-{node.name}/node) }} {{ var(proc.{_word(node)}) -m sub "{text}" }}'


def _is(variable: str, value: str) -> str:
    return f"{{ var({variable}) -m str {value} }}"


def proxy_unit(layout: ProxyLayout, program: str) -> str:
    return f"""\
# Written by Redkeep.
[Unit]
Description=Endpoint of {layout.name} (Redkeep)
After=network.target
StartLimitIntervalSec=0

[Service]
Type=notify
User={layout.user}
Group={layout.user}
RuntimeDirectory={layout.unit.removesuffix(".service")}
RuntimeDirectoryMode=0700
ExecStart={LAUNCHER} {program} -Ws -C /run/{layout.unit.removesuffix(".service")} -f {layout.config}
ExecReload={LAUNCHER} sh -c "kill -USR2 ${{MAINPID}}"
SyslogIdentifier={layout.unit.removesuffix(".service")}
KillMode=mixed
SuccessExitStatus=143
Restart=always
RestartSec=500ms
LimitNOFILE={OPEN_FILES}
OOMScoreAdjust=-500
NoNewPrivileges=true
ProtectSystem=strict
ProtectHome=true
PrivateTmp=true
PrivateDevices=true
ProtectKernelTunables=true
ProtectKernelModules=true
ProtectControlGroups=true
CapabilityBoundingSet=
SystemCallFilter=~{DENIED_CALLS}
SystemCallErrorNumber=EPERM

[Install]
WantedBy=multi-user.target
"""
