"""The decisions of the update window: what is due, whether a node may stop, and whose turn it is."""

from dataclasses import replace
from types import SimpleNamespace as Stub

import pytest
from tests.unit.gate.gateworld import table

from redkeep.model.engine.process import Package
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.restarts.nextstart import NextStart
from redkeep.model.restarts.upkeep import Upkeep
from redkeep.model.topology import (
    Address,
    ClusterNode,
    ClusterView,
    NodeView,
    ReplicaLine,
    SentinelEntry,
    SentinelPeer,
    Unreachable,
)
from redkeep.model.window.hours import Period, Window
from redkeep.model.window.ownupdater import parse_own_reboot
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.hostfiles.window import no_failover_reason, reboot_outage_reason
from redkeep.planning.restarts.stopping.guard import Evidence
from redkeep.planning.restarts.stopping.health import deployment_obstacle
from redkeep.planning.window import turns
from redkeep.planning.window.due import Policy, Signs, due_on
from redkeep.planning.window.failover import without_failover
from redkeep.planning.window.ownupdater import reboots_together
from redkeep.planning.window.readiness import host_obstacle
from redkeep.planning.window.summary import WindowStatus
from redkeep.planning.window.turns import Notice

ENGINE, AT = Engine("redis", Version(7, 0, 15)), Address("10.0.0.1", 6379)
HOSTS = ("a", "b", "c")
SIGNS = Signs("a", package=Package("redis-server", "5:7.0.15-1", ""), offered=("5:7.0.15-1",))
FIX = {"offered": ("5:7.0.16-1",)}
LIBRARY = {"replaced": {"a:6379": ("libssl.so.3",)}}


def upkeep(**values):
    return {"evidence": Evidence({}, upkeep=Upkeep(**values))}


@table(("signs", "policy", "work", "left"), [
    ("nothing", {}, {}, ("", (), False), ""),
    ("a fix", FIX, {}, ("5:7.0.16-1", (), False), ""),
    ("another series", {"offered": ("5:7.2.0-1",)}, {}, ("", (), False), ""),
    ("a fix that did not start", {"offered": ("5:7.0.17-1",)}, {}, ("", (), False), ""),
    ("a pinned series", FIX, {"pinned": "7.0"}, ("5:7.0.16-1", (), False), ""),
    ("a pinned version", FIX, {"pinned": "7.0.15"}, ("", (), False), "pins the server"),
    ("a hold", FIX | upkeep(is_on_hold=True), {}, ("", (), False), "on hold"),
    ("a sign that stays", {"wants_reboot": True, "lasting_sign": "/sign"}, {"may_reboot": True}, ("", (), False), "/sign"),
    ("an inhibitor", {"wants_reboot": True} | upkeep(is_inhibited=True), {"may_reboot": True}, ("", (), False), "blocks"),
    ("a library", LIBRARY, {}, ("", ("a:6379",), False), ""),
    ("the proxy", {"replaced_in_proxy": ("haproxy",)}, {}, ("", (), False), "disconnect"),
    ("a reboot", {"wants_reboot": True}, {"may_reboot": True}, ("", (), True), ""),
    ("no reboot by default", {"wants_reboot": True}, {}, ("", (), False), "updates.reboot"),
    ("half of the Sentinels", {"wants_reboot": True}, {"may_reboot": True, "no_reboot": "half"}, ("", (), False), "half"),
    ("a neighbour", {"wants_reboot": True} | upkeep(neighbours=["blog"]), {"may_reboot": True}, ("", (), False), "blog"),
    ("no failover", FIX | LIBRARY | {"wants_reboot": True}, {"may_reboot": True, "no_restart": "alone"},
     ("", (), False), "alone"),
])  # fmt: skip
def test_what_is_due(signs, policy, work, left):
    due = due_on(replace(SIGNS, **signs), Policy(**policy), ["5:7.0.17-1"])
    assert ((due.version, due.restarts, due.reboot), bool(due.work)) == (work, any(work))
    assert left in " ".join(due.left)
    assert bool(due.left) == bool(left)


