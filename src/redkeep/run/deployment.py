"""A deployment opened for work: its file, its secrets, its hosts, and the look that plans are made from."""

from __future__ import annotations

import asyncio
import os
import ssl
from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from redkeep.errors import HostUnreachable, RefusedError, SpecError
from redkeep.hosts.facts import Look
from redkeep.hosts.sessions import reach
from redkeep.model.engine import Engine, EngineWant, Installed, Version
from redkeep.model.spec import Spec
from redkeep.model.topology import HostFacts, NodeView, Observed, Unreachable
from redkeep.model.values import Value
from redkeep.planning.compose import HostCertificate, Parts, compose
from redkeep.planning.desired import Desired
from redkeep.planning.hostfiles.acl import ADMIN, APP, Secrets, users_to_keep
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.identity import (
    Identity,
    decided,
    identities,
    memory_of,
    returned,
    without_old_servers,
)
from redkeep.planning.placing.addresses import AddressPlan, TlsDecision, addresses, decide_tls
from redkeep.planning.placing.lineup import Lineup, Seen, lineup, seen_of
from redkeep.planning.placing.networks import zoned
from redkeep.planning.placing.placement import Placement, host_of
from redkeep.planning.provision import gone
from redkeep.planning.replication import current_primary
from redkeep.planning.switchover import writable
from redkeep.planning.takeover import listening
from redkeep.planning.upgrade import runs_for_now
from redkeep.run import adopting, engines, members
from redkeep.run.fleet import Fleet
from redkeep.run.hostrecord import Record, newer
from redkeep.run.journal import Journal
from redkeep.run.lock import locked
from redkeep.run.passwords import secrets_of
from redkeep.run.rotation import advance, for_hosts, under_way
from redkeep.run.secretsfile import CA, Contents
from redkeep.run.unfinished import Unfinished
from redkeep.run.vault import Vault
from redkeep.wire.client import Login
from redkeep.wire.tls import client_context


class State(Value):
    """One look at everything, with what follows from it."""

    observed: Observed
    installed: Mapping[str, Installed]
    addresses: AddressPlan
    tls: TlsDecision
    desired: Desired
    identity: Identity


