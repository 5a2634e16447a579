"""The settings with which TLS clients can reconnect, while the Cluster bus resumes no session of theirs.

With ``tls-session-caching no``, a server sets no session ID context (tlsConfigure in tls.c), but still issues tickets.
OpenSSL then aborts a resumed handshake wherever certificates are requested. That closes the bus. It also breaks
clients, unless ``tls-auth-clients`` is ``no``.
"""

from __future__ import annotations

from collections.abc import Sequence

from redkeep.doctor.rulehelpers.commands import set_on_each
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node


def caching_opens_bus(node: Node) -> bool:
    has_tls_bus = all(node.setting(name) == "yes" for name in ("cluster-enabled", "tls-cluster"))
    return (
        has_tls_bus
        and node.setting("tls-auth-clients") in ("no", "optional")
        and node.setting("tls-port") != "0"
    )


def closed_bus_fix(checkup: Checkup, nodes: Sequence[Node]) -> tuple[str, ...]:
    """An optional certificate keeps no client out, so it matters only if it selects the user."""
    if checkup.spec:
        return (Run("apply"),)
    optional = [node for node in nodes if node.setting("tls-auth-clients") == "optional"]
    if any(node.setting("tls-auth-clients-user") not in (None, "off") for node in optional):
        return (
            tr(
                "give every client a certificate, then set both tls-session-caching and tls-auth-clients to yes"
            ),
        )
    caching = [node for node in nodes if node.setting("tls-session-caching") == "yes"]
    advice = tr(
        "stop asking clients for optional certificates, or those that resume a session fail to connect:"
    )
    return (
        *([advice] if optional else []),
        *set_on_each(checkup, optional, "tls-auth-clients", "no"),
        *set_on_each(checkup, caching, "tls-session-caching", "no"),
    )
