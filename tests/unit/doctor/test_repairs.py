"""Repairs that ``check --fix`` plans or skips, tested with hand-written node views."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from hashlib import sha256
from typing import Any

import pytest

from redkeep.doctor.repairs import Repair, RepairInput, Secret, machine_repairs, repairs, steps
from redkeep.doctor.repairs.base import AddressListed, LinkUp, SentinelReady
from redkeep.doctor.rulehelpers.logins import ReplicaLogin
from redkeep.doctor.rules import run_rules
from redkeep.model.checkup import Checkup, Details, HostView, Node, Visit
from redkeep.model.engine import Engine, Version
from redkeep.model.finding import Finding
from redkeep.model.process import ProcessFacts
from redkeep.model.slots import SlotRange
from redkeep.model.topology import (
    Address,
    ClusterNode,
    ClusterView,
    HostFacts,
    NodeView,
    ReplicaLine,
    SentinelEntry,
    SentinelPeer,
)
from redkeep.planning.analysis.trust import PasswordPolicy

STRONG = "a4f09c1be77d4c55b12f8e02d9c3a6e1"
OTHER = "0d7f61e5a8b94c2f9e33c7d1b6a2f480"
REDIS = Engine("redis", Version(7, 0, 15))
VALKEY = Engine("valkey", Version(9, 1, 2))
KNOWN = Visit("open", ping="NOAUTH Authentication required.", login="ok")
OPEN = Visit("open", ping="PONG", anonymous_info=True)


def node(
    host: str, port: int = 6379, *, engine: Engine = REDIS, details: Details | None = None, **view: Any
) -> Node:
    config = {"port": str(port), **view.pop("config", {})}
    info = {"tcp_port": str(port), "config_file": "/etc/redis.conf", **view.pop("info", {})}
    seen = NodeView("primary", engine, f"run-{host}-{port}", info, config)
    address = Address(host, port)
    return Node(str(address), address, host, replace(seen, **view), details or Details())


def checkup(*nodes: Node, visit: Visit = KNOWN, visits: dict[Address, Visit] | None = None) -> Checkup:
    found = {n.address: replace(visit, run_id=n.live_view.run_id if n.live_view else "") for n in nodes}
    return Checkup("test", datetime(2026, 1, 1, tzinfo=UTC), nodes, {**found, **(visits or {})})


def case(*nodes: Node, **more: Any) -> RepairInput:
    given = more.pop("given", None)
    named = frozenset(more.pop("named", (n.address for n in nodes)))
    policy = more.pop("policy", PasswordPolicy(frozenset(a.host for a in named)))
    return RepairInput(seen := checkup(*nodes, **more), findings(seen), given, policy, named)


def findings(seen: Checkup) -> tuple[Finding, ...]:
    return run_rules(seen).report.findings


def planned_repairs(found: RepairInput) -> list[tuple[str, str, str]]:
    return [(r.rule, r.node, r.shown) for r in repairs(found)]


def acl(*passwords: str) -> tuple[str, ...]:
    digests = " ".join(f"#{sha256(p.encode()).hexdigest()}" for p in passwords)
    return (f"user default on {digests} ~* &* +@all",)


def pair(primary_auth: str = "", replica_auth: str = STRONG, accepts: str = STRONG) -> tuple[Node, Node]:
    """Returns a primary and its replica with the given ``masterauth`` values. Both accept ``accepts``."""
    primary = node("10.0.0.1", config={"masterauth": primary_auth}, acl=acl(accepts))
    replica = node(
        "10.0.0.2",
        role="replica",
        primary=primary.address,
        config={"masterauth": replica_auth},
        acl=acl(accepts),
    )
    return primary, replica


class TestLogins:
    def test_primary_gets_the_masterauth_of_its_replica(self) -> None:
        found = case(*pair())
        (repair,) = repairs(found)
        assert repair.rule == "primary-cannot-rejoin"
        assert repair.commands == (
            ("CONFIG", "SET", "masterauth", Secret("setting", "10.0.0.2:6379")),
            ("CONFIG", "REWRITE"),
        )
        assert found.resolve(repair.commands[0][3]) == STRONG
        assert "/etc/redis.conf" in repair.keeps

    def test_steps_and_their_descriptions_contain_no_secret(self) -> None:
        found = case(*pair())
        plan, by_id = steps(found, repairs(found))
        assert STRONG not in f"{list(plan)}{by_id}{plan.ids}"
        (step,) = plan
        assert step.args["commands"] == "CONFIG SET masterauth PASSWORD; CONFIG REWRITE"
        (repair,) = repairs(found)
        assert by_id[step.id] == repair
        assert repair.sensitive

    def test_masteruser_is_set_together_with_masterauth(self) -> None:
        primary, replica = pair()
        assert isinstance(replica.view, NodeView)
        users = (
            f"user copy on #{sha256(STRONG.encode()).hexdigest()} &* +psync +replconf +ping",
            *acl(OTHER),
        )
        view = replace(replica.view, acl=users, config={**replica.view.config, "masteruser": "copy"})
        assert "CONFIG SET masteruser copy; CONFIG SET masterauth PASSWORD" in str(
            planned_repairs(case(primary, replace(replica, view=view)))
        )

    def test_no_masterauth_that_the_replicas_would_refuse(self) -> None:
        assert planned_repairs(case(*pair(replica_auth=OTHER))) == []

    def test_the_users_password_where_no_server_knows_it(self) -> None:
        found = case(*pair(primary_auth=STRONG, replica_auth=""), given=ReplicaLogin("", STRONG))
        assert planned_repairs(found) == [
            ("replication-auth", "10.0.0.2:6379", "CONFIG SET masterauth PASSWORD; CONFIG REWRITE")
        ]
        assert planned_repairs(case(*pair(primary_auth=STRONG, replica_auth=""))) == []
        assert (
            planned_repairs(case(*pair(primary_auth=STRONG, replica_auth=""), given=ReplicaLogin("", OTHER)))
            == []
        )

    def test_no_password_for_a_server_that_is_not_trusted(self) -> None:
        rogue = {Address("10.0.0.1", 6379): Visit("open", ping="PONG")}
        named = [Address("10.9.9.9", 6379)]
        assert planned_repairs(case(*pair(), visits=rogue, named=named)) == []

    def test_in_clear_text_over_a_public_address_only_with_consent(self) -> None:
        sentinel = node("203.0.113.5", 26379, role="sentinel")
        open_ = {sentinel.address: OPEN}
        assert not case(sentinel, visits=open_).trusts(sentinel)
        agreed = PasswordPolicy(frozenset({"203.0.113.5"}), allow_clear_text=True)
        assert case(sentinel, visits=open_, policy=agreed).trusts(sentinel)


class TestSettings:
    def test_keepalive(self) -> None:
        assert planned_repairs(case(node("10.0.0.1", config={"tcp-keepalive": "0"}))) == [
            ("keepalive-off", "10.0.0.1:6379", "CONFIG SET tcp-keepalive 60; CONFIG REWRITE")
        ]

    def test_change_without_a_config_file_lasts_until_the_restart(self) -> None:
        server = node("10.0.0.1", config={"tcp-keepalive": "0"}, info={"config_file": ""})
        (repair,) = repairs(case(server))
        assert repair.shown == "CONFIG SET tcp-keepalive 60"
        assert repair.keeps.startswith("until the next restart only")

    @pytest.mark.parametrize(("visit", "count"), [(KNOWN, 1), (OPEN, 0), (replace(KNOWN, ping=""), 0)])
    def test_protected_mode_only_where_a_password_is_asked_for(self, visit: Visit, count: int) -> None:
        server = node("203.0.113.1", config={"protected-mode": "no", "bind": "*"})
        assert len(repairs(case(server, visit=visit))) == count

    def test_rules_that_found_nothing_or_were_accepted_are_left_alone(self) -> None:
        found = case(node("10.0.0.1", config={"tcp-keepalive": "0"}))
        assert repairs(replace(found, findings=())) == ()


def entry(address: Address, **more: Any) -> SentinelEntry:
    times = {"down-after-milliseconds": "5000", "failover-timeout": "20000", "parallel-syncs": "1"}
    settings = {**times, **more.pop("settings", {})}
    return replace(SentinelEntry("shop", address, frozenset({"master"}), 2, 0, (), (), settings), **more)


def stale_entry(host: str) -> SentinelPeer:
    return SentinelPeer(Address(host, 6379), "", frozenset({"slave", "s_down"}), {})


#: A Sentinel that was retired.
GONE = SentinelPeer(Address("10.0.0.8", 26379), "gone", frozenset({"sentinel", "s_down"}), {})


def sentinel_nodes(*entries: SentinelEntry, count: int = 3) -> list[Node]:
    """Returns Sentinels that know each other and have the same view."""
    names = [(f"10.0.0.{i}", f"id-{i}") for i in range(11, 11 + count)]
    found = []
    for host, own in names:
        peers = tuple(
            SentinelPeer(Address(other, 26379), other_id, frozenset({"sentinel"}), {})
            for other, other_id in names
            if other != host
        )
        monitored = tuple(replace(e, sentinel_details=(*peers, *e.sentinel_details)) for e in entries)
        found.append(
            node(host, 26379, role="sentinel", monitored=monitored, details=Details(sentinel_id=own))
        )
    return found


class TestSentinels:
    PRIMARY = node("10.0.0.1", replicas=(ReplicaLine(Address("10.0.0.2", 6379), "online", 1, 0),))
    REPLICA = node("10.0.0.2", role="replica", primary=Address("10.0.0.1", 6379))

    def entry(self, address: Address | None = None, **more: Any) -> SentinelEntry:
        settings = {"runid": "run-10.0.0.1-6379", **more.pop("settings", {})}
        return entry(address or self.PRIMARY.address, settings=settings, **more)

    def case(self, *entries: SentinelEntry, **more: Any) -> RepairInput:
        return case(self.PRIMARY, self.REPLICA, *sentinel_nodes(*entries), **more)

    def test_stale_entries_are_removed_one_sentinel_at_a_time(self) -> None:
        resets = repairs(self.case(self.entry(sentinel_details=(GONE,))))
        assert [r.shown for r in resets] == ["SENTINEL RESET shop"] * 3
        assert {r.stage for r in resets} == {"in-turn"}
        assert resets[0].settled == SentinelReady(resets[0].node, "shop", replicas=1, sentinels=2)

    def test_a_server_that_is_off_may_be_a_former_primary(self) -> None:
        """Only a Sentinel that lists it makes it a replica when it comes back."""
        off = self.entry(replica_details=(stale_entry("10.0.0.7"),), sentinel_details=(GONE,))
        assert "RESET" not in str(planned_repairs(self.case(off)))

    @pytest.mark.parametrize("flag", ["s_down", "o_down", "failover_in_progress"])
    def test_no_reset_while_the_primary_is_down(self, flag: str) -> None:
        flags = frozenset({"master", flag})
        assert planned_repairs(self.case(self.entry(flags=flags, sentinel_details=(GONE,)))) == []

    def test_sentinel_that_still_sends_hello_messages_is_not_stale(self) -> None:
        def listed(silent: str) -> RepairInput:
            fields = {"last-hello-message": silent}
            alive = SentinelPeer(Address("127.0.0.1", 26379), "b" * 40, frozenset({"sentinel"}), fields)
            return self.case(self.entry(sentinel_details=(alive,)))

        assert "SENTINEL RESET shop" not in str(planned_repairs(listed("900")))
        assert "SENTINEL RESET shop" in str(planned_repairs(listed("90000")))

    def test_no_reset_by_a_name_that_is_a_pattern(self) -> None:
        entry = replace(self.entry(sentinel_details=(GONE,)), name="*")
        assert "RESET" not in str(planned_repairs(self.case(entry)))

    def test_no_quorum_unless_all_sentinels_were_asked(self) -> None:
        """A Sentinel that just began to watch does not know the others yet."""
        (sentinel, *_) = sentinel_nodes(self.entry())
        assert planned_repairs(case(self.PRIMARY, self.REPLICA, sentinel)) == []

    def test_no_reset_if_the_primary_still_lists_the_replica(self) -> None:
        """The replica must announce another address first."""
        line = ReplicaLine(Address("127.0.0.1", 6379), "online", 1, 0)
        primary = node("10.0.0.1", replicas=(line,))
        alive = SentinelPeer(line.address, "", frozenset({"slave"}), {})
        sentinels = sentinel_nodes(self.entry(replica_details=(alive,)))
        assert "SENTINEL RESET shop" not in str(planned_repairs(case(primary, *sentinels)))

    def test_quorum_becomes_the_majority_after_stale_entries_are_removed(self) -> None:
        found = planned_repairs(self.case(self.entry(quorum=1)))
        assert found[0] == ("quorum-too-low", "10.0.0.11:26379", "SENTINEL SET shop quorum 2")
        assert len(found) == 3
        haunted = self.entry(quorum=1, sentinel_details=(GONE,))
        assert {rule for rule, _, _ in planned_repairs(self.case(haunted))} == {"sentinel-ghost"}
        # a replica that is off stays in the list, and has no vote
        off = self.entry(quorum=1, replica_details=(stale_entry("10.0.0.7"),))
        assert {rule for rule, _, _ in planned_repairs(self.case(off))} == {"quorum-too-low"}
        # The primary lists the replica too, so a reset would not help. It has no vote.
        stays = self.entry(quorum=1, replica_details=(stale_entry("127.0.0.1"),))
        lines = [ReplicaLine(Address(host, 6379), "online", 1, 0) for host in ("10.0.0.2", "127.0.0.1")]
        primary = node("10.0.0.1", replicas=tuple(lines))
        staying = case(primary, self.REPLICA, *sentinel_nodes(stays))
        assert {rule for rule, _, _ in planned_repairs(staying)} == {"quorum-too-low"}

    def test_sentinel_monitors_the_right_address_and_keeps_its_settings(self) -> None:
        wrong = self.entry(Address("127.0.0.1", 6379))
        first, *_ = repairs(self.case(wrong, given=ReplicaLogin("", STRONG)))
        assert first.rule == "announce-loopback"
        assert first.shown == (
            "SENTINEL REMOVE shop; SENTINEL MONITOR shop 10.0.0.1 6379 2; SENTINEL SET shop auth-pass PASSWORD; "
            "SENTINEL SET shop down-after-milliseconds 5000; SENTINEL SET shop failover-timeout 20000; "
            "SENTINEL SET shop parallel-syncs 1"
        )
        assert first.undo[1][3] == "127.0.0.1"
        assert first.stage == "in-turn"

    @pytest.mark.parametrize(
        "more",
        [
            {"config_epoch": 1},  # the other Sentinels' epoch would override the new address
            {"flags": frozenset({"master", "o_down"})},
            {"settings": {"client-reconfig-script": "/bin/x"}},
        ],
    )
    def test_no_repair_that_would_lose_settings_of_the_sentinel(self, more: dict[str, Any]) -> None:
        wrong = self.entry(Address("127.0.0.1", 6379), **more)
        assert planned_repairs(self.case(wrong, given=ReplicaLogin("", STRONG))) == []

    def test_no_repair_without_the_password_of_the_primary(self) -> None:
        wrong = self.entry(Address("127.0.0.1", 6379))
        assert planned_repairs(self.case(wrong)) == []  # a password is needed, and it is not known
        assert "PASSWORD" not in str(planned_repairs(self.case(wrong, visit=OPEN)))

    def test_password_from_the_sentinels_file_is_used(self) -> None:
        lines = (f'auth-pass shop "{STRONG}"', "auth-user shop watcher")
        sentinels = [
            replace(s, process=ProcessFacts(settings={"sentinel": lines}))
            for s in sentinel_nodes(self.entry(Address("127.0.0.1", 6379)))
        ]
        found = case(self.PRIMARY, self.REPLICA, *sentinels)
        (secret,) = {w for r in repairs(found)[:1] for c in r.commands for w in c if isinstance(w, Secret)}
        assert secret.source == "file"
        assert found.resolve(secret) == STRONG
        assert "auth-user watcher" in repairs(found)[0].shown


class TestAnnouncements:
    def replica(self, **config: str) -> tuple[Node, Node]:
        told = config.get("replica-announce-ip", "")
        line = ReplicaLine(Address(told or "127.0.0.1", 6379), "online", 1, 0)
        primary = node("10.0.0.1", replicas=(line,), config={"replica-announce-ip": ""})
        replica = node(
            "10.0.0.2",
            role="replica",
            primary=primary.address,
            config={"replica-announce-ip": "", "replica-announce-port": "0", **config},
        )
        return primary, replica

    def test_replica_announces_the_address_that_answered(self) -> None:
        (repair,) = repairs(case(*self.replica()))
        assert repair.shown == (
            "CONFIG SET replica-announce-ip 10.0.0.2; CONFIG REWRITE; CLIENT KILL TYPE master"
        )
        assert repair.settled == LinkUp("10.0.0.2:6379", "10.0.0.1:6379", Address("10.0.0.2", 6379))

    def test_an_address_that_leads_to_another_server(self) -> None:
        other = {Address("10.0.0.9", 6379): replace(OPEN, run_id="run-10.0.0.1-6379")}
        _, replica = self.replica(**{"replica-announce-ip": "10.0.0.9"})
        peer = SentinelPeer(Address("10.0.0.9", 6379), "run-10.0.0.2-6379", frozenset({"slave"}), {})
        lines = (ReplicaLine(peer.address, "online", 1, 0),)
        primary = node("10.0.0.1", replicas=lines, config={"replica-announce-ip": "10.0.0.1"})
        sentinels = sentinel_nodes(entry(primary.address, replica_details=(peer,)))
        (repair,) = repairs(case(primary, replica, *sentinels, visits=other))
        assert repair.rule == "announce-unroutable"
        assert "replica-announce-ip 10.0.0.2" in repair.shown

    def test_no_repair_of_a_replica_behind_a_port_mapping(self) -> None:
        assert planned_repairs(case(*self.replica(**{"replica-announce-port": "7000"}))) == []

    def test_no_repair_if_only_loopback_is_known(self) -> None:
        primary, replica = self.replica()
        here = replace(replica, address=Address("127.0.0.1", 6379))
        assert planned_repairs(case(primary, here)) == []


def cluster_node(host: str, mine: str, lines: list[ClusterNode], **more: Any) -> Node:
    return node(host, cluster=ClusterView(mine, True, 16384, 1, tuple(lines)), **more)


def line(node_id: str, host: str, first: int, last: int, **more: Any) -> ClusterNode:
    made = ClusterNode(
        node_id, Address(host, 6379), 16379, frozenset({"master"}), "", 1, True, (SlotRange(first, last),)
    )
    return replace(made, **more)


class TestCluster:
    def nodes(self, hosts: tuple[str, str] = ("10.0.0.1", "10.0.0.2"), **more: Any) -> tuple[Node, Node]:
        lines = [line("a", hosts[0], 0, 8191), line("b", hosts[1], 8192, 16383)]
        config = {"cluster-announce-ip": "", "cluster-announce-client-ipv4": ""}
        return (
            cluster_node("10.0.0.1", "a", lines, config=config, **more),
            cluster_node("10.0.0.2", "b", lines, config=config, **more),
        )

    def test_valkey_gets_a_separate_address_for_clients(self) -> None:
        found = repairs(case(*self.nodes(("127.0.0.1", "127.0.0.1"), engine=VALKEY)))
        assert "cluster-announce-client-ipv4 10.0.0.1" in found[0].shown

    def test_redis_nodes_get_new_addresses_one_by_one(self) -> None:
        first, second = repairs(case(*self.nodes(("127.0.0.1", "127.0.0.1"))))
        assert (first.stage, first.shown) == (
            "in-turn",
            "CONFIG SET cluster-announce-ip 10.0.0.1; CONFIG REWRITE",
        )
        assert first.settled == AddressListed(Address("10.0.0.1", 6379), ("10.0.0.2:6379",))
        assert first.undo[0] == ("CONFIG", "SET", "cluster-announce-ip", "")
        assert second.node == "10.0.0.2:6379"

    def test_no_repair_unless_all_nodes_were_asked(self) -> None:
        first, _ = self.nodes(("127.0.0.1", "127.0.0.1"))
        assert planned_repairs(case(first)) == []

    def moved(self, keys: dict[str, int], *, both: bool = True, owner: str = "a") -> RepairInput:
        lines = [line("a", "10.0.0.1", 0, 8191), line("b", "10.0.0.2", 8192, 16383)]
        if owner == "b":
            lines = [line("a", "10.0.0.1", 1, 8191), line("b", "10.0.0.2", 0, 0)]
        source = [replace(lines[0], migrating={0: "b"} if both else {}), lines[1]]
        target = [lines[0], replace(lines[1], importing={0: "a"})]
        counts = {name: Details(open_slot_keys={0: n}) for name, n in keys.items()}
        return case(
            cluster_node("10.0.0.1", "a", source, details=counts.get("a")),
            cluster_node("10.0.0.2", "b", target, details=counts.get("b")),
        )

    def test_an_open_slot_stays_where_its_keys_are(self) -> None:
        source, target = repairs(self.moved({"a": 5, "b": 0}))
        assert (source.node, source.shown) == ("10.0.0.1:6379", "CLUSTER SETSLOT 0 STABLE")
        assert source.guards == ((("CLUSTER", "COUNTKEYSINSLOT", "0"), "5"),)
        assert (target.node, target.guards[0][1]) == ("10.0.0.2:6379", "0")
        assert (source.stage, target.stage) == ("slots", "settings")

    def test_slot_that_is_open_on_one_side_only(self) -> None:
        (left,) = repairs(self.moved({"b": 0}, both=False))
        assert left.node == "10.0.0.2:6379"

    @pytest.mark.parametrize("keys", [{"a": 5, "b": 1}, {"a": 0, "b": 5}, {"a": 5}, {}])
    def test_no_repair_if_the_importing_side_may_have_keys(self, keys: dict[str, int]) -> None:
        assert planned_repairs(self.moved(keys)) == []

    def test_no_repair_if_nodes_disagree_on_the_owner(self) -> None:
        assert planned_repairs(self.moved({"a": 0, "b": 0}, owner="b")) == []

    def stale(
        self, *, flags: str = "fail", slots: tuple[SlotRange, ...] = (), known_to: int = 1, keys: int = 9
    ) -> RepairInput:
        gone = ClusterNode(
            "c", Address("10.0.0.3", 6379), 16379, frozenset({"slave", flags}), "a", 1, False, slots
        )
        lines = [line("a", "10.0.0.1", 0, 8191), line("b", "10.0.0.2", 8192, 16383)]
        return case(
            cluster_node("10.0.0.1", "a", [*lines, gone], keys=keys),
            cluster_node("10.0.0.2", "b", [*lines, *([gone] if known_to == 2 else [])]),
        )

    def test_node_forgotten_by_some_is_removed_from_all(self) -> None:
        assert planned_repairs(self.stale()) == [("node-stale", "10.0.0.1:6379", "CLUSTER FORGET c")]
        assert len(planned_repairs(self.stale(flags="noaddr", known_to=2))) == 2

    @pytest.mark.parametrize(
        "more",
        [
            {"flags": "fail?"},
            {"flags": "handshake"},
            {"slots": (SlotRange(0, 1),)},
            {"known_to": 2},  # down, but may return
            {"keys": 0},  # its primary is empty, so that it may be the last copy
        ],
    )
    def test_node_that_may_come_back_is_not_forgotten(self, more: dict[str, Any]) -> None:
        assert planned_repairs(self.stale(**more)) == []


def test_all_replicas_announce_an_address_or_none() -> None:
    """If one replica must announce an address because of NAT, all replicas do."""
    watched = SentinelEntry("shop", Address("203.0.113.1", 6379), frozenset(), 2, 0, (), (), {})
    sentinel = node("203.0.113.1", 26379, role="sentinel", monitored=(watched,))
    line = ReplicaLine(Address("203.0.113.2", 6379), "online", 0, 0)
    primary = node("203.0.113.1", config={"replica-announce-ip": ""}, replicas=(line,))
    replica = node(
        "203.0.113.2",
        role="replica",
        primary=primary.address,
        link_up=True,
        config={"replica-announce-ip": "203.0.113.2"},
    )
    found = [t for t in planned_repairs(case(sentinel, primary, replica)) if t[0] == "announce-differs"]
    say = "CONFIG SET replica-announce-ip 203.0.113.1; CONFIG REWRITE"
    assert found == [("announce-differs", "203.0.113.1:6379", say)]


class TestData:
    def test_backlog_is_sized_for_the_write_rate(self) -> None:
        info = {"repl_backlog_size": str(2**20), "instantaneous_output_repl_kbps": "100"}
        config = {"repl-backlog-size": str(2**20)}
        later = Details(second_sample={"master_repl_offset": str(100 * 1024)}, sample_seconds=1.0)
        line = ReplicaLine(Address("10.0.0.2", 6379), "online", 0, 0)
        primary = node("10.0.0.1", info=info, config=config, details=later, replicas=(line,))
        replica = node("10.0.0.2", role="replica", primary=primary.address, config=config, link_up=True)
        found = [t for t in planned_repairs(case(primary, replica)) if t[0] == "backlog-too-small"]
        say = f"CONFIG SET repl-backlog-size {2**24}; CONFIG REWRITE"
        assert [(n, s) for _, n, s in found] == [("10.0.0.1:6379", say), ("10.0.0.2:6379", say)]

    def replica(self, **settings: tuple[str, ...]) -> RepairInput:
        primary = node("10.0.0.1")
        replica = node("10.0.0.2", role="replica", primary=primary.address, link_up=True)
        process = ProcessFacts(1, "/etc/redis.conf", settings)
        return case(primary, replace(replica, process=process))

    def test_a_replica_whose_file_names_no_primary(self) -> None:
        (found,) = planned_repairs(self.replica(port=("6379",)))
        assert found == ("replication-not-persisted", "10.0.0.2:6379", "CONFIG REWRITE")

    @pytest.mark.parametrize(
        "settings",
        [
            {"replicaof": ("10.0.0.9 6379",)},  # the file names another primary
            {"port": ("6380",)},  # CONFIG REWRITE would save this difference too
        ],
    )
    def test_no_repair_if_the_file_has_other_differences(self, settings: dict[str, tuple[str, ...]]) -> None:
        assert not planned_repairs(self.replica(**settings))

    def test_only_the_nodes_of_a_finding_are_repaired(self) -> None:
        """The second replica gets its primary from the command line, so that its file is correct."""
        primary, replica = self.replica(port=("6379",)).checkup.nodes
        process = ProcessFacts(1, "/etc/redis.conf", {}, options=frozenset({"replicaof"}))
        second = replace(node("10.0.0.3", role="replica", primary=primary.address), process=process)
        assert [repair.node for repair in repairs(case(primary, replica, second))] == [replica.name]

    def test_no_replicaof_to_an_unverified_server(self) -> None:
        found = self.replica(port=("6379",))
        stranger = RepairInput(found.checkup, found.findings, named=frozenset({Address("10.0.0.2", 6379)}))
        seen = {a: replace(v, login="none") for a, v in found.checkup.visits.items()}
        assert not repairs(replace(stranger, checkup=replace(found.checkup, visits=seen)))


class TestMachines:
    def case(self, *, is_here: bool = True, root: bool = True, login: str = "", **kernel: str) -> RepairInput:
        server = node("127.0.0.1", config={"tcp-backlog": "511"})
        facts = host_facts(root=root, kernel={k.replace("__", "."): v for k, v in kernel.items()})
        seen = replace(checkup(server), hosts={"127.0.0.1": HostView(facts, login=login)})
        return RepairInput(seen, findings(seen), is_here=is_here)

    def test_kernel_settings_now_and_at_every_start(self) -> None:
        found = list(machine_repairs(self.case(vm__overcommit_memory="0", transparent_hugepage="always")))
        assert [r.rule for r in found] == ["overcommit", "transparent-huge-pages"]
        assert "vm.overcommit_memory=1" in found[0].script
        assert "/etc/sysctl.d/" in found[0].script
        assert "madvise" in found[1].script
        plan, by_id = steps(self.case(), found)
        assert [s.stage for s in plan] == ["host", "host"]
        assert set(by_id) == plan.ids

    def test_a_host_whose_login_was_given_and_is_root(self) -> None:
        asked = {"is_here": False, "login": "app", "vm__overcommit_memory": "0"}
        (found,) = machine_repairs(self.case(**asked))  # type: ignore[arg-type]
        assert (found.node, found.login) == ("127.0.0.1", "app")
        assert not list(machine_repairs(self.case(**asked, root=False)))  # type: ignore[arg-type]

    def test_the_backlog_that_the_servers_ask_for(self) -> None:
        (found,) = machine_repairs(self.case(net__core__somaxconn="128"))
        assert found.rule == "listen-backlog"
        assert "net.core.somaxconn=511" in found.script
        assert not list(machine_repairs(self.case(net__core__somaxconn="4096")))

    @pytest.mark.parametrize(
        "more",
        [
            {"is_here": False},  # the login of a server does not allow changes to its machine
            {"root": False},
            {"vm__overcommit_memory": "2"},  # this value was chosen
            {"vm__overcommit_memory": "1"},
            {"vm__overcommit_memory:read-only": ""},
        ],
    )
    def test_kernel_settings_that_are_not_changed(self, more: dict[str, Any]) -> None:
        assert not list(machine_repairs(self.case(**{"vm__overcommit_memory": "0", **more})))


def host_facts(*, root: bool, kernel: dict[str, str]) -> HostFacts:
    return HostFacts(
        system="debian",
        system_version="12",
        family="apt",
        architecture="x86_64",
        libc="glibc 2.36",
        systemd=True,
        root=root,
        memory=2**30,
        disk_free=2**30,
        clock_offset=0.0,
        clock_uncertainty=0.0,
        addresses=(),
        outgoing_address="",
        kernel=kernel,
        listeners=(),
        tools=frozenset(),
        digests={},
        existing_paths=frozenset(),
        services={},
        enabled_units=frozenset(),
    )


def test_a_step_has_the_same_identifier_in_the_next_plan() -> None:
    found = case(node("10.0.0.1", config={"tcp-keepalive": "0"}))
    first, _ = steps(found, repairs(found))
    again, _ = steps(found, repairs(found))
    assert first.ids == again.ids
    assert all(isinstance(r, Repair) for r in repairs(found))
