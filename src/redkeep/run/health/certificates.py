"""Whether the certificates on the hosts are valid, and will stay so."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.health import Condition
from redkeep.model.topology import Observed
from redkeep.planning.desired import Desired

#: Warn if a certificate expires within this time. ``apply`` renews certificates earlier than that.
_EXPIRY_WARNING = timedelta(days=14)


def certificate_conditions(desired: Desired, observed: Observed) -> Iterator[Condition]:
    title = tr("the certificates are valid")
    for name, facts in observed.facts.items():
        if not facts.certificates:
            continue
        from cryptography import x509  # slow to import

        try:
            certificates = x509.load_pem_x509_certificates(facts.certificates.encode())
        except ValueError:
            text = tr(
                "{host}: a certificate file cannot be read; {apply} replaces it",
                host=name,
                apply=Run("apply"),
            )
            yield Condition("deployment", title, "unknown", text, Run("apply"))
            continue
        end = min(c.not_valid_after_utc for c in certificates)
        if end < datetime.now(UTC):
            text = tr(
                "{host}: a certificate has expired on {end:%Y-%m-%d}; {apply} replaces it",
                host=name,
                end=end,
                apply=Run("apply"),
            )
            nodes = frozenset(node.name for node in desired.on(name))
            yield Condition("deployment", title, "no", text, Run("apply"), stops=nodes)
        elif end - datetime.now(UTC) < _EXPIRY_WARNING:
            text = tr(
                "{host}: a certificate expires on {end:%Y-%m-%d}; {apply} replaces it",
                host=name,
                end=end,
                apply=Run("apply"),
            )
            yield Condition("deployment", title, "no", text, Run("apply"))
