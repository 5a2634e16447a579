"""Shows what apply would do and why, and which failures the result survives. Changes nothing."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from redkeep.model.finding import Finding
from redkeep.model.topology import Role, Unreachable
from redkeep.model.values import Value
from redkeep.planning.applications import application_changes
from redkeep.planning.capacity import check_room, evictions, memory_overflows
from redkeep.planning.hostfiles.acl import publishing_note
from redkeep.planning.identity import check_identity, identities, stored_membership
from redkeep.planning.placing.networks import with_network_zones
from redkeep.planning.placing.placement import unused_hosts
from redkeep.planning.placing.safety import check_firewall, check_passwordless
from redkeep.planning.placing.secgroup import InboundRule, open_ports_warning, security_group_rules
from redkeep.planning.placing.survival import Survival, refusal, survives
from redkeep.planning.planner import plan as whole_plan
from redkeep.planning.removal import check_leaving_nodes, unreachable_host_notes
from redkeep.planning.scaling import TransferSize, sync_size, total_move_size
from redkeep.planning.switchover import suggestions
from redkeep.planning.takeover import check_takeover
from redkeep.planning.upgrade import suggested_restarts
from redkeep.run.deployment import Deployment, State
from redkeep.run.opening import open_deployment
from redkeep.run.preconditions import check_adopted, check_hosts
from redkeep.run.removed import contact_removed
from redkeep.run.rotation import rotation_lines
from redkeep.run.secretsfile import CA
from redkeep.run.unfinished import restarts_left, unfinished_lines
from redkeep.usecases.preflight import run_preflight

if TYPE_CHECKING:
    from cryptography.x509 import Certificate

    from redkeep.model.events import Approve
    from redkeep.model.plan import Plan
    from redkeep.model.spec import Spec


class PlanReport(Value):
    """A plan with the information that the user needs to approve it."""

    spec: Spec
    plan: Plan
    survives: tuple[Survival, ...]
    rules: tuple[InboundRule, ...]
    address_reason: str
    tls: str
    clear_text: tuple[str, ...]
    #: addresses that the file does not name, and where they were found
    detected_addresses: tuple[str, ...]
    notes: tuple[str, ...]
    suggestions: tuple[str, ...]
    #: changes that applications must adapt to
    applications: tuple[str, ...]
    #: estimated data to move between shards, and to copy to new replicas
    moves: TransferSize
    copies: TransferSize
    #: new deployments only: each shard's servers, initial primary first
    shards: tuple[tuple[str, ...], ...] = ()
    #: new deployments only
    sentinels: tuple[str, ...] = ()
    #: hosts that left the deployment and still have their old servers, which ``apply`` stops first
    old_servers: tuple[str, ...] = ()
    #: preflight findings; set only by ``plan``, since ``apply`` runs the checks itself
    problems: tuple[Finding, ...] = ()

    @property
    def open_to_all(self) -> str:
        return open_ports_warning(self.spec, self.rules)

    @property
    def blocked(self) -> bool:
        return any(f.severity == "error" for f in self.problems)

    def as_json(self) -> dict[str, Any]:
        return {
            "steps": [s.as_json() for s in self.plan],
            **self.as_dict("survives", "suggestions", "applications", "moves", "copies"),
            "addresses": self.address_reason,
            **self.as_dict("tls", "clear_text"),
            "security_group": [r.as_json() for r in self.rules],
            "notes": [*self.detected_addresses, *self.notes],
            **self.as_dict("problems"),
        }


async def plan(spec: Spec, file: Path, *, approve: Approve, adopt: str | None = None) -> PlanReport:
    """Observes all hosts and nodes, and returns the plan. Raises the same errors as ``apply`` before its first step."""
    async with (
        open_deployment(spec, file, keep=False, approve=approve, adopt=adopt) as deployment,
        contact_removed(deployment) as removed,
    ):
        state = await observe_with_restarts(deployment)
        deployment.require_all(state)
        check_applicable(deployment, state)
        if risk := refusal(spec, deployment.placement):
            raise risk
        check_passwordless(spec, state.addresses)
        check_firewall(state.desired, state.observed.hosts, state.addresses)
        report = plan_report(deployment, state, tuple(await removed.returned(state)))
        problems = [*await run_preflight(deployment, state, report.plan), *_unresponsive(state, report.plan)]
        return replace(report, problems=tuple(problems))


async def observe_with_restarts(deployment: Deployment) -> State:
    """Observes the deployment, and adds the remaining nodes of an interrupted restart to the desired state."""
    state = await deployment.observe()
    if left := restarts_left(deployment.unfinished, state.observed):
        deployment.to_restart = left
        state = await deployment.observe()
    return state


def plan_report(deployment: Deployment, state: State, returned: Sequence[str] = ()) -> PlanReport:
    """``returned``: hosts that the file does not name, and that still have their old servers."""
    spec = deployment.spec
    steps = whole_plan(state.desired, state.observed)
    roles = _roles(state, steps)
    engine = deployment.expected_engine
    notes = [*_kernel_notes(state), *_port_notes(state), *deployment.vault.notes]
    notes += unreachable_host_notes(state.desired, state.observed)
    # released servers run without an identity file
    existing = stored_membership(state.observed.hosts) is not None or bool(state.observed.views)
    if existing and not identities(state.observed.hosts) and not state.observed.adopted:
        notes.append("these servers run without Redkeep (redkeep release): redkeep apply operates them again")
    old_servers = (*deployment.returned_hosts, *returned)
    notes += [
        f"{host} could not be reached when it was removed from the deployment: apply stops its old servers first, and "
        "keeps their data"
        for host in old_servers
    ]
    if steps and spec.backup and spec.backup.every:
        why = (
            f"persistence: {spec.persistence}"
            if not spec.aof
            else f"{engine} cannot back up individual writes"
        )
        notes.append(
            "backup: servers keep an append-only file, and new writes are backed up every minute"
            if spec.stores_writes(engine)
            else f"backup: snapshots only ({why}). Losing all hosts loses the writes since the last snapshot"
        )
    notes += rotation_lines(deployment.secrets_file)
    notes += _ca_renewal_notes(deployment, state)
    if unused := unused_hosts(with_network_zones(spec, state.observed.hosts), deployment.placement):
        notes.append(unused)
    if evicted := evictions(memory_overflows(state.desired, state.observed)):
        notes.append(evicted.what)
    if warning := engine.warning():
        notes.append(warning)
    if spec.mode == "sentinel" and (limit := publishing_note(engine)):
        notes.append(limit)
    return PlanReport(
        spec=spec,
        plan=steps,
        survives=survives(
            with_network_zones(deployment.spec, state.observed.hosts), deployment.placement, roles or None
        ),
        rules=security_group_rules(spec, deployment.placement, state.addresses),
        address_reason=state.addresses.why,
        tls=f"{'on' if state.tls.on else 'off'}: {state.tls.why}",
        clear_text=state.tls.clear_text,
        detected_addresses=tuple(state.addresses.notes),
        notes=tuple(notes),
        suggestions=(
            *filter(None, [state.addresses.suggestion]),
            # while servers are taken over, the last step is a switchover
            *suggestions(
                state.desired,
                state.observed,
                () if state.observed.adopted else deployment.unfinished.switchover,
            ),
            *unfinished_lines(deployment.unfinished, state.observed),
            *suggested_restarts(state.desired, state.observed),
        ),
        applications=application_impact(deployment, state, steps),
        old_servers=old_servers,
        moves=total_move_size(state.desired, state.observed),
        copies=sync_size(state.desired, state.observed, steps),
        shards=() if existing else tuple(tuple(n.name for n in s) for s in deployment.placement.shards),
        sentinels=() if existing else tuple(n.name for n in deployment.placement.sentinels),
    )


def application_impact(deployment: Deployment, state: State, plan: Plan) -> tuple[str, ...]:
    """Returns the changes that applications must adapt to. Omits a rotation in progress, which was already approved."""
    rotating = deployment.secrets_file.phases
    lines = application_changes(state.desired, state.observed, plan, rotating=rotating)
    authorities = _authorities(state)
    if CA in rotating or not authorities or any(a.public_key() == b.public_key() for a, b in authorities):
        return lines  # a single host with another CA was restored from an old copy; applications are fine
    return (*lines, f"applications need the new CA file: {deployment.vault.ca_file}")


def check_applicable(deployment: Deployment, state: State) -> None:
    """Raises ``RefusedError`` or ``SpecError`` if the deployment file cannot be applied to what runs now."""
    check_hosts(state)
    check_takeover(state.desired, state.observed)
    check_adopted(deployment, state)
    check_identity(state.desired, state.observed, state.identity)
    check_leaving_nodes(state.desired, state.observed)
    instead = "add more shards" if state.desired.spec.mode == "cluster" else "undo the edit"
    check_room(memory_overflows(state.desired, state.observed), where=str(deployment.file), instead=instead)


def _roles(state: State, plan: Plan) -> dict[str, Role]:
    """Returns each node's role after the plan has run; empty if no node answers."""
    roles: dict[str, Role] = {n: v.role for n, v in state.observed.views.items()}
    if not roles:
        return {}
    starting = {s.node for s in plan if s.action == "start"}
    roles |= {n.name: n.initial_role for n in state.desired.nodes if n.name in starting}
    for step in plan:
        if step.action == "switchover":
            roles |= {step.args["from"]: "replica", step.args["to"]: "primary"}
    return roles