@table(("mode", "replicas", "settings", "version", "reason"), [
    ("Sentinels", "sentinel", 1, {}, "7.0.15", ""),
    ("standalone", "standalone", 2, {}, "7.0.15", "no automatic failover"),
    ("no replicas", "cluster", 0, {}, "7.0.15", "no automatic failover"),
    ("each replica is needed", "sentinel", 1, {"min-replicas-to-write": "1"}, "7.0.15", "min-replicas"),
    ("one is spare", "sentinel", 2, {"min-replicas-to-write": "1"}, "7.0.15", ""),
    ("no pause of writes", "sentinel", 2, {}, "6.0.16", "cannot pause"),
])  # fmt: skip
def test_where_the_hosts_only_send_a_message(mode, replicas, settings, version, reason):
    spec = Stub(mode=mode, replicas=replicas, settings=settings)
    found = no_failover_reason(spec, Engine("redis", Version.parse(version)))
    assert (reason in found, bool(found)) == (True, bool(reason))


@table(("servers", "sentinels", "reason"), [
    ("spread", "a0 b0 c0", "a b c", ""),
    ("two of three Sentinels", "a0 b0", "a a b", "majority"),
    ("a shard on one host", "a0 a0 b1 c1", "", "all its servers"),
])  # fmt: skip
def test_where_a_reboot_would_be_an_outage(servers, sentinels, reason):
    nodes = [Stub(kind="server", host=word[0], shard=word[1]) for word in servers.split()]
    nodes += [Stub(kind="sentinel", host=host, shard=None) for host in sentinels.split()]
    found = reboot_outage_reason(nodes, "a")
    assert (reason in found, bool(found)) == (True, bool(reason))


@table(("has_failover", "rebooted", "down", "found"), [
    ("a restart with a failover", True, "", "", ""),
    ("a restart without one", False, "", "", "a"),
    ("a reboot of the primary's host", True, "a s1", "", ""),
    ("a reboot of all servers", True, "a b c s1", "", "a"),
    ("a reboot of most Sentinels", True, "a s1 s2", "", "a"),
    ("most Sentinels, but no primary", True, "b s1 s2", "", ""),
    ("the other host's replica is down", True, "a b s1", "c", ""),
])  # fmt: skip
def test_which_primaries_have_no_failover(has_failover, rebooted, down, found):
    views = {name: view for name, view in healthy().items() if view.role != "sentinel"}
    views |= dict.fromkeys(("s1", "s2", "s3"), next(v for v in healthy().values() if v.role == "sentinel"))
    views |= dict.fromkeys(down.split(), Unreachable("refused"))
    assert without_failover(views, has_failover=has_failover, rebooted=rebooted.split()) == {*found}


def healthy():
    def peer(run_id, flag, **fields):
        return SentinelPeer(AT, run_id, frozenset([flag]), fields)

    info = {"master_replid": "x", "slave_priority": "100"}
    known = tuple(
        peer(name, "slave", **{"slave-priority": "100", "master-link-status": "ok"}) for name in "bc"
    )
    others = (peer("", "sentinel"),) * 2
    entry = SentinelEntry("shop", AT, frozenset(["master"]), 2, 0, (), (), {"runid": "a"}, known, others)
    return {
        "a": NodeView("primary", ENGINE, "a", info, {}, 10, replicas=(ReplicaLine(AT, "online", 10, 0),) * 2),
        **{name: NodeView("replica", ENGINE, name, info, {}, 10, AT) for name in "bc"},
        **{f"s{name}": NodeView("sentinel", ENGINE, "", {}, {}, monitored=(entry,)) for name in HOSTS},
    }


def info(**fields):
    return lambda view: replace(view, info={**view.info, **fields})


def fields(**changed):
    return lambda view: replace(view, **changed)


def entry(**changed):
    return lambda view: replace(view, monitored=(replace(view.monitored[0], **changed),))


def known(**changed):
    return lambda view: entry(
        replica_details=tuple(replace(p, **changed) for p in view.monitored[0].replica_details)
    )(view)


