"""The rule on signs of an intrusion: what automated attacks leave in the data and settings of a server."""

from __future__ import annotations

import re
from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.commands import cli
from redkeep.doctor.rulehelpers.intrusionsigns import signs_in_settings
from redkeep.doctor.rulehelpers.movedhosts import moved_hosts
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.network.privateranges import is_public
from redkeep.model.topology import Address, NodeView

#: A crontab line: a schedule (five fields with a star, or @daily and the like), then a download, shell or decoder.
_SCHEDULE = r"(?:(?=[\d*/, \t-]*\*)(?:[\d*/,-]+[ \t]+){5}|@(?:reboot|hourly|daily|weekly|monthly)[ \t])"
_CRON = re.compile(
    rf"^[ \t]*{_SCHEDULE}.*?"
    r"(?:\b(?:curl|wget|wd1|cd1|bash|sh|python[23]?|perl|base64|chattr|nc)\b|/tmp/|/dev/tcp/)",
    re.MULTILINE,
)
#: A line of authorized_keys: at the beginning of a line, and long enough to be a key.
_SSH_KEY = re.compile(r"^\s*(?:ssh-(?:rsa|ed25519|dss)|ecdsa-sha2-\S+) AAAA[0-9A-Za-z+/]{40,}", re.MULTILINE)

#: Modules that Redis, Valkey or cloud providers publish.
_KNOWN_MODULES = """
    rejson json redisjson search searchlight ft timeseries bf bloom cf cms topk tdis graph falkordb ai rg redisgears
    redisgears_2 vectorset vset ldap valkey-json valkey-bloom valkey-search helloacl hellocluster tairhash tairstring
    tairzset redis-cell cell nghash redisraft lua
"""
_MODULES = frozenset(_KNOWN_MODULES.split())

_FIX = tr(
    "keep a copy of the data and the logs, close the port, look at cron, authorized_keys and running processes of the "
    "host, then move to a new host with new passwords (redkeep rescue)"
)
_REPLICA_FIX = tr(
    "if it is the former machine of a host, switch that machine off. If it is your own replica, suppress this finding. "
    "Otherwise someone has a password of the deployment, and reads all keys: {fix}",
    fix=_FIX,
)


