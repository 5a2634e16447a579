"""Whether the certificates on the hosts are valid, and will stay so."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.health import Advice, Condition
from redkeep.model.topology import Observed
from redkeep.planning.desired import Desired

#: Warn if a certificate expires within this time. ``apply`` renews certificates earlier than that.
_EXPIRY_WARNING = timedelta(days=14)


def certificate_conditions(desired: Desired, observed: Observed) -> Iterator[Condition]:
    title = tr("the certificates are valid")
    advice = (Advice(tr("To replace it"), Run("apply")),)
    for name, facts in observed.facts.items():
        if not facts.certificates:
            continue
        from cryptography import x509  # slow to import

        try:
            certificates = x509.load_pem_x509_certificates(facts.certificates.encode())
        except ValueError:
            fact = tr("{host}: a certificate file cannot be read", host=name)
            yield Condition("deployment", title, "unknown", "certificate-due", fact, advice)
            continue
        end = min(c.not_valid_after_utc for c in certificates)
        if end < datetime.now(UTC):
            fact = tr("{host}: a certificate has expired on {end:%Y-%m-%d}", host=name, end=end)
            nodes = frozenset(node.name for node in desired.on(name))
            yield Condition("deployment", title, "no", "certificate-expired", fact, advice, stops=nodes)
        elif end - datetime.now(UTC) < _EXPIRY_WARNING:
            fact = tr("{host}: a certificate expires on {end:%Y-%m-%d}", host=name, end=end)
            yield Condition("deployment", title, "no", "certificate-due", fact, advice)
