"""The files of the proxy on an application host: HAProxy's configuration, its unit, and its ACL user on the nodes.

The proxy asks each Sentinel for the primary and each server for its role, and keeps the answers in variables. The
frontend ``judge`` chooses the primary from them, and the listener ``redis`` uses only that server. With Sentinels,
that is the server which most of them name, unless it says that it is a replica. A server that does not answer keeps
its connections: it might only be busy or at ``maxclients``. ``_votes`` has the exception for ``redkeep promote``.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Iterator, Sequence
from dataclasses import field
from itertools import product

from redkeep.hostscripts import LAUNCHER
from redkeep.model.containers.bridges import PROXY_ADDRESS
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.endpoint import OLD_SERVER, OldServer
from redkeep.model.engine.versions import Capability, Engine
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.values import Value
from redkeep.planning.desired import DesiredNode
from redkeep.planning.failover.quorum import ORDERED_EPOCHS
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

    def files(self, layout: ProxyLayout, gateway: str = "") -> tuple[str, list[RemoteFile]]:
        """Returns the version that a proxy reports once it has loaded the files, and the files.

        ``gateway`` is a further address to listen at, for containers.
        """
        old = self.old
        pem = {
            # The order of two CAs changes during their rotation, which must not cause a reload.
            layout.ca: b"".join(sorted(b"-----BEGIN" + part for part in self.ca.split(b"-----BEGIN")[1:])),
            layout.old_ca: old.ca.encode() if old else b"",
            layout.old_certificate: old.certificate.encode() if old else b"",
        }
        text = "\n".join(self._lines(layout, gateway)) + "\n"
        version = hashlib.sha256(b"".join([text.encode(), *pem.values()])).hexdigest()[:16]
        contents = {**pem, layout.config: text.replace("@VERSION@", version).encode()}
        owner = layout.user or "root"
        return version, [
            RemoteFile(path, content, 0o400, owner) for path, content in contents.items() if content
        ]

    def _lines(self, layout: ProxyLayout, gateway: str) -> Iterator[str]:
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
            if node.sentinel:
                yield self._epoch_check(node)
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
        if gateway:  # "transparent" lets the proxy start before Docker has created that address
            yield f"  bind {gateway}:{self.port} transparent"
            if self.spec.bridges:
                yield f"  bind {PROXY_ADDRESS}:{self.port} transparent name bridges"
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

    def _epoch_check(self, sentinel: DesiredNode) -> str:
        """Reads the config epoch, its primary, and the number of known Sentinels. The reply has 1 kB, so it is rarer."""
        word = _word(sentinel)

        def number(name: str) -> str:  # 0 after an error reply; unlike a dot, [^@] matches line ends
            return f"res.payload(0,0),regsub(^[^@]*{name}[^@]{{3}}[0-9]+[^@]{{2}},0),add(0)"

        return f"""\
