"""Repairs that ``check --fix`` plans or skips, tested with hand-written node views."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from hashlib import sha256
from typing import Any

import pytest

from redkeep.doctor.repairs import Repair, RepairInput, Secret, host_repairs, repairs, steps
from redkeep.doctor.repairs.conditions import AddressListed, LinkUp, SentinelReady
from redkeep.doctor.rulehelpers.logins import ReplicaLogin
from redkeep.doctor.rules import run_rules
from redkeep.model.doctor.checkup import Checkup, HostView, Node, Visit
from redkeep.model.doctor.nodedetails import Details
from redkeep.model.engine.process import ProcessFacts
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.finding import Finding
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
from redkeep.observe.passwordpolicy import PasswordPolicy

STRONG_PASSWORD = "a4f09c1be77d4c55b12f8e02d9c3a6e1"
WRONG_PASSWORD = "0d7f61e5a8b94c2f9e33c7d1b6a2f480"
REDIS = Engine("redis", Version(7, 0, 15))
VALKEY = Engine("valkey", Version(9, 1, 2))
LOGGED_IN = Visit("open", ping="NOAUTH Authentication required.", login="ok")
NO_LOGIN_NEEDED = Visit("open", ping="PONG", anonymous_info=True)


def node(
    host: str, port: int = 6379, *, engine: Engine = REDIS, details: Details | None = None, **view: Any
) -> Node:
    config = {"port": str(port), **view.pop("config", {})}
    info = {"tcp_port": str(port), "config_file": "/etc/redis.conf", **view.pop("info", {})}
    base_view = NodeView("primary", engine, f"run-{host}-{port}", info, config)
    address = Address(host, port)
    return Node(str(address), address, host, replace(base_view, **view), details or Details())


def checkup(*nodes: Node, visit: Visit = LOGGED_IN, visits: dict[Address, Visit] | None = None) -> Checkup:
    default_visits = {
        n.address: replace(visit, run_id=n.live_view.run_id if n.live_view else "") for n in nodes
    }
    return Checkup("test", datetime(2026, 1, 1, tzinfo=UTC), nodes, {**default_visits, **(visits or {})})


def repair_input(*nodes: Node, **more: Any) -> RepairInput:
    given = more.pop("given", None)
    named = frozenset(more.pop("named", (n.address for n in nodes)))
    policy = more.pop("policy", PasswordPolicy(frozenset(a.host for a in named)))
    return RepairInput(snapshot := checkup(*nodes, **more), findings(snapshot), given, policy, named)


def findings(snapshot: Checkup) -> tuple[Finding, ...]:
    return run_rules(snapshot).report.findings


def planned_repairs(inputs: RepairInput) -> list[tuple[str, str, str]]:
    return [(r.rule, r.node, r.commands_text) for r in repairs(inputs)]


def acl(*passwords: str) -> tuple[str, ...]:
    digests = " ".join(f"#{sha256(p.encode()).hexdigest()}" for p in passwords)
    return (f"user default on {digests} ~* &* +@all",)


def replicated(
    primary_auth: str = "", replica_auth: str = STRONG_PASSWORD, accepts: str = STRONG_PASSWORD
) -> tuple[Node, Node]:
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
        inputs = repair_input(*replicated())
        (repair,) = repairs(inputs)
        assert repair.rule == "primary-cannot-rejoin"
        assert repair.commands == (
            ("CONFIG", "SET", "masterauth", Secret("setting", "10.0.0.2:6379")),
            ("CONFIG", "REWRITE"),
        )
        assert inputs.resolve(repair.commands[0][3]) == STRONG_PASSWORD
        assert "/etc/redis.conf" in repair.how_saved

    def test_steps_and_their_descriptions_contain_no_secret(self) -> None:
        inputs = repair_input(*replicated())
        plan, by_id = steps(inputs, repairs(inputs))
        assert STRONG_PASSWORD not in f"{list(plan)}{by_id}{plan.ids}"
        (step,) = plan
        assert step.args["commands"] == "CONFIG SET masterauth PASSWORD; CONFIG REWRITE"
        (repair,) = repairs(inputs)
        assert by_id[step.id] == repair
        assert repair.contains_password

    def test_masteruser_is_set_together_with_masterauth(self) -> None:
        primary, replica = replicated()
        assert isinstance(replica.view, NodeView)
        users = (
            f"user copy on #{sha256(STRONG_PASSWORD.encode()).hexdigest()} &* +psync +replconf +ping",
            *acl(WRONG_PASSWORD),
        )
        view = replace(replica.view, acl=users, config={**replica.view.config, "masteruser": "copy"})
        assert "CONFIG SET masteruser copy; CONFIG SET masterauth PASSWORD" in str(
            planned_repairs(repair_input(primary, replace(replica, view=view)))
        )

    def test_primary_gets_no_masterauth_that_the_replicas_would_refuse(self) -> None:
        assert planned_repairs(repair_input(*replicated(replica_auth=WRONG_PASSWORD))) == []

    def test_given_password_is_used_if_no_server_has_it_and_it_is_correct(self) -> None:
        inputs = repair_input(
            *replicated(primary_auth=STRONG_PASSWORD, replica_auth=""),
            given=ReplicaLogin("", STRONG_PASSWORD),
        )
        assert planned_repairs(inputs) == [
            ("replication-auth", "10.0.0.2:6379", "CONFIG SET masterauth PASSWORD; CONFIG REWRITE")
        ]
        assert planned_repairs(repair_input(*replicated(primary_auth=STRONG_PASSWORD, replica_auth=""))) == []
        assert (
            planned_repairs(
                repair_input(
                    *replicated(primary_auth=STRONG_PASSWORD, replica_auth=""),
                    given=ReplicaLogin("", WRONG_PASSWORD),
                )
            )
            == []
        )

    def test_untrusted_server_gets_no_password(self) -> None:
        without_login = {Address("10.0.0.1", 6379): Visit("open", ping="PONG")}
        named = [Address("10.9.9.9", 6379)]
        assert planned_repairs(repair_input(*replicated(), visits=without_login, named=named)) == []

    def test_password_crosses_a_public_network_in_clear_text_only_with_consent(self) -> None:
        sentinel = node("203.0.113.5", 26379, role="sentinel")
        visits = {sentinel.address: NO_LOGIN_NEEDED}
        assert not repair_input(sentinel, visits=visits).trusts(sentinel)
        agreed = PasswordPolicy(frozenset({"203.0.113.5"}), allow_clear_text=True)
        assert repair_input(sentinel, visits=visits, policy=agreed).trusts(sentinel)


class TestSettings:
    def test_keepalive_is_turned_on(self) -> None:
        assert planned_repairs(repair_input(node("10.0.0.1", config={"tcp-keepalive": "0"}))) == [
            ("keepalive-off", "10.0.0.1:6379", "CONFIG SET tcp-keepalive 60; CONFIG REWRITE")
        ]

    def test_change_without_a_config_file_lasts_until_the_restart(self) -> None:
        server = node("10.0.0.1", config={"tcp-keepalive": "0"}, info={"config_file": ""})
        (repair,) = repairs(repair_input(server))
        assert repair.commands_text == "CONFIG SET tcp-keepalive 60"
        assert repair.how_saved.startswith("until the next restart only")

    @pytest.mark.parametrize(
        ("visit", "count"), [(LOGGED_IN, 1), (NO_LOGIN_NEEDED, 0), (replace(LOGGED_IN, ping=""), 0)]
    )
    def test_protected_mode_is_turned_on_only_if_the_server_requires_a_password(
        self, visit: Visit, count: int
    ) -> None:
        server = node("203.0.113.1", config={"protected-mode": "no", "bind": "*"})
        assert len(repairs(repair_input(server, visit=visit))) == count

    def test_nothing_is_repaired_without_a_finding(self) -> None:
        inputs = repair_input(node("10.0.0.1", config={"tcp-keepalive": "0"}))
        assert repairs(replace(inputs, findings=())) == ()


def entry(address: Address, **more: Any) -> SentinelEntry:
    times = {"down-after-milliseconds": "5000", "failover-timeout": "20000", "parallel-syncs": "1"}
    settings = {**times, **more.pop("settings", {})}
    return replace(SentinelEntry("shop", address, frozenset({"master"}), 2, 0, (), (), settings), **more)


def stale_entry(host: str) -> SentinelPeer:
    return SentinelPeer(Address(host, 6379), "", frozenset({"slave", "s_down"}), {})


RETIRED_SENTINEL = SentinelPeer(Address("10.0.0.8", 26379), "gone", frozenset({"sentinel", "s_down"}), {})


def sentinel_nodes(*entries: SentinelEntry, count: int = 3) -> list[Node]:
    """Returns Sentinels that list each other, and that all monitor ``entries``."""
    names = [(f"10.0.0.{i}", f"id-{i}") for i in range(11, 11 + count)]
    sentinels = []
    for host, own_id in names:
        peers = tuple(
            SentinelPeer(Address(other, 26379), other_id, frozenset({"sentinel"}), {})
            for other, other_id in names
            if other != host
        )
        monitored = tuple(replace(e, sentinel_details=(*peers, *e.sentinel_details)) for e in entries)
        sentinels.append(
            node(host, 26379, role="sentinel", monitored=monitored, details=Details(sentinel_id=own_id))
        )
    return sentinels


class TestSentinels:
    PRIMARY = node("10.0.0.1", replicas=(ReplicaLine(Address("10.0.0.2", 6379), "online", 1, 0),))
    REPLICA = node("10.0.0.2", role="replica", primary=Address("10.0.0.1", 6379))

    def entry(self, address: Address | None = None, **more: Any) -> SentinelEntry:
        settings = {"runid": "run-10.0.0.1-6379", **more.pop("settings", {})}
        return entry(address or self.PRIMARY.address, settings=settings, **more)

    def repair_input(self, *entries: SentinelEntry, **more: Any) -> RepairInput:
        return repair_input(self.PRIMARY, self.REPLICA, *sentinel_nodes(*entries), **more)

    def test_stale_entries_are_removed_one_sentinel_at_a_time(self) -> None:
        resets = repairs(self.repair_input(self.entry(sentinel_details=(RETIRED_SENTINEL,))))
        assert [r.commands_text for r in resets] == ["SENTINEL RESET shop"] * 3
        assert {r.stage for r in resets} == {"in-turn"}
        assert resets[0].confirmation == SentinelReady(resets[0].node, "shop", replicas=1, sentinels=2)

    def test_no_reset_while_a_listed_server_is_down(self) -> None:
        """The server might be a former primary. When it returns, only a Sentinel that lists it makes it a replica."""
        down = self.entry(replica_details=(stale_entry("10.0.0.7"),), sentinel_details=(RETIRED_SENTINEL,))
        assert "RESET" not in str(planned_repairs(self.repair_input(down)))

    @pytest.mark.parametrize("flag", ["s_down", "o_down", "failover_in_progress"])
    def test_no_reset_while_the_primary_is_down(self, flag: str) -> None:
        flags = frozenset({"master", flag})
        assert (
            planned_repairs(self.repair_input(self.entry(flags=flags, sentinel_details=(RETIRED_SENTINEL,))))
            == []
        )

    def test_sentinel_that_still_sends_hello_messages_is_not_stale(self) -> None:
        def with_last_hello(silent_ms: str) -> RepairInput:
            fields = {"last-hello-message": silent_ms}
            alive = SentinelPeer(Address("127.0.0.1", 26379), "b" * 40, frozenset({"sentinel"}), fields)
            return self.repair_input(self.entry(sentinel_details=(alive,)))

        assert "SENTINEL RESET shop" not in str(planned_repairs(with_last_hello("900")))
        assert "SENTINEL RESET shop" in str(planned_repairs(with_last_hello("90000")))

    def test_no_reset_if_the_name_of_the_primary_is_a_glob_pattern(self) -> None:
        entry = replace(self.entry(sentinel_details=(RETIRED_SENTINEL,)), name="*")
        assert "RESET" not in str(planned_repairs(self.repair_input(entry)))

    def test_quorum_is_not_changed_unless_all_sentinels_were_queried(self) -> None:
        """A Sentinel that just began to monitor the primary has not discovered the other Sentinels yet."""
        (sentinel, *_) = sentinel_nodes(self.entry())
        assert planned_repairs(repair_input(self.PRIMARY, self.REPLICA, sentinel)) == []

    def test_no_reset_if_the_primary_still_lists_the_replica(self) -> None:
        """The Sentinels would discover the wrong address again, until the replica announces another one."""
        line = ReplicaLine(Address("127.0.0.1", 6379), "online", 1, 0)
        primary = node("10.0.0.1", replicas=(line,))
        alive = SentinelPeer(line.address, "", frozenset({"slave"}), {})
        sentinels = sentinel_nodes(self.entry(replica_details=(alive,)))
        assert "SENTINEL RESET shop" not in str(planned_repairs(repair_input(primary, *sentinels)))

    def test_quorum_becomes_the_majority_after_stale_entries_are_removed(self) -> None:
        planned = planned_repairs(self.repair_input(self.entry(quorum=1)))
        assert planned[0] == ("quorum-too-low", "10.0.0.11:26379", "SENTINEL SET shop quorum 2")
        assert len(planned) == 3
        with_stale_sentinel = self.entry(quorum=1, sentinel_details=(RETIRED_SENTINEL,))
        assert {rule for rule, _, _ in planned_repairs(self.repair_input(with_stale_sentinel))} == {
            "sentinel-ghost"
        }
        # A stopped replica stays in the list, and has no vote.
        with_stopped_replica = self.entry(quorum=1, replica_details=(stale_entry("10.0.0.7"),))
        assert {rule for rule, _, _ in planned_repairs(self.repair_input(with_stopped_replica))} == {
            "quorum-too-low"
        }
        # The primary lists the replica too, so a reset would not help. Replicas have no vote.
        with_listed_replica = self.entry(quorum=1, replica_details=(stale_entry("127.0.0.1"),))
        lines = [ReplicaLine(Address(host, 6379), "online", 1, 0) for host in ("10.0.0.2", "127.0.0.1")]
        primary = node("10.0.0.1", replicas=tuple(lines))
        still_listed = repair_input(primary, self.REPLICA, *sentinel_nodes(with_listed_replica))
        assert {rule for rule, _, _ in planned_repairs(still_listed)} == {"quorum-too-low"}

    def test_sentinel_monitors_the_right_address_and_keeps_its_settings(self) -> None:
        wrong = self.entry(Address("127.0.0.1", 6379))
        first, *_ = repairs(self.repair_input(wrong, given=ReplicaLogin("", STRONG_PASSWORD)))
        assert first.rule == "announce-loopback"
        assert first.commands_text == (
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
        assert planned_repairs(self.repair_input(wrong, given=ReplicaLogin("", STRONG_PASSWORD))) == []

    def test_no_repair_without_the_password_of_the_primary(self) -> None:
        wrong = self.entry(Address("127.0.0.1", 6379))
        assert planned_repairs(self.repair_input(wrong)) == []  # a password is needed, and it is not known
        assert "PASSWORD" not in str(planned_repairs(self.repair_input(wrong, visit=NO_LOGIN_NEEDED)))

    def test_password_from_the_sentinels_file_is_used(self) -> None:
        lines = (f'auth-pass shop "{STRONG_PASSWORD}"', "auth-user shop watcher")
        sentinels = [
            replace(s, process=ProcessFacts(settings={"sentinel": lines}))
            for s in sentinel_nodes(self.entry(Address("127.0.0.1", 6379)))
        ]
        inputs = repair_input(self.PRIMARY, self.REPLICA, *sentinels)
        (secret,) = {w for r in repairs(inputs)[:1] for c in r.commands for w in c if isinstance(w, Secret)}
        assert secret.source == "file"
        assert inputs.resolve(secret) == STRONG_PASSWORD
        assert "auth-user watcher" in repairs(inputs)[0].commands_text


class TestAnnouncements:
    def replicated(self, **config: str) -> tuple[Node, Node]:
        announced = config.get("replica-announce-ip", "")
        line = ReplicaLine(Address(announced or "127.0.0.1", 6379), "online", 1, 0)
        primary = node("10.0.0.1", replicas=(line,), config={"replica-announce-ip": ""})
        replica = node(
            "10.0.0.2",
            role="replica",
            primary=primary.address,
            config={"replica-announce-ip": "", "replica-announce-port": "0", **config},
        )
        return primary, replica

    def test_replica_announces_the_address_that_answered(self) -> None:
        (repair,) = repairs(repair_input(*self.replicated()))
        assert repair.commands_text == (
            "CONFIG SET replica-announce-ip 10.0.0.2; CONFIG REWRITE; CLIENT KILL TYPE master"
        )
        assert repair.confirmation == LinkUp("10.0.0.2:6379", "10.0.0.1:6379", Address("10.0.0.2", 6379))

    def test_announced_address_that_leads_to_another_server_is_corrected(self) -> None:
        other = {Address("10.0.0.9", 6379): replace(NO_LOGIN_NEEDED, run_id="run-10.0.0.1-6379")}
        _, replica = self.replicated(**{"replica-announce-ip": "10.0.0.9"})
        peer = SentinelPeer(Address("10.0.0.9", 6379), "run-10.0.0.2-6379", frozenset({"slave"}), {})
        lines = (ReplicaLine(peer.address, "online", 1, 0),)
        primary = node("10.0.0.1", replicas=lines, config={"replica-announce-ip": "10.0.0.1"})
        sentinels = sentinel_nodes(entry(primary.address, replica_details=(peer,)))
        (repair,) = repairs(repair_input(primary, replica, *sentinels, visits=other))
        assert repair.rule == "announce-unroutable"
        assert "replica-announce-ip 10.0.0.2" in repair.commands_text

    def test_no_repair_of_a_replica_behind_a_port_mapping(self) -> None:
        assert planned_repairs(repair_input(*self.replicated(**{"replica-announce-port": "7000"}))) == []

    def test_no_repair_if_the_replica_was_reached_only_on_loopback(self) -> None:
        primary, replica = self.replicated()
        on_loopback = replace(replica, address=Address("127.0.0.1", 6379))
        assert planned_repairs(repair_input(primary, on_loopback)) == []


def cluster_node(host: str, own_id: str, lines: list[ClusterNode], **more: Any) -> Node:
    return node(host, cluster=ClusterView(own_id, True, 16384, 1, tuple(lines)), **more)


def line(node_id: str, host: str, first: int, last: int, **more: Any) -> ClusterNode:
    default = ClusterNode(
        node_id, Address(host, 6379), 16379, frozenset({"master"}), "", 1, True, (SlotRange(first, last),)
    )
    return replace(default, **more)


class TestCluster:
    def nodes(self, hosts: tuple[str, str] = ("10.0.0.1", "10.0.0.2"), **more: Any) -> tuple[Node, Node]:
        lines = [line("a", hosts[0], 0, 8191), line("b", hosts[1], 8192, 16383)]
        config = {"cluster-announce-ip": "", "cluster-announce-client-ipv4": ""}
        return (
            cluster_node("10.0.0.1", "a", lines, config=config, **more),
            cluster_node("10.0.0.2", "b", lines, config=config, **more),
        )

    def test_valkey_gets_a_separate_address_for_clients(self) -> None:
        planned = repairs(repair_input(*self.nodes(("127.0.0.1", "127.0.0.1"), engine=VALKEY)))
        assert "cluster-announce-client-ipv4 10.0.0.1" in planned[0].commands_text

    def test_redis_nodes_get_new_addresses_one_by_one(self) -> None:
        first, second = repairs(repair_input(*self.nodes(("127.0.0.1", "127.0.0.1"))))
        assert (first.stage, first.commands_text) == (
            "in-turn",
            "CONFIG SET cluster-announce-ip 10.0.0.1; CONFIG REWRITE",
        )
        assert first.confirmation == AddressListed(Address("10.0.0.1", 6379), ("10.0.0.2:6379",))
        assert first.undo[0] == ("CONFIG", "SET", "cluster-announce-ip", "")
        assert second.node == "10.0.0.2:6379"

    def test_no_repair_unless_all_nodes_were_queried(self) -> None:
        first, _ = self.nodes(("127.0.0.1", "127.0.0.1"))
        assert planned_repairs(repair_input(first)) == []

    def with_open_slot(self, keys: dict[str, int], *, both: bool = True, owner: str = "a") -> RepairInput:
        lines = [line("a", "10.0.0.1", 0, 8191), line("b", "10.0.0.2", 8192, 16383)]
        if owner == "b":
            lines = [line("a", "10.0.0.1", 1, 8191), line("b", "10.0.0.2", 0, 0)]
        source = [replace(lines[0], migrating={0: "b"} if both else {}), lines[1]]
        target = [lines[0], replace(lines[1], importing={0: "a"})]
        counts = {name: Details(open_slot_keys={0: n}) for name, n in keys.items()}
        return repair_input(
            cluster_node("10.0.0.1", "a", source, details=counts.get("a")),
            cluster_node("10.0.0.2", "b", target, details=counts.get("b")),
        )

    def test_an_open_slot_stays_where_its_keys_are(self) -> None:
        source, target = repairs(self.with_open_slot({"a": 5, "b": 0}))
        assert (source.node, source.commands_text) == ("10.0.0.1:6379", "CLUSTER SETSLOT 0 STABLE")
        assert source.preconditions == ((("CLUSTER", "COUNTKEYSINSLOT", "0"), "5"),)
        assert (target.node, target.preconditions[0][1]) == ("10.0.0.2:6379", "0")
        assert (source.stage, target.stage) == ("slots", "settings")

    def test_slot_that_is_open_on_one_side_is_closed_there(self) -> None:
        (repair,) = repairs(self.with_open_slot({"b": 0}, both=False))
        assert repair.node == "10.0.0.2:6379"

    @pytest.mark.parametrize("keys", [{"a": 5, "b": 1}, {"a": 0, "b": 5}, {"a": 5}, {}])
    def test_no_repair_if_the_importing_node_might_have_keys(self, keys: dict[str, int]) -> None:
        assert planned_repairs(self.with_open_slot(keys)) == []

    def test_no_repair_if_nodes_disagree_on_the_owner(self) -> None:
        assert planned_repairs(self.with_open_slot({"a": 0, "b": 0}, owner="b")) == []

    def stale_node(
        self, *, flags: str = "fail", slots: tuple[SlotRange, ...] = (), known_to: int = 1, keys: int = 9
    ) -> RepairInput:
        gone = ClusterNode(
            "c", Address("10.0.0.3", 6379), 16379, frozenset({"slave", flags}), "a", 1, False, slots
        )
        lines = [line("a", "10.0.0.1", 0, 8191), line("b", "10.0.0.2", 8192, 16383)]
        return repair_input(
            cluster_node("10.0.0.1", "a", [*lines, gone], keys=keys),
            cluster_node("10.0.0.2", "b", [*lines, *([gone] if known_to == 2 else [])]),
        )

    def test_stale_node_is_forgotten_by_the_nodes_that_still_list_it(self) -> None:
        assert planned_repairs(self.stale_node()) == [("node-stale", "10.0.0.1:6379", "CLUSTER FORGET c")]
        assert len(planned_repairs(self.stale_node(flags="noaddr", known_to=2))) == 2

    @pytest.mark.parametrize(
        "more",
        [
            {"flags": "fail?"},
            {"flags": "handshake"},
            {"slots": (SlotRange(0, 1),)},
            {"known_to": 2},  # down, but might return
            {"keys": 0},  # its primary is empty, so the node might have the last copy
        ],
    )
    def test_node_that_might_come_back_is_not_forgotten(self, more: dict[str, Any]) -> None:
        assert planned_repairs(self.stale_node(**more)) == []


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
    planned = [
        t for t in planned_repairs(repair_input(sentinel, primary, replica)) if t[0] == "announce-differs"
    ]
    commands = "CONFIG SET replica-announce-ip 203.0.113.1; CONFIG REWRITE"
    assert planned == [("announce-differs", "203.0.113.1:6379", commands)]


class TestData:
    def test_backlog_is_sized_for_the_write_rate(self) -> None:
        info = {"repl_backlog_size": str(2**20), "instantaneous_output_repl_kbps": "100"}
        config = {"repl-backlog-size": str(2**20)}
        later = Details(second_sample={"master_repl_offset": str(100 * 1024)}, sample_seconds=1.0)
        line = ReplicaLine(Address("10.0.0.2", 6379), "online", 0, 0)
        primary = node("10.0.0.1", info=info, config=config, details=later, replicas=(line,))
        replica = node("10.0.0.2", role="replica", primary=primary.address, config=config, link_up=True)
        planned = [t for t in planned_repairs(repair_input(primary, replica)) if t[0] == "backlog-too-small"]
        commands = f"CONFIG SET repl-backlog-size {2**24}; CONFIG REWRITE"
        assert [(n, s) for _, n, s in planned] == [("10.0.0.1:6379", commands), ("10.0.0.2:6379", commands)]

    def with_replica_file(self, **settings: tuple[str, ...]) -> RepairInput:
        primary = node("10.0.0.1")
        replica = node("10.0.0.2", role="replica", primary=primary.address, link_up=True)
        process = ProcessFacts(1, "/etc/redis.conf", settings)
        return repair_input(primary, replace(replica, process=process))

    def test_missing_replicaof_is_written_to_the_file(self) -> None:
        (planned,) = planned_repairs(self.with_replica_file(port=("6379",)))
        assert planned == ("replication-not-persisted", "10.0.0.2:6379", "CONFIG REWRITE")

    @pytest.mark.parametrize(
        "settings",
        [
            {"replicaof": ("10.0.0.9 6379",)},  # the file names another primary
            {"port": ("6380",)},  # CONFIG REWRITE would save this difference too
        ],
    )
    def test_no_repair_if_the_file_has_other_differences(self, settings: dict[str, tuple[str, ...]]) -> None:
        assert not planned_repairs(self.with_replica_file(**settings))

    def test_only_the_nodes_of_a_finding_are_repaired(self) -> None:
        """The second replica gets its primary from the command line, so its file is correct."""
        primary, replica = self.with_replica_file(port=("6379",)).checkup.nodes
        process = ProcessFacts(1, "/etc/redis.conf", {}, options=frozenset({"replicaof"}))
        second = replace(node("10.0.0.3", role="replica", primary=primary.address), process=process)
        assert [repair.node for repair in repairs(repair_input(primary, replica, second))] == [replica.name]

    def test_replicaof_is_not_saved_if_the_primary_is_unverified(self) -> None:
        inputs = self.with_replica_file(port=("6379",))
        unverified = RepairInput(
            inputs.checkup, inputs.findings, named=frozenset({Address("10.0.0.2", 6379)})
        )
        visits = {a: replace(v, login="none") for a, v in inputs.checkup.visits.items()}
        assert not repairs(replace(unverified, checkup=replace(inputs.checkup, visits=visits)))


class TestHosts:
    def repair_input(
        self, *, is_local: bool = True, root: bool = True, login: str = "", **kernel: str
    ) -> RepairInput:
        server = node("127.0.0.1", config={"tcp-backlog": "511"})
        facts = host_facts(root=root, kernel={k.replace("__", "."): v for k, v in kernel.items()})
        snapshot = replace(checkup(server), hosts={"127.0.0.1": HostView(facts, login=login)})
        return RepairInput(snapshot, findings(snapshot), is_local=is_local)

    def test_kernel_settings_are_changed_now_and_at_every_boot(self) -> None:
        planned = list(
            host_repairs(self.repair_input(vm__overcommit_memory="0", transparent_hugepage="always"))
        )
        assert [r.rule for r in planned] == ["overcommit", "transparent-huge-pages"]
        assert "vm.overcommit_memory=1" in planned[0].script
        assert "/etc/sysctl.d/" in planned[0].script
        assert "madvise" in planned[1].script
        plan, by_id = steps(self.repair_input(), planned)
        assert [s.stage for s in plan] == ["host", "host"]
        assert set(by_id) == plan.ids

    def test_remote_host_is_repaired_only_with_a_given_root_login(self) -> None:
        options = {"is_local": False, "login": "app", "vm__overcommit_memory": "0"}
        (repair,) = host_repairs(self.repair_input(**options))  # type: ignore[arg-type]
        assert (repair.node, repair.login) == ("127.0.0.1", "app")
        assert not list(host_repairs(self.repair_input(**options, root=False)))  # type: ignore[arg-type]

    def test_somaxconn_is_raised_to_the_tcp_backlog_of_the_servers(self) -> None:
        (repair,) = host_repairs(self.repair_input(net__core__somaxconn="128"))
        assert repair.rule == "listen-backlog"
        assert "net.core.somaxconn=511" in repair.script
        assert not list(host_repairs(self.repair_input(net__core__somaxconn="4096")))

    @pytest.mark.parametrize(
        "more",
        [
            {"is_local": False},  # a Redis login does not allow changes to the host
            {"root": False},
            {"vm__overcommit_memory": "2"},  # an administrator chose this value
            {"vm__overcommit_memory": "1"},
            {"vm__overcommit_memory:read-only": ""},
        ],
    )
    def test_no_kernel_repair_unless_allowed_and_needed(self, more: dict[str, Any]) -> None:
        assert not list(host_repairs(self.repair_input(**{"vm__overcommit_memory": "0", **more})))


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
    inputs = repair_input(node("10.0.0.1", config={"tcp-keepalive": "0"}))
    first, _ = steps(inputs, repairs(inputs))
    again, _ = steps(inputs, repairs(inputs))
    assert first.ids == again.ids
    assert all(isinstance(r, Repair) for r in repairs(inputs))
