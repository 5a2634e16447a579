"""Rules on TLS settings and certificates."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from fnmatch import fnmatchcase

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.addresses import parse_ip
from redkeep.doctor.rulehelpers.commands import set_now
from redkeep.doctor.rulehelpers.ownservers import restore_by_apply
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Certificate, Checkup
from redkeep.model.grouping import by_key
from redkeep.model.network.privateranges import is_loopback
from redkeep.observe.advertised import advertised_addresses


@rule("tls-mismatch", "error")
def tls_mismatch(checkup: Checkup) -> Iterator[FindingDraft]:
    for finding in _tls_differences(checkup):  # apply writes the TLS settings, and issues the certificates
        yield replace(finding, fix=restore_by_apply()) if checkup.spec else finding


def _tls_differences(checkup: Checkup) -> Iterator[FindingDraft]:
    yield from _mixed_tls(checkup)
    for setting in ("tls-replication", "tls-cluster"):
        values = by_key(
            (value, node.name)
            for node, view in checkup.servers
            if (value := node.setting(setting)) and (setting == "tls-replication" or view.cluster)
        )
        if len(values) > 1:
            evidence = "; ".join(
                tr("{value} on {nodes}", value=value, nodes=listed(names)) for value, names in values.items()
            )
            yield FindingDraft(
                tr("deployment"),
                tr("{setting}: {evidence} (CONFIG GET)", setting=setting, evidence=evidence),
                tr(
                    "write TLS settings into the files of all nodes and restart them together: {explain}",
                    explain=Run("explain", "bus-exposed"),
                )
                if setting == "tls-cluster"
                else tr("set tls-port and certificates on every server, then set tls-replication yes"),
                why=tr(
                    "Servers with TLS and servers without it cannot connect to each other: replication or the Cluster fails "
                    "between them."
                ),
            )
    yield from _wrong_names(checkup)


def _wrong_names(checkup: Checkup) -> Iterator[FindingDraft]:
    """Reports certificates that are not valid for an address that clients use."""
    encrypted = any(visit.certificate for visit in checkup.visits.values())
    advertised = {a.address for a in advertised_addresses(checkup)} if encrypted else set()
    advertised_nodes = {node.name for address in advertised if (node := checkup.at(address))}
    for address, visit in checkup.visits.items():
        certificate, host = visit.certificate, address.host
        if not visit.tls or certificate is None or is_loopback(host) or _valid_for(certificate, host):
            continue
        owner, clients_use_it = checkup.at(address), address in advertised or checkup.spec is not None
        if not clients_use_it and owner and owner.name in advertised_nodes:
            continue  # clients reach this server at another address
        usage = tr("the server is advertised as") if clients_use_it else tr("the server was contacted as")
        yield FindingDraft(
            str(owner or address),
            tr(
                "its certificate is valid for {names}, but {usage} {host}",
                names=listed(certificate.names) or tr("no name"),
                usage=usage,
                host=host,
            ),
            tr(
                "issue a certificate with {host} as subjectAltName, then run CONFIG SET tls-cert-file again",
                host=host,
            ),
            why=tr(
                "Clients that verify names refuse this server, for example after a redirection. If you switch the "
                "verification off, any other server can pretend to be this one."
            ),
        )


def _mixed_tls(checkup: Checkup) -> Iterator[FindingDraft]:
    by_tls = by_key(
        (visit.tls, node.name)
        for node in checkup.nodes
        if (visit := checkup.visit(node)) and visit.connects and (visit.tls or visit.ping)
    )
    if len(by_tls) > 1:
        yield FindingDraft(
            tr("deployment"),
            tr(
                "TLS on {encrypted}; clear text on {clear}",
                encrypted=listed(by_tls[True]),
                clear=listed(by_tls[False]),
            ),
            tr(
                "set tls-port and certificates from one CA on every server. Close the plain port (set "
                "port to 0) only when all applications, replicas and Sentinels use the TLS port. "
                "In a Cluster, never close it"
            ),
            why=tr(
                "A client uses TLS for all nodes or for none. It fails when a failover or a redirection sends it to a node "
                "with the opposite TLS setting."
            ),
        )


def _valid_for(certificate: Certificate, host: str) -> bool:
    """Whether the certificate is for this address or name; ``*.a.com`` covers ``b.a.com``, but not ``c.b.a.com``."""
    if ip := parse_ip(host):
        return ip in map(parse_ip, certificate.names)
    return any(
        fnmatchcase(host.lower(), n.lower()) and n.count(".") == host.count(".") for n in certificate.names
    )


_EXPIRY_WARNING = timedelta(days=30)


@rule("certificate-expiring", "warning")
def certificate_expiring(checkup: Checkup) -> Iterator[FindingDraft]:
    for address, visit in checkup.visits.items():
        certificate = visit.certificate
        if certificate is None or certificate.not_after - checkup.time > _EXPIRY_WARNING:
            continue
        node, expired = checkup.at(address), certificate.not_after <= checkup.time
        when = f"{certificate.not_after:%Y-%m-%d %H:%M} UTC"
        reload = set_now(checkup, node, "tls-cert-file", "FILE") if node else "CONFIG SET tls-cert-file FILE"
        by_hand = tr("issue a new certificate, replace the old files, and load it without a restart:"), reload
        yield FindingDraft(
            str(node or address),
            tr("its certificate expired on {when}, issued by {issuer}", when=when, issuer=certificate.issuer)
            if expired
            else tr(
                "its certificate expires on {when}, issued by {issuer}", when=when, issuer=certificate.issuer
            ),
            (tr("this renews it:"), Run("apply")) if checkup.spec else by_hand,
            severity="error" if expired else None,
        )
