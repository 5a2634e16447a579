"""Rules on TLS settings and certificates."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from datetime import timedelta
from fnmatch import fnmatchcase

from redkeep.doctor.rulehelpers.commands import cli
from redkeep.doctor.rulehelpers.registry import Issue, rule
from redkeep.model.checkup import Certificate, Checkup
from redkeep.model.finding import by_key, listed
from redkeep.planning.analysis.advertised import advertised_addresses
from redkeep.planning.analysis.trust import is_loopback


@rule("tls-mismatch", "error")
def tls_mismatch(checkup: Checkup) -> Iterator[Issue]:
    yield from _mixed_tls(checkup)
    for setting in ("tls-replication", "tls-cluster"):
        values = by_key(
            (value, node.name)
            for node, view in checkup.servers
            if (value := node.setting(setting)) and (setting == "tls-replication" or view.cluster)
        )
        if len(values) > 1:
            evidence = "; ".join(f"{value} on {listed(names)}" for value, names in values.items())
            yield Issue(
                "deployment",
                f"{setting}: {evidence} (CONFIG GET)",
                "write TLS settings into the files of all nodes and restart them together: redkeep explain bus-exposed"
                if setting == "tls-cluster"
                else "set tls-port and certificates on every server, then set tls-replication yes",
                why="Servers with TLS and servers without it cannot connect to each other: replication or the Cluster fails "
                "between them.",
            )
    encrypted = any(visit.certificate for visit in checkup.visits.values())
    handed_out = {advertised.address for advertised in advertised_addresses(checkup)} if encrypted else set()
    elsewhere = {known.name for address in handed_out if (known := checkup.at(address))}
    for address, visit in checkup.visits.items():
        certificate = visit.certificate
        if (
            visit.tls
            and certificate
            and not is_loopback(address.host)
            and not valid_for(certificate, address.host)
        ):
            owner = checkup.at(address)
            given = address in handed_out or checkup.spec is not None
            if not given and owner and owner.name in elsewhere:
                continue  # clients use a different address than this check
            usage = "the server is advertised as" if given else "the server was contacted as"
            yield Issue(
                owner.name if owner else str(address),
                f"its certificate names {listed(certificate.names) or 'nothing'}, but {usage} {address.host}",
                f"issue a certificate with {address.host} as subjectAltName, then run CONFIG SET tls-cert-file again",
                why="Clients that verify names refuse this server, for example after a redirection. If you switch the "
                "verification off, any other server can pretend to be this one.",
            )


def _mixed_tls(checkup: Checkup) -> Iterator[Issue]:
    by_tls = by_key(
        (visit.tls, node.name)
        for node in checkup.nodes
        if (visit := checkup.visit(node)) and visit.connects and (visit.tls or visit.ping)
    )
    if len(by_tls) > 1:
        yield Issue(
            "deployment",
            f"TLS on {listed(by_tls[True])}; clear text on {listed(by_tls[False])}",
            "set tls-port and certificates from one CA on every server. Close the plain port (port 0) only when all "
            "applications, replicas and Sentinels use the TLS port, and never in a Cluster",
            why="A client uses TLS for all nodes or for none. It fails when a failover or a redirection sends it to a node "
            "that differs.",
        )


def valid_for(certificate: Certificate, host: str) -> bool:
    """Whether the certificate is for this address or name; ``*.example.com`` covers one label."""
    try:
        wanted = ipaddress.ip_address(host)
    except ValueError:
        return any(
            fnmatchcase(host.lower(), name.lower()) and name.count(".") == host.count(".")
            for name in certificate.names
        )
    for name in certificate.names:
        try:
            if ipaddress.ip_address(name) == wanted:
                return True
        except ValueError:
            continue
    return False


_EXPIRY_WARNING = timedelta(days=30)


@rule("certificate-expiring", "warning")
def certificate_expiring(checkup: Checkup) -> Iterator[Issue]:
    for address, visit in checkup.visits.items():
        certificate = visit.certificate
        if certificate is None or certificate.not_after - checkup.time > _EXPIRY_WARNING:
            continue
        node = checkup.at(address)
        ended = certificate.not_after <= checkup.time
        when = f"{certificate.not_after:%Y-%m-%d %H:%M} UTC"
        yield Issue(
            node.name if node else str(address),
            f"its certificate {'expired' if ended else 'expires'} on {when}, issued by {certificate.issuer}",
            "redkeep apply renews it"
            if checkup.spec
            else (
                "issue a new certificate, replace the old files, and load it without a restart:",
                cli(checkup, node, "CONFIG", "SET", "tls-cert-file", "FILE")
                if node
                else "CONFIG SET tls-cert-file FILE",
            ),
            severity="error" if ended else None,
        )