@table(("changes", "obstacle"), [
    ("healthy", {}, ""),
    ("writes go on", {"a": fields(offset=99)}, ""),
    ("a Sentinel is down", {"sc": lambda _: Unreachable("refused")}, "sc does not answer"),
    ("no link", {"b": fields(link_up=False)}, "b has no link"),
    ("a sync", {"b": fields(syncing=True)}, "b is still copying"),
    ("loading", {"b": info(loading="1")}, "b is loading"),
    ("behind", {"b": fields(offset=9)}, "b is behind"),
    ("not online", {"a": fields(replicas=())}, "is behind"),
    ("a foreign primary", {"b": info(master_replid="y")}, "b follows no primary"),
    ("two primaries", {"b": lambda view: info(master_replid="y")(replace(view, role="primary"))}, "replace b"),
    ("two series", {"b": fields(engine=Engine("redis", Version(8, 8, 0)))}, "different series (7.0, 8.8)"),
    ("saves fail", {"a": info(aof_last_write_status="err")}, "a cannot save"),
    ("no candidate", dict.fromkeys("bc", info(slave_priority="0")), "no replica could replace a"),
    ("an old priority", {"b": info(slave_priority="50")}, "sa does not see all"),
    ("a replica counts as down", {"sa": known(flags=frozenset(["slave", "s_down"]))}, "sa does not see all"),
    ("or as unlinked", {"sa": known(fields={"slave-priority": "100"})}, "sa does not see all"),
    ("an old primary", {"sb": entry(settings={"runid": "b"})}, "sb does not know the present roles"),
    ("a failover", {"sb": entry(flags=frozenset(["master", "failover_in_progress"]))}, "sb does not know"),
    ("a Sentinel is in TILT", {"sb": fields(info={"sentinel_tilt": "1"})}, "sb would start no failover"),
    ("a clock was set back", {"sb": entry(settings={"runid": "a", "info-refresh": "-9000"})}, "sb would start no"),
    ("a Sentinel is alone", {"sb": entry(sentinel_details=())}, "sb does not see all"),
    ("a Sentinel watches nothing", {"sb": fields(monitored=())}, "sb does not know"),
])  # fmt: skip
def test_whether_a_node_may_stop(changes, obstacle):
    now = {name: changes.get(name, lambda same: same)(view) for name, view in healthy().items()}
    found = deployment_obstacle(healthy(), now)
    assert (obstacle in found, bool(found)) == (True, bool(obstacle)), found


@table(("own", "other", "obstacle"), [
    ("healthy", {}, {}, ""),
    ("a node is failing", {}, {"flags": frozenset(["fail?"])}, "a does not reach all"),
    ("no link on the bus", {}, {"link_up": False}, "a does not reach all"),
    ("slots leave", {"migrating": {1: "b"}}, {}, "a is moving"),
    ("slots come", {"importing": {1: "b"}}, {}, "a is moving"),
    ("an old role", {}, {"primary_id": ""}, "a does not know the present roles"),
])  # fmt: skip
def test_whether_a_cluster_is_in_order(own, other, obstacle):
    lines = [ClusterNode(name, AT, 0, frozenset(), "a" * (name != "a"), 0, True, ()) for name in HOSTS]
    views = {
        name: replace(healthy()[name], cluster=ClusterView(name, True, 0, 0, tuple(lines))) for name in HOSTS
    }
    seen = replace(lines[0], **own), replace(lines[1], **other), lines[2]
    views["a"] = replace(views["a"], cluster=ClusterView("a", True, 0, 0, seen))
    found = deployment_obstacle({"a": Unreachable("refused")}, views)
    assert (obstacle in found, bool(found)) == (True, bool(obstacle)), found


PATHS = Layout("/base", "shop").node(6379, sentinel=False)


@table(("facts", "requests", "obstacle"), [
    ("nothing", {}, [], ""),
    ("a command", {"lock_holder": "me@pc since 2027-01-01 00:00:00 UTC (apply)"}, [], "a command is running"),
    ("its own vote", {"lock_holder": "a job on b since 2027-01-01 00:00:00 UTC (update window, 3 min)"}, [], ""),
    ("an interrupted command", {}, ["reshard"], "unfinished (reshard)"),
    ("a full disk", {"last_look": (("disk-full", "a", "1", "9"),)}, [], "nearly full"),
    ("a disabled unit", {"enabled_units": frozenset()}, [], "might not start"),
    ("a deleted file", {"existing_paths": frozenset()}, [], "might not start"),
    ("a suspect file", {"next_start": NextStart(suspect=frozenset(["6379"]))}, [], "might not start"),
    ("a program that it may not run", {"next_start": NextStart(barred=("/usr/bin/x",))}, [], "might not start"),
    ("a bad line", {"next_start": NextStart(rejected={"6379": (1, "x")})}, [], "might not start"),
    ("root's files", {"next_start": NextStart(foreign=frozenset(["6379"]))}, [], "might not start"),
    ("a deleted part", {"next_start": NextStart(incomplete=frozenset(["6379"]))}, [], "might not start"),
    ("a deleted folder", {"displaced_folders": ["6379"]}, [], "might not start"),
    ("proxies in front of an old server", {}, ["endpoint"], ""),
    ("no stop hook", {"next_start": NextStart(overridden={PATHS.unit: "ExecStop="})}, [], "might not start"),
])  # fmt: skip
def test_what_only_its_own_host_sees(facts, requests, obstacle):
    usual = {"lock_holder": "", "last_look": (), "next_start": NextStart(), "displaced_folders": ()}
    usual |= {"enabled_units": {PATHS.unit}, "existing_paths": {PATHS.own_config}}
    found = host_obstacle("a", Stub(**usual | facts), {"a:6379": PATHS}, requests)
    assert (obstacle in found, bool(found)) == (True, bool(obstacle)), found