@dataclass
class Deployment:
    """Made by ``opening.opened``. Reads only, unless its vault may ``keep`` what it makes."""

    spec: Spec
    file: Path
    vault: Vault
    contents: Contents
    secrets: Secrets
    lineup: Lineup
    fleet: Fleet
    systemd: bool
    keep: bool
    unfinished: Unfinished
    #: a demo: nothing of it may stay behind, so the bundled server is used where it is
    temporary: bool = False
    #: node -> the run ID of the process that is to be restarted
    renew: Mapping[str, str] = field(default_factory=dict)
    #: hosts that the file does not name and whose removal the operator confirmed by name
    confirmed: frozenset[str] = frozenset()
    #: hosts that the operator declared lost for good
    lost: frozenset[str] = frozenset()
    #: hosts that only other hosts name: they are not connected to
    unasked: set[str] = field(default_factory=set)
    #: hosts that still have servers of before they were taken out of the file; they are planned for as if they had none
    returned: dict[str, HostFacts] = field(default_factory=dict)
    #: former hosts whose old servers were stopped now
    cleaned: set[str] = field(default_factory=set)
    #: it was set up by hand, and is taken over (``planning/takeover.py``)
    takes_over: bool = False
    _facts: dict[str, HostFacts | Unreachable] = field(default_factory=dict)
    _installed: dict[str, Installed] = field(default_factory=dict)
    _primary: tuple[str, int] | None = None
    _seen: dict[str, Seen] = field(default_factory=dict)
    _pki: Any = None
    _expected: Engine = field(default_factory=lambda: Engine("redis", Version(7, 0)))

    @property
    def placement(self) -> Placement:
        return self.lineup.placement

    @property
    def layout(self) -> Layout:
        return self.fleet.layout

    @property
    def want(self) -> EngineWant:
        engine = self.spec.engine
        path = engine.path
        if path and (engine.source == "tarball" or self.spec.is_local):
            # links stay as they are: what a server is follows from its name
            path = os.path.abspath(self.file.parent / os.path.expanduser(path))  # noqa: PTH100, PTH111
        return EngineWant(engine.flavor, engine.source, engine.version, path, in_place=self.temporary)

    def remember(self) -> None:
        """From now on passwords and certificates are kept. Raises ``RefusedError`` where another command was faster."""
        if not self.keep or self.vault.contents() != self.contents:
            self.vault.adopt(self.contents)
            self.keep, self._pki = True, None
        if phase := self.contents.phases.get(CA):
            from redkeep.run.pki import Pki

            Pki(self.vault).change_authority(phase, datetime.now(UTC))

    def take(self, contents: Contents) -> None:
        """Other passwords count from now on. They are kept with the next ``remember``."""
        self.contents = contents
        self.secrets = secrets_of(contents, auth=self.spec.auth == "password")

    @property
    def rotating(self) -> bool:
        """Passwords or the CA are being changed, and that does not wait for applications."""
        return bool(under_way(self.contents))

    def next_passwords(self) -> bool:
        """The next state of a rotation, kept before anything is done; ``False`` where nothing is left to do."""
        contents = advance(self.contents)
        if contents is None:
            return False
        same = for_hosts(contents) == for_hosts(self.contents)
        self.take(contents)
        self.remember()
        return not same

    async def check_passwords(self) -> None:
        """Under the lock: raises ``RefusedError`` where passwords or the CA were changed since we read them."""
        if self.keep and (
            self.vault.contents() != self.contents
            or await newer(self.vault, self.fleet.answering, self.layout) is not None
        ):
            raise RefusedError(
                "another command changed the passwords or certificates of this deployment meanwhile",
                where=str(self.file),
                next="run the same command again",
            )

    @asynccontextmanager
    async def locked(self, command: str, hosts: Collection[str] | None = None) -> AsyncIterator[None]:
        """No other command changes these hosts (all of the file that answer) meanwhile. What was begun and not finished is
        read anew, since another command may have changed it before."""
        names = [
            h.name for h in self.spec.hosts if h.name in (self.fleet.answering if hosts is None else hosts)
        ]
        async with locked([(self.fleet.hosts[n], self.layout.base) for n in names], purpose=command):
            await self.unfinished.read()
            yield

    def journal(self, command: str) -> Journal:
        return Journal(self.vault.folder / "journal.jsonl" if self.keep else None, command)

    async def look(self, *, hosts: bool = True, engine: bool = True) -> State:
        """Asks every host (unless told that nothing there changed) and every node, at the same time.

        ``engine``: where hosts are asked, also which server is installed there.
        Raises ``HostUnreachable`` naming every host that could not be asked.
        """
        if self.takes_over and not self._facts:
            await adopting.wait_for_earlier(self.fleet.answering, self.spec.name)
        if hosts or not self._facts:
            await self._look_at_hosts(engine=engine or not self._installed)
        else:  # servers write their roles to their files at any time, and these were read earlier
            self._facts = {
                name: replace(f, follows={}) if isinstance(f, HostFacts) else f
                for name, f in self._facts.items()
            }
        await self._line_up()
        expected = self.expected
        plan = self._addresses(expected)
        before = decided(self._facts)
        wanted = decide_tls(self.spec, plan, expected, before)
        # servers go on as they are: apply refuses a file that wants something else
        tls = replace(wanted, on=before.tls) if before else wanted
        certificates = self._certificates(plan) if tls.on else {}
        self._log_in(certificates, tls=tls.on)
        parts = self._parts(plan, wanted, certificates, tls=tls.on)
        desired = compose(parts)
        self.fleet.logins = dict.fromkeys(self._old, Login(APP, self.secrets.app or ""))
        # a node that was never made there is not asked: another program may listen, and would get our password
        views = await self.fleet.views(
            node
            for node in desired.everyone
            if not isinstance(facts := self._facts[node.host], HostFacts)
            or Path(node.paths.folder).name in facts.set_up
            or node.name in self._old
        )
        old_nodes = [n for n in desired.everyone if n.name in self._old]
        views = await adopting.with_commands(self.fleet, old_nodes, views)
        self.fleet.hang_up()
        self._seen = seen_of(
            self.lineup, views, {n.name for n in desired.leaving if gone(n, Observed(self._facts, {}))}
        )
        if await self._line_up():  # which nodes leave depends on their roles
            parts = self._parts(plan, wanted, certificates, tls=tls.on)
            desired = compose(parts)
        missing = Unreachable("not started", refused=True)
        old = await adopting.services(self.fleet.hosts, {n: views[n] for n in self._old if n in views})
        observed = Observed(self._facts, {n.name: views.get(n.name, missing) for n in desired.everyone}, old)
        # by the file, and by what its hosts remember: a file whose mode changed says nothing about what runs
        modes = {self.spec.mode, *(i.mode for i in identities(self._facts).values())}
        if "cluster" not in modes and any(isinstance(v, NodeView) for v in views.values()):
            # with two primaries, planning refuses later; status must still be able to show them
            with suppress(RefusedError):
                self._primary = current_primary(desired, observed).announced
        running = runs_for_now(self.want, self._installed, observed)
        found = replace(
            parts,
            primary=self._primary,
            running={n: e for n, e in running.items() if n not in self.renew},
            others=users_to_keep(desired.everyone, self._facts, views),
        )
        if found != parts:
            desired = compose(found)
        return State(observed, self._installed, plan, tls, desired, parts.identity)

    async def _line_up(self) -> bool:
        """Who stays, comes and leaves. Where that is not what the last look assumed, hosts are asked about the rest.

        Returns whether it is another one than before.
        """
        # a host that has been taken out of the file has no say any more
        facts = {h.name: self._facts[h.name] for h in self.spec.hosts}
        memory = memory_of(facts) or (listening(self.spec, facts, self._seen) if self.takes_over else None)
        found = lineup(zoned(self.spec, self._facts), memory, self._seen)
        if found == self.lineup:
            return False
        self.lineup = found
        unknown = {h: e for h, e in found.entries.items() if h not in self.fleet.hosts}
        seen = members.read(self.vault).hosts if unknown else {}
        named = self.confirmed - self.lost  # a lost host is not called where another host says that it is
        trusted = {
            h: e for h, e in unknown.items() if e.get("entry") and (h in named or e["entry"] == seen.get(h))
        }
        if trusted:
            self.fleet.join(await reach(trusted, self.vault.root))
        for host in unknown.keys() - trusted.keys():
            self.unasked.add(host)
            reason = "not asked: no deployment file on this computer names it"
            self.fleet.failed[host] = HostUnreachable(reason)
        await self._look_at_hosts(engine=False)
        return True

    @property
    def _old(self) -> frozenset[str]:
        """Nodes that still run as they were set up by hand."""
        return adopting.old_nodes(self.lineup, self.layout, self._facts) if self.takes_over else frozenset()

    def _identity(self, plan: AddressPlan, tls: TlsDecision) -> Identity:
        found = Identity.of(self.spec, self.lineup, self.contents.deployment_id, plan, tls=tls.on)
        lost = [h for h in self.lineup.entries if isinstance(self._facts[h], Unreachable)]
        return found.after(identities(self._facts).values(), lost, self.cleaned)

    async def _look_at_hosts(self, *, engine: bool) -> None:
        """Facts, engines, and connections to servers that may be there, in as few round trips as possible."""
        names = (*(h.name for h in self.spec.hosts), *self.lineup.entries)
        wanted = {name: self._wanted(name) for name in names}
        first = not self._facts
        ours = {h.name: self.fleet.hosts[h.name] for h in self.spec.hosts if h.name not in self.fleet.failed}
        self._facts, early, _ = await asyncio.gather(
            self.fleet.facts(wanted),
            engines.find_all(ours if engine else {}, self.want),
            self.fleet.dial(self.placement.nodes if first else ()),
        )
        self.returned = returned(self._facts, self.confirmed | members.removed_here(self.vault))
        self._facts |= {name: without_old_servers(name, facts) for name, facts in self.returned.items()}
        if engine:
            self._installed = early or await engines.find_all(ours, self.want, self._facts) or {}
        if not self._installed:
            self._expected = await engines.expected(self.want) or engines.presumed(self.want)

    def _addresses(self, expected: Engine) -> AddressPlan:
        """An address that is missing because its host could not be asked is no fault of the file."""
        try:
            return addresses(self.spec, self._facts, expected, decided(self._facts))
        except SpecError as error:
            self._require(self._facts)
            error.where = f"{self.file}: {error.where}"
            raise

    def require_all(self, state: State) -> None:
        """Raises ``HostUnreachable`` for hosts that could not be asked: nothing is planned around a gap."""
        writes = writable(state.desired, state.observed)
        self._require(
            state.observed.hosts, "applications can write" if writes else "applications probably cannot write"
        )

    def _require(self, hosts: Mapping[str, HostFacts | Unreachable], writes: str = "") -> None:
        named = {h.name for h in self.spec.hosts}
        lost = {n: f for n, f in hosts.items() if isinstance(f, Unreachable) and n in named}
        if not lost:
            return
        first = self.fleet.silent.get(next(iter(lost)))
        one = first if len(lost) == 1 else None
        reasons = "; ".join(f"{n} ({f.reason})" for n, f in list(lost.items())[:6])
        what = one.what if one else f"{len(lost)} of {len(hosts)} hosts cannot be reached: {reasons}"
        where = one.where if one else f"{self.file}: hosts"
        hint = first.next if first and first.next else "start them, then run this again"
        if identities(hosts):  # the deployment exists, and can go on without them
            what += f"; {writes}" if writes else ""
            hint += (
                f". If {' and '.join(lost)} will not come back, take {'it' if one else 'them'} out of the deployment file, "
                f"then: redkeep apply {' '.join(f'--lost {name}' for name in lost)}"
            )
        raise HostUnreachable(what, where=where, next=hint)

    @property
    def expected(self) -> Engine:
        """The engine on the hosts; before it is installed, what the source is known or expected to bring.

        With several versions the oldest counts: what it lacks cannot be used.
        """
        found = [i.engine for i in self._installed.values()]
        if found:
            return min(found, key=lambda e: e.version)
        return self._expected

    def _wanted(self, host: str) -> Look:
        layout = self.layout
        nodes = [layout.node(n.port, sentinel=n.kind == "sentinel") for n in self.lineup.on(host)]
        files = [*layout.files, *(file for node in nodes for file in node.files)]
        present = [p for n in nodes for p in (n.data, n.own, n.members)]
        units = [n.unit for n in nodes] + [layout.firewall_unit]
        return Look(layout.base, files, present, units, [n.folder for n in nodes], self.systemd)

    def _certificates(self, plan: AddressPlan) -> dict[str, HostCertificate]:
        if not self.keep and not (self.vault.read("pki/ca.crt") and self.vault.read("pki/ca.key")):
            return {}  # a plan writes nothing: certificates are made when it is carried out
        from redkeep.run.pki import Pki, certificate_names

        self._pki = self._pki or Pki(self.vault, keep=self.keep)
        pki, now = self._pki, datetime.now(UTC)
        found = {}
        for host in self.spec.hosts:
            its = plan[host.name]
            if not its.announce or isinstance(self._facts[host.name], Unreachable):
                continue  # which addresses a silent host has is not known for sure: its certificate stays as it is
            names = certificate_names(its.announce, its.client_announce, its.private, its.public, host.name)
            found[host.name] = pki.certificate(host.name, names, now)
        return found

    def _log_in(self, certificates: Mapping[str, HostCertificate], *, tls: bool) -> None:
        """Management trusts a server by the certificate that lies on its host, which was read over SSH. A server may
        still have the one before: the same authority issued it, for the same host."""
        self.fleet.login = Login(ADMIN, self.secrets.admin)
        ca = next((c.ca for c in certificates.values()), b"")
        self.fleet.tls = client_context(ca) if ca else None
        self.fleet.own_tls = {}
        for name, facts in self._facts.items() if tls else ():
            if isinstance(facts, HostFacts) and facts.certificates:
                with suppress(ssl.SSLError, ValueError):  # damaged files: then the deployment's CA has to do
                    self.fleet.own_tls[name] = client_context(ca + facts.certificates.encode(), names=True)

    def _parts(
        self,
        plan: AddressPlan,
        wanted: TlsDecision,
        certificates: Mapping[str, HostCertificate],
        *,
        tls: bool,
    ) -> Parts:
        """What is known before the nodes are asked."""
        known = {name: facts for name, facts in self._facts.items() if isinstance(facts, HostFacts)}
        old = set(map(host_of, self._old))
        return Parts(
            spec=self.spec,
            lineup=self.lineup,
            addresses=plan,
            tls=tls,
            secrets=self.secrets,
            identity=self._identity(plan, wanted),
            layout=self.layout,
            want=self.want,
            expected=self.expected,
            installed=self._installed,
            certificates=certificates,
            systemd=self.systemd,
            primary=self._primary,
            secrets_file=Record.of(self.vault, self.contents).to_json(),
            renew=self.renew,
            lost=self.lost,
            backlog={name: int(f.kernel.get("net.core.somaxconn", "0")) for name, f in known.items()},
            # old servers run as another user, whom our firewall would not let answer
            nft=frozenset(name for name, f in known.items() if "nft" in f.commands and name not in old),
        )
