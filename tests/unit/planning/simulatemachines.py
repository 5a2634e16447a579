"""Adds data, addresses and disks to the world of simulate.py.

A replica copies whatever answers at its primary's address, if that server accepts its login. A node starts only if its
address leads to its machine. Nothing fails over by itself, which is the worst case for the planner.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from unittest.mock import patch

from redkeep.model.doctor.sentinelfile import saved_settings
from redkeep.model.plan import Step
from redkeep.model.slots import SLOTS, in_ranges, to_ranges
from redkeep.model.topology import Address, ClusterView, HostFacts, NodeView, ReplicaLine
from redkeep.planning import planner
from redkeep.planning.compose import ComposeInputs, compose
from redkeep.planning.derive import State, derive
from redkeep.planning.desired import Desired
from redkeep.planning.failover.successor import successor_steps
from redkeep.planning.identity import stored_membership
from redkeep.planning.network.readdress import has_lost_its_bind, is_down, is_set_up
from redkeep.planning.observation import Credentials
from redkeep.planning.placement.assignment import host_of, port_of
from redkeep.planning.placement.removal import check_leaving_nodes
from redkeep.planning.replication.replicas import current_primary
from redkeep.run.converge import ONE_BY_ONE

from . import simulate
from .simulate import Machine, Server, Setup, World

_COMPOSED: dict[tuple, Desired] = {}


def _compose(inputs: ComposeInputs) -> Desired:
    """Remembers results, as ``Setup.compose`` does, but for all cases of one test."""
    parts = (inputs.spec, inputs.membership, inputs.identity.text(), inputs.primary, inputs.maxmemory)
    key = (repr(parts), *(frozenset(each) for each in (inputs.installed, inputs.facts, inputs.common_logins)))
    key += (inputs.lost_hosts, *inputs.somaxconn.values())
    if key not in _COMPOSED:
        _COMPOSED[key] = compose(inputs)
    return _COMPOSED[key]


@dataclass
class Site:
    setup: Setup
    world: World
    #: host -> its private address, and the address at which the other nodes reach it
    addresses: dict[str, tuple[str, str]]
    #: server -> the writes that it has, as (shard, name)
    data: dict[str, frozenset] = field(default_factory=dict)
    store: frozenset = frozenset()
    has_read_store: bool = False
    #: node -> its last ``DesiredNode`` whose files were written
    written: dict = field(default_factory=dict)
    #: in a Cluster: replica -> the address that it connects to, and the servers whose disks are gone
    sources: dict[str, Address] = field(default_factory=dict)
    ghosts: tuple[Server, ...] = ()
    marks: dict[str, str] = field(default_factory=dict)
    #: Sentinel -> the addresses that it has dropped at its last reset
    forgotten: dict[str, list] = field(default_factory=dict)
    #: host -> the host from whose image it was made
    copies: dict[str, str] = field(default_factory=dict)

    def copy(self) -> Site:
        return replace(self, **{k: dict(v) for k, v in vars(self).items() if isinstance(v, dict)})

    @property
    def is_cluster(self) -> bool:
        return self.setup.spec.mode == "cluster"

    def change(self, name: str, **changes: object) -> None:
        self.world = self.world.with_server(name, **changes)

    def on(self, host: str) -> list[str]:
        return [name for name, s in self.world.servers.items() if host_of(name) == host and s.has_config]

    def running(self) -> dict[str, Server]:
        return {name: s for name, s in self.world.servers.items() if s.runs and not s.sentinel}

    # --- what the servers do by themselves ------------------------------------------------------------------

    def answering_at(self, address: tuple[str, int] | None) -> str | None:
        for name in self.running():
            private, reached_at = self.addresses[host_of(name)]
            if (reached_at, port_of(name)) == address and private in self.written[name].network.bind:
                return name
        return None

    def source_of(self, name: str) -> Address | None:
        server = self.world.servers[name]
        if self.is_cluster:
            return self.sources.get(name) if server.follows else None
        return Address(*server.primary) if server.primary else None

    def linked_to(self, name: str) -> str | None:
        source = self.answering_at(self.source_of(name))
        if source is None or self.source_of(source):
            return None
        user = self.world.servers[name].config["masteruser"]
        return source if any(line.split()[1] == user for line in self.world.servers[source].acl) else None

    def replicate(self) -> None:
        for name in self.running():
            if source := self.linked_to(name):
                self.data[name] = self.data.get(source, frozenset())

    def boot(self, host: str) -> None:
        self.world = self.world.with_machine(host, dead=False)
        for name in self.on(host):
            network = self.written[name].network
            private, reached_at = self.addresses[host]
            self.change(name, runs=private in network.bind and reached_at == network.announce)

    def power_off(self, host: str) -> None:
        self.world = self.world.with_machine(host, dead=True)
        for name in self.on(host):
            self.change(name, runs=False)

    def wipe(self, host: str) -> None:
        for name in self.on(host):
            self.forget_disk(name)
        self.world = replace(self.world, machines={**self.world.machines, host: Machine()})

    def forget_disk(self, name: str) -> None:
        self.ghosts += (replace(self.world.servers[name], runs=False),)
        self.world = replace(self.world, servers={**self.world.servers, name: Server()})
        for table in (self.data, self.written, self.sources, self.marks):
            table.pop(name, None)

    def promote(self, name: str) -> None:
        """Also the servers that are off follow it, as their gates would see to."""
        servers = self.world.servers
        new = servers[name]
        if not self.is_cluster:
            for other, server in servers.items():
                if server.has_config:
                    role = {
                        "watched" if server.sentinel else "primary": None if other == name else new.announced
                    }
                    self.change(other, **role)
            return
        if not new.follows:
            return
        old = next(s for s in (*servers.values(), *self.ghosts) if s.id == new.follows)
        self.change(name, follows="", slots=old.slots, epoch=self._next_epoch())
        for other, server in servers.items():
            if other != name and old.id in (server.id, server.follows):
                self.change(other, follows=new.id, slots=())
                self.sources[other] = new.announced

    def _next_epoch(self) -> int:
        return 1 + max(s.epoch for s in (*self.world.servers.values(), *self.ghosts))

    # --- the observation ------------------------------------------------------------------------------------

    def state(self) -> State:
        setup = self.setup
        seen = simulate._observation(setup, self.world)
        hosts = {n: self._facts(n, f) if isinstance(f, HostFacts) else f for n, f in seen.hosts.items()}
        hosts |= {n: replace(hosts[of], addresses=self.addresses[n][:1]) for n, of in self.copies.items()}
        nodes = {n: self._view(n, v) if isinstance(v, NodeView) else v for n, v in seen.nodes.items()}
        in_file = {host.name: hosts[host.name] for host in setup.spec.hosts}
        found = None if stored_membership(in_file) else stored_membership(hosts)
        seen = replace(seen, hosts=hosts, nodes=nodes, found_members=found)
        with patch("redkeep.planning.derive.compose", _compose):
            return derive(setup.spec, setup.request, Credentials("d-1", setup.secrets, b"secrets"), seen)

    def _facts(self, host: str, facts: HostFacts) -> HostFacts:
        nodes = [(self.written[name], self.world.servers[name]) for name in self.on(host)]
        sentinels = [node for node, _ in nodes if node.sentinel]
        used = frozenset(node.paths.name for node, server in nodes if server.started_once)
        folders = {path.split("/")[-2] for path in self.world.machines[host].folders}
        return replace(
            facts,
            addresses=self.addresses[host][:1],
            installed_as=host if nodes else "",
            used_folders=used,
            blank_folders=frozenset(folders - used),
            managed_files={
                f.path: f.content.decode()
                for node, _ in nodes
                for f in node.files
                if f.path == node.paths.managed
            },
            sentinel_binds={node.paths.folder: node.network.bind for node in sentinels},
            cluster_ids={node.paths.name: s.id for node, s in nodes if s.id and self.is_cluster},
            refills={
                str(port_of(name)): slots for name, slots in self.marks.items() if host_of(name) == host
            },
            sentinel_settings={
                node.paths.folder: saved_settings(node.initial_config.content.decode().splitlines())
                for node in sentinels
            },
        )

    def _view(self, name: str, view: NodeView) -> NodeView:
        if view.role == "sentinel":
            gone = self.forgotten.get(name, ())
            entries = (
                replace(e, replicas=tuple(a for a in e.replicas if a not in gone)) for e in view.monitored
            )
            return replace(view, announce=self.written[name].network.announce, monitored=tuple(entries))
        count = len(self.data.get(name, ()))
        return replace(
            view,
            keys=count,
            offset=count,
            primary=self.source_of(name),
            link_up=view.role == "primary" or bool(self.linked_to(name)),
            replicas=tuple(
                ReplicaLine(server.announced, "online", count, 0)
                for other, server in self.running().items()
                if self.linked_to(other) == name
            ),
            cluster=self._cluster_view(self.world.servers[name]) if self.is_cluster else None,
        )

    def _cluster_view(self, me: Server) -> ClusterView:
        known = [s for s in (*self.world.servers.values(), *self.ghosts) if s.id in me.known_ids]
        entries, taken = [], set()
        for server in sorted(known, key=lambda s: -s.epoch):
            there = self.answering_at(server.announced)
            flag = "fail" if there is None else "" if self.world.servers[there].id == server.id else "noaddr"
            flag = "myself" if server.id == me.id else flag
            slots = tuple(r for r in server.slots if r not in taken)
            taken.update(slots)
            address = None if flag == "noaddr" else server.announced
            entries.append(
                simulate._entry(self.world, server.id, flag, replace(server, slots=slots), address)
            )
        owned = sum(r.size for r in taken)
        return ClusterView(me.id, owned == SLOTS, owned, self._next_epoch(), tuple(entries))

    # --- apply ----------------------------------------------------------------------------------------------

    def apply(self) -> None:
        """Plans again after each stage, as a run after an interruption would."""
        state = self.state()
        assert state.outline.returned_hosts.keys() == self.copies.keys()
        self.copies.clear()
        check_leaving_nodes(state.desired, state.observed, [*successor_steps(state.desired, state.observed)])
        for _ in range(40):
            servers = {node.name: Server() for node in state.desired.all_nodes} | dict(self.world.servers)
            self.world = replace(self.world, servers=servers)
            if not (plan := planner.plan(state.desired, state.observed)):
                return
            stage = plan.stages[0]
            for step in stage.steps[:1] if stage.name in ONE_BY_ONE else stage.steps:
                self._run(state, step)
                self.replicate()
            state = self.state()
        raise AssertionError(f"the plan does not become empty: {sorted(plan.ids)}")

    def _run(self, state: State, step: Step) -> None:
        desired, name = state.desired, step.node
        match step.action:
            case "replace-primary" | "promote":
                self.promote(name)
            case "switchover":
                assert self.linked_to(step.args["to"]) == step.args["from"]
                self.promote(step.args["to"])
            case "readdress":
                self._readdress(state)
            case "refill":
                self.has_read_store = True
                self.data[name] = frozenset(w for w in self.store if w[0] == desired.node(name).shard)
                self.marks[name] = ",".join(map(str, step.args["slots"]))
                self._point_sentinels(desired.node(name).announced)
            case "reset-sentinel":
                self.forgotten[name] = [s.announced for s in self.world.servers.values() if not s.runs]
            case "claim-slots" | "assign-slots":
                self.change(name, slots=to_ranges(in_ranges(step.args["slots"])), epoch=self._next_epoch())
                self.marks.pop(name, None)
            case "meet":
                known = frozenset(i for server in self.running().values() for i in server.known_ids)
                for other in self.running():
                    self.change(other, known_ids=known)
            case "start" | "start-survivor":
                self._start(desired, step)
            case "remove-node":
                assert not self.world.servers[name].slots
                self.forget_disk(name)
                folders = self.world.machines[step.host].folders - {desired.node(name).paths.data}
                self.world = self.world.with_machine(step.host, folders=folders)
            case "tidy":
                self.written |= {node.name: node for node in desired.final.on(step.host)}
                self.world = simulate._tidy(self.setup, self.world, desired, step)
            case action:
                self.world = simulate._ACTIONS[action](self.setup, self.world, desired, step)
                if action in ("write-files", "restart"):
                    self.written[name] = desired.node(name)
                if action == "replicate":
                    self.sources[name] = desired.node(step.args["primary"]).announced

    def _start(self, desired: Desired, step: Step) -> None:
        name, network = step.node, self.written[step.node].network
        private, reached_at = self.addresses[step.host]
        assert (private in network.bind, reached_at) == (True, network.announce), "the gate would wait"
        if not self.world.servers[name].id:
            self.change(name, id=simulate._digest(f"{name} {len(self.ghosts)}")[:40])
        self.world = simulate._start(self.setup, self.world, desired, step)
        if not self.is_cluster:
            self.marks.pop(name, None)

    def _point_sentinels(self, address: Address) -> None:
        for name, server in self.world.servers.items():
            if server.watched:
                self.change(name, watched=address)

    def _readdress(self, state: State) -> None:
        desired, observed = state.desired, state.observed
        primary = None if self.is_cluster else current_primary(desired, observed)
        for node in desired.nodes:
            if is_set_up(desired, observed, node):
                stops = node.sentinel or is_down(node, observed) or has_lost_its_bind(node, observed)
                self._run(state, node.step("files", "write-files", ""))
                config = self.world.servers[node.name].config
                announced = {k: v for k, v in node.settings.items() if k.endswith("announce-ip")}
                self.change(node.name, runs=not stops, config={**config, **announced})
                if stops and (followed := self.world.servers[node.name].follows):
                    owner = (n for n in desired.servers if self.world.servers[n.name].id == followed)
                    self.sources[node.name] = next(owner).announced
        if primary:
            self.promote(primary.name)