DUE, PRIMARY = {"due": ["x"]}, {"due": ["x"], "has_primary": True}


@table(("notices", "asking"), [
    ("nothing is due", [{}, {}, {}], []),
    ("replicas first", [PRIMARY, DUE, DUE], ["b"]),
    ("the primary last", [PRIMARY, {}, {}], ["a"]),
    ("a host is silent", [DUE, DUE], []),
    ("its clock is wrong", [DUE, DUE, {"is_open": False}], []),
    ("an obstacle", [DUE, DUE, {"obstacle": "a backup"}], []),
    ("a vote is still given", [DUE, DUE, {"vote": "b/1"}], []),
])  # fmt: skip
def test_who_may_ask(notices, asking):
    heard = {host: Notice(**{"is_open": True} | each) for host, each in zip(HOSTS, notices, strict=False)}
    assert [host for host in heard if turns.may_ask(host, HOSTS, heard)] == asking


def test_votes():
    asks, repeats = Notice(vote="b/1", step="ask"), Notice(vote="c/1", step="ask")
    assert turns.ticket_to_vote_for({"a": repeats, "b": asks}, []) == "b/1"
    assert turns.ticket_to_vote_for({"b": asks}, ["b/1"]) == ""
    assert turns.ticket_to_vote_for({"b": replace(asks, step="restart")}, []) == ""
    assert turns.lacking_votes("b/1", "ask", HOSTS, {"a": repeats, "b": asks}) == ["a", "c"]
    assert turns.lacking_votes("b/1", "reboot", ["b"], {"b": asks}) == ["b"]


@pytest.mark.parametrize(
    ("step", "silent", "held", "words"),
    [
        *(("restart", 60, 60, ""), ("restart", 100, 100, "fell silent"), ("reboot", 500, 500, "")),
        *(("reboot", 601, 601, "not returned"), ("finish", 0, 1801, "30 minutes")),
    ],
)
def test_when_the_voters_give_up(step, silent, held, words):
    found = turns.overdue("b/1", step, silent_s={"b": silent, "c": 1}, held_s=held)
    assert (words in found, bool(found)) == (True, bool(words))


def test_a_reboot_does_not_excuse_the_silence_of_another_host():
    assert "c fell silent" in turns.overdue("b/1", "reboot", silent_s={"b": 60, "c": 60}, held_s=60)


TIMER = ["OnCalendar=*-*-* 6:00", "RandomizedDelaySec=60m"]


@table(("times", "hosts"), [
    ("one hour", ["+0000 02:00", "+0000 02:00", ""], "ab"),
    ("staggered", ["+0000 02:00", "+0000 02:30", "+0000 03:00"], ""),
    ("one hour in two zones", ["+0800 07:55", "+0000 00:00", "+0000 07:55"], "ab"),
    ("after the installation", ["+0000 now", "+0000 +5", "+0000 06:50"], "abc"),
    ("only one host", ["+0000 now", "", ""], ""),
])  # fmt: skip
def test_which_hosts_their_own_updater_reboots_together(times, hosts):
    lines = [[f"unattended-upgrades /etc/50 {time}", *TIMER] if time else [] for time in times]
    facts = {host: Stub(own_reboot=parse_own_reboot(each)) for host, each in zip(HOSTS, lines, strict=True)}
    found = reboots_together(facts)
    assert "".join(found.hosts if found else ()) == hosts


def test_a_window_past_midnight_has_its_exact_length():
    status = WindowStatus(Window.parse("Sun 23:00-11:30 UTC"), False, Period(0, 45_000), is_open=False)
    assert ", 12.5 hours;" in status.when
