"""Rules on what a server remembers for its clients: subscriptions, and the keys that they cache. No key shows this."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.memoryusers import subscriptions_text, tracking_text
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup


@rule("subscriptions-leaking", "warning", needs=("load",))
def subscriptions_leaking(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, _ in checkup.servers:
        if evidence := subscriptions_text(node):
            fix = tr(
                "let the application send UNSUBSCRIBE for each channel that it no longer needs. Until then, restart it "
                "now and then: the server forgets the subscriptions of a closed connection"
            )
            yield FindingDraft(node.name, evidence, fix)


@rule("tracking-table-large", "warning")
def tracking_table_large(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, _ in checkup.servers:
        if evidence := tracking_text(node):
            fix = tr(
                "let clients keep their connections open, and track fewer keys (CLIENT TRACKING with OPTIN), or none "
                "(BCAST). To shrink the table, lower tracking-table-max-keys in small steps: a large step blocks the server"
            )
            yield FindingDraft(node.name, evidence, fix)