@rule("signs-of-intrusion", "error", needs=("config", "data", "modules"))
def signs_of_intrusion(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, view in checkup.servers:
        unknown = [
            name
            for name in node.details.modules
            if name.lower() not in _MODULES and name not in checkup.modules
        ]
        module = tr(
            "module {modules} is loaded (MODULE LIST), and has no known vendor; a module can run any code",
            modules=listed(unknown),
        )
        signs = [*_signs_in_data(node), *signs_in_settings(node), *([module] if unknown else [])]
        for evidence in (*signs, *_unknown_peers(checkup, node, view)):
            yield FindingDraft(node.name, evidence, _FIX)
        for evidence in _unknown_replicas(checkup, node, view):
            yield FindingDraft(node.name, evidence, _REPLICA_FIX)
        if _follows_suspicious_primary(checkup, node, view):
            yield FindingDraft(
                node.name,
                tr(
                    "it has no password, and was made a replica of {primary}, a public address with an unusual port. "
                    "That primary never sent data (INFO replication)",
                    primary=view.primary,
                ),
                (
                    tr("if that address is not yours, make the server a primary again:"),
                    cli(checkup, node, "REPLICAOF", "NO", "ONE"),
                    tr("attackers will try again while the port is open. So {fix}", fix=_FIX),
                ),
                about=(node, str(view.primary)),
                why=tr(
                    "Attackers send REPLICAOF to open servers, to replace the data and load their own code. Applications "
                    "get: READONLY You can't write against a read only replica."
                ),
            )


#: A primary on one of these ports is more likely a mistake of the operator than an attack.
_USUAL_PORTS = (*range(6379, 6400), *range(7000, 7010))


def _follows_suspicious_primary(checkup: Checkup, node: Node, view: NodeView) -> bool:
    visit, primary = checkup.visit(node), checkup.primary_of(node)
    if view.cluster or checkup.spec or checkup.sentinels or (primary and primary.live_view):
        return False
    return (
        bool(visit and visit.allows_anonymous)
        and view.primary is not None
        and is_public(view.primary.host)
        and view.primary.port not in (*_USUAL_PORTS, node.address.port)
        and view.info.get("master_link_down_since_seconds") == "-1"
    )


def _signs_in_data(node: Node) -> Iterator[str]:
    for sample in node.details.samples:
        for pattern, what in ((_CRON, tr("a cron line")), (_SSH_KEY, tr("an SSH public key"))):
            if match := pattern.search(sample.text):
                excerpt = " ".join(match[0].split())[:60]
                # cron and sshd find the payload in a snapshot only if it is on its own line
                on_own_line = sample.text.startswith("\n") and sample.text.endswith("\n")
                detail = tr(", with line feeds around it") if on_own_line else ""
                yield tr(
                    "the key {key!r} holds {what}: {excerpt!r} (GET){detail}",
                    key=sample.key[:60],
                    what=what,
                    excerpt=excerpt,
                    detail=detail,
                )


def _unknown_peers(checkup: Checkup, node: Node, view: NodeView) -> Iterator[str]:
    """Yields evidence of replication with an unknown peer.

    A peer is unknown if it is not in the deployment file, or if it is a primary that is not Redis or Valkey.
    """
    primary = checkup.primary_of(node)
    if view.primary is not None and (primary is None or primary.live_view is None):
        visit = checkup.visits.get(view.primary)
        # a missing reply is no evidence: the server might hang, have too many clients, or require a certificate
        is_fake = visit and not visit.tls and visit.kind == "other-protocol"
        # an attacker uses REPLICAOF, which a Cluster refuses
        if visit and visit.connects and not visit.ping and is_fake and not view.cluster:
            yield tr(
                "it replicates from {primary} (INFO replication), where no Redis or Valkey answers PING and INFO",
                primary=view.primary,
            )
        elif view.link_up and _is_foreign(checkup, view.primary):
            yield tr(
                "it replicates from {primary} (INFO replication), which is not in the deployment file",
                primary=view.primary,
            )


def _unknown_replicas(checkup: Checkup, node: Node, view: NodeView) -> Iterator[str]:
    """A replica chooses the address under which INFO lists it, so also count them."""
    named = () if view.cluster else view.replicas  # in a Cluster, that address can be a NAT's
    foreign = [replica.address for replica in named if _is_foreign(checkup, replica.address)]
    for address in foreign:
        yield tr("its replica {address} (INFO replication) is not in the deployment file", address=address)
    # A backup is a replica too, but it has no port, and never gets online.
    online = [replica.address for replica in view.replicas if replica.state == "online"]
    members = [n for n, v in checkup.replicas if checkup.primary_of(n) in (node, None)]
    at_rest = checkup.health is not None and checkup.health.answer("nodes") == "yes"
    if at_rest and not (foreign or checkup.migration or checkup.leaving) and len(online) > len(members):
        yield tr(
            "it has more replicas than the deployment gives it: {addresses} (INFO replication)",
            addresses=listed(online),
        )


def _is_foreign(checkup: Checkup, address: Address) -> bool:
    """Whether the address belongs to no host of the deployment file. A host can have several addresses."""
    if checkup.spec is None:
        return False
    known = {n.address.host for n in checkup.nodes} | {leaving.host for leaving in checkup.leaving}
    known |= {old for old, _ in moved_hosts(checkup).values()}  # the rule address-changed reports these
    known |= {a for host in checkup.spec.hosts for a in (host.private, host.public) if a}
    for facts in (host.live_facts for host in checkup.hosts.values() if host.live_facts):
        known |= {*facts.addresses, facts.outgoing_address}
    return address.host not in known