backend epoch-{sentinel.name}
  option tcp-check
  tcp-check send "AUTH {ENDPOINT} {self.password}\\r\\nSENTINEL master {self.spec.name}\\r\\n"
  tcp-check expect rstring "parallel-syncs|\\n-"
  tcp-check set-var(proc.{word}.entry) res.payload(0,0)
  tcp-check set-var(proc.{word}.peers) {number("num-other-sentinels")}
  tcp-check set-var(proc.{word}.epoch) {number("config-epoch")}
  server node unix@{word} check inter 1s"""

    def _votes(self, servers: Sequence[DesiredNode], sentinels: Sequence[DesiredNode]) -> Iterator[str]:
        """Yields the rules that set ``txn.SENTINEL`` to the server for which that Sentinel counts.

        If the highest config epoch is from Redkeep (``point_sentinels_to``), its primary is ``txn.ordered``. Sentinels
        with a lower epoch have missed that, and count for it. ``txn.alone`` is that server too, while its Sentinel has
        met no majority (``decides_alone`` in ``quorum.py``). So both exceptions end by themselves.
        """
        for sentinel, server in product(sentinels, servers):
            named = _says(sentinel, _in_reply(*server.announced))
            yield f"set-var(txn.{_word(sentinel)}) str({server.name}) if {named}"
        if self.old or not sentinels:
            return
        words = [_word(sentinel) for sentinel in sentinels]
        epoch = {word: f"var(proc.{word}.epoch),sub(txn.epoch) -m int" for word in words}
        yield "set-var(txn.epoch) int(1)"
        for word in words:
            yield f"set-var(txn.epoch) var(proc.{word}.epoch) if {{ {epoch[word]} gt 0 }}"
        is_ordered = f"{{ var(txn.epoch),mod({ORDERED_EPOCHS}) -m int eq 0 }}"
        for word, server in product(words, servers):
            address = _in_reply(server.announced.host, "port", server.announced.port)
            ordered = f'{is_ordered} {{ {epoch[word]} eq 0 }} {{ var(proc.{word}.entry) -m sub "{address}" }}'
            alone = f"{_is(f'txn.{word}', server.name)} {{ var(proc.{word}.peers) -m int lt {self.spec.quorum - 1} }}"
            yield f"set-var(txn.ordered) str({server.name}) if {ordered}"
            yield f"set-var(txn.alone) str({server.name}) if {ordered} {alone}"
        for word in words:
            missed = (
                f"{{ var(txn.ordered) -m found }} {{ var(txn.{word}) -m found }} !{{ {epoch[word]} eq 0 }}"
            )
            yield f"set-var(txn.{word}) var(txn.ordered) if {missed}"

    def _choice(self, nodes: Sequence[DesiredNode]) -> Iterator[str]:
        """Yields the rules that set ``txn.primary``, or leave it unset."""
        servers, sentinels = [n for n in nodes if not n.sentinel], [n for n in nodes if n.sentinel]
        rule = self.old.rule if self.old else ""
        if rule == "old":
            yield f"set-var(txn.primary) str({OLD_SERVER})"
            return
        yield "set-var(txn.found) int(0)"
        yield from self._votes(servers, sentinels)
        for server in servers if sentinels and rule != "back" else ():
            yield "set-var(txn.votes) int(0)"
            for sentinel in sentinels:
                yield f"set-var(txn.votes) var(txn.votes),add(1) if {_is(f'txn.{_word(sentinel)}', server.name)}"
            yield f"set-var(txn.votes) int({self.spec.quorum}) if {_is('txn.alone', server.name)}"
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


def _in_reply(first: str, *others: str | int) -> str:
    """How these neighbouring elements of an array appear in a reply."""
    return rf"\n{first}\r" + "".join(rf"\n\${len(str(other))}\r\n{other}\r" for other in others)


def _says(node: DesiredNode, text: str) -> str:
    return f'{{ srv_is_up(ask-{node.name}/node) }} {{ var(proc.{_word(node)}) -m sub "{text}" }}'


def _is(variable: str, value: str) -> str:
    return f"{{ var({variable}) -m str {value} }}"


def route_command(action: str, port: int) -> str:
    """The route makes ``PROXY_ADDRESS`` local, but no address of the host. The metric gives each proxy its own."""
    return f"ip route {action} local {PROXY_ADDRESS} dev lo metric {port}"


def proxy_unit(layout: ProxyLayout, program: str, bridges_port: int = 0) -> str:
    """With ``bridges_port``, the unit holds the route to ``PROXY_ADDRESS`` while it runs."""
    route = (
        f"ExecStartPre=+{LAUNCHER} {route_command('replace', bridges_port)}\n"
        f"ExecStopPost=-+{LAUNCHER} {route_command('del', bridges_port)}\n"
        if bridges_port
        else ""
    )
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
{route}ExecStart={LAUNCHER} {program} -Ws -C /run/{layout.unit.removesuffix(".service")} -f {layout.config}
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