def _unresponsive(state: State, plan: Plan) -> Iterator[Finding]:
    """Yields a warning for each node that may be running but does not answer, so that its steps cannot be planned."""
    starting = {s.node for s in plan if s.action in ("start", "start-anew", "restart")}
    for node in state.desired.nodes:
        view = state.observed.nodes.get(node.name)
        if isinstance(view, Unreachable) and not view.refused and node.name not in starting:
            yield Finding(
                rule="plan-silent",
                severity="warning",
                subject=node.name,
                evidence=f"it does not answer: {view.reason}",
                why="the plan for this node is unknown until it answers",
                fix="run redkeep check",
            )


def _authorities(state: State) -> list[tuple[Certificate, Certificate]]:
    """Returns (current CA, desired CA) for each host with TLS."""
    pairs = []
    for name, facts in state.observed.facts.items():
        host = state.desired.hosts.get(name)
        wanted = next((f.content for f in host.files if f.path == host.layout.ca), b"") if host else b""
        if wanted and facts.certificates:
            from cryptography import x509

            with suppress(ValueError):  # a damaged file
                now = x509.load_pem_x509_certificate(facts.certificates.encode())
                pairs.append((now, x509.load_pem_x509_certificate(wanted)))
    return pairs


def _ca_renewal_notes(deployment: Deployment, state: State) -> list[str]:
    """Returns a note if the CA certificate is renewed, because the applications' copies of the old one expire."""
    for old, new in _authorities(state):
        if old != new and old.public_key() == new.public_key():
            path = deployment.vault.ca_file
            return [
                f"the CA file is renewed: give applications the new {path}. The old CA expires on "
                f"{old.not_valid_after_utc:%Y-%m-%d}"
            ]
    return []


def _port_notes(state: State) -> list[str]:
    """Warns about hosts without the firewall that stops local users from taking a server's port."""
    return [
        f"{name}: nft does not work there. While a server is stopped, any user of that host can listen on its port and gets "
        "the passwords that are sent to it. Install nftables there, or use an engine with TLS"
        for name, facts in state.observed.facts.items()
        if facts.root and facts.systemd and "nft" not in facts.tools
        if not state.tls.on
    ]


def _kernel_notes(state: State) -> list[str]:
    """Warns about kernel settings that should change but are read-only, as in a container."""
    notes = []
    for name, facts in state.observed.facts.items():
        if (
            facts.kernel.get("vm.overcommit_memory") == "0"
            and "vm.overcommit_memory:read-only" in facts.kernel
        ):
            notes.append(
                f"{name}: vm.overcommit_memory is 0, and Redkeep cannot change it. Snapshots may fail when memory is low"
            )
    return notes
