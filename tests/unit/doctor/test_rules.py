"""Running rules: accepted findings, skipped checks, and states that are hard to cause on real servers."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest

from redkeep.doctor.registry import Rule
from redkeep.doctor.rulehelpers.commands import on_host
from redkeep.doctor.rules import RULES, FindingDraft, run_rules
from redkeep.model.deploymentfile.load import load
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import Checkup, HostView, Node, Visit
from redkeep.model.doctor.nodedetails import Details, ServerLog
from redkeep.model.engine.process import ProcessFacts
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.topology import (
    Address,
    ClusterNode,
    ClusterView,
    HostFacts,
    NodeView,
    ReplicaLine,
    SentinelEntry,
    SentinelPeer,
    Unreachable,
)

ENGINE = Engine("redis", Version(7, 0, 15))
OPEN_PORT = Visit("open", ping="PONG", anonymous_info=True)


def node(port: int, *, config: dict[str, str] | None = None, host: str = "203.0.113.11", **more: Any) -> Node:
    view = NodeView(
        "primary", ENGINE, f"run-{port}", {}, config if config is not None else {"port": str(port)}
    )
    return Node(f"{host}:{port}", Address(host, port), host, replace(view, **more))


def checkup(*nodes: Node, spec: Spec | None = None, visit: Visit = OPEN_PORT) -> Checkup:
    visits = {n.address: replace(visit, run_id=n.live_view.run_id if n.live_view else "") for n in nodes}
    return Checkup("redkeep.yaml", datetime(2026, 1, 1, tzinfo=UTC), nodes, visits, spec=spec)


def spec(more: str = "") -> Spec:
    return load(f"mode: standalone\nhosts: [local]\n{more}")


def severity_by_rule(snapshot: Checkup) -> dict[str, str]:
    return {f.rule: f.severity for f in run_rules(snapshot).report.findings}


def test_accepted_findings_become_info_with_their_reason() -> None:
    exposed = node(6379)
    assert severity_by_rule(checkup(exposed))["public-exposure"] == "warning"
    accepted = run_rules(checkup(exposed, spec=spec("tls: false\n"))).report.findings
    (finding,) = (f for f in accepted if f.rule == "public-exposure")
    assert finding.severity == "info"
    assert finding.why.startswith("Accepted: the deployment file says tls: false. ")


def test_suppressed_findings_keep_their_reason() -> None:
    suppress = 'suppress: [{rule: no-password, subject: "203.0.113.11:*", because: a test server}]\n'
    result = run_rules(checkup(node(6379), node(6380, host="203.0.113.12"), spec=spec(suppress)))
    assert [(f.subject, because) for f, because in result.suppressed] == [
        ("203.0.113.11:6379", "a test server")
    ]
    assert [f.subject for f in result.report.findings if f.rule == "no-password"] == ["203.0.113.12:6380"]


def test_data_in_the_program_folder_is_no_sign_of_intrusion() -> None:
    """Many tutorials end with ``cd /usr/local/bin && redis-server``, which stores the data there."""

    def is_reported(folder: str, file: str, program: str) -> bool:
        server = node(6379, config={"dir": folder, "dbfilename": file}, info={"executable": program})
        return "signs-of-intrusion" in severity_by_rule(checkup(server))

    program = "/usr/local/bin/redis-server"
    assert not is_reported("/usr/local/bin", "dump.rdb", program)
    assert is_reported("/usr/local/bin", "redis.so", program)
    assert is_reported("/usr/lib", "dump.rdb", program)
    assert is_reported("/var/spool/cron", "dump.rdb", program)
    assert is_reported("/usr/local/bin", "dump.rdb", "")


def test_refused_command_is_reported_once_for_all_nodes() -> None:
    refused = [
        replace(node(p, config={}), details=Details(refused={"config": "NOPERM no"})) for p in (6379, 6380)
    ]
    not_checked = [f for f in run_rules(checkup(*refused)).report.findings if f.rule == "not-checked"]
    (config,) = (f for f in not_checked if f.evidence.startswith("CONFIG GET"))
    assert config.evidence == "CONFIG GET: NOPERM no"
    assert config.subject == "203.0.113.11:6379, 203.0.113.11:6380"
    assert "keepalive-off" in config.why


#: Values that are not numbers, or are out of range.
INVALID_NUMBERS = (
    "\u00b2",
    "9" * 5000,
    "-1",
    "nan",
    "inf",
    "",
    "x",
    "1_0",
    "{0}",
    "%s",
    "[::1",
    "99999999999999999999999",
)
INFO_FIELDS = (
    *(
        "used_memory",
        "repl_backlog_size",
        "uptime_in_seconds",
        "rdb_last_save_time",
        "master_link_down_since_seconds",
    ),
    *("latest_fork_usec", "instantaneous_output_repl_kbps", "maxmemory", "executable"),
)
SETTINGS = (
    "maxmemory",
    "tcp-backlog",
    "maxclients",
    "replica-announce-port",
    "cluster-node-timeout",
    "bind",
    "save",
    "dir",
)


@pytest.mark.parametrize("invalid", INVALID_NUMBERS)
def test_invalid_numbers_do_not_break_rules(invalid: str) -> None:
    """A rule that raises would be reported as ``not-checked``."""
    replicas = (ReplicaLine(Address("203.0.113.12", 6379), "online", 1, 1),)
    fields: dict[str, Any] = dict.fromkeys(HostFacts.__annotations__, ()) | {
        "system": "debian",
        "system_version": "12",
        "memory": 1 << 30,
        "clock_offset": 0.0,
        "clock_uncertainty": 0.1,
        "kernel": {"net.core.somaxconn": "128"},
    }
    facts = HostFacts(**fields)
    hosts = {"203.0.113.11": HostView(facts)}
    details = Details(second_sample={"master_repl_offset": invalid}, sample_seconds=1.0)
    process = ProcessFacts(
        pid=1, settings={"maxclients": (invalid,)}, open_files=1024, restart="always", file_changed=1.0
    )
    for name in (*INFO_FIELDS, ""):
        info = {"repl_backlog_size": "1", "rdb_last_bgsave_status": "err"} | ({name: invalid} if name else {})
        for setting in SETTINGS if not name else ("port",):
            server = node(
                6379,
                config={"save": "60 1", "appendonly": "no", setting: invalid},
                info=info,
                replicas=replicas,
            )
            findings = run_rules(
                replace(checkup(replace(server, details=details, process=process)), hosts=hosts)
            ).report.findings
            assert not [f for f in findings if "unexpected reply" in f.evidence], (name, setting, findings)


def test_rule_that_raises_is_reported_and_the_other_rules_still_run() -> None:
    def broken(_: Checkup) -> Iterator[FindingDraft]:
        yield FindingDraft("a", "b", "c", "d" * int("what is this?"))

    RULES["broken"] = Rule("broken", "error", (), broken)
    try:
        findings = run_rules(checkup(node(6379))).report.findings
    finally:
        del RULES["broken"]
    (failure,) = (f for f in findings if "broken" in f.why)
    assert (failure.rule, failure.severity) == ("not-checked", "info")
    assert "what is this?" in failure.evidence, failure
    assert "public-exposure" in {f.rule for f in findings}


def test_primary_whose_masterauth_differs_from_its_password_is_reported() -> None:
    """The replicas were not queried, but usually have the primary's password."""
    replicas = (ReplicaLine(Address("10.0.0.2", 6379), "online", 1, 1),)
    for masterauth, is_reported in (("", True), ("another", True), ("secret", False)):
        server = node(6379, config={"requirepass": "secret", "masterauth": masterauth}, replicas=replicas)
        findings = [
            f for f in run_rules(checkup(server)).report.findings if f.rule == "primary-cannot-rejoin"
        ]
        assert bool(findings) is is_reported
        assert all("its replicas could not be asked" in f.evidence for f in findings)
    alone = node(6379, config={"requirepass": "secret", "masterauth": ""})
    assert "primary-cannot-rejoin" not in severity_by_rule(checkup(alone))


def test_restart_policy_of_a_container_is_reported_as_not_checked() -> None:
    def reasons(supervisor: str) -> list[str]:
        server = replace(node(6379), process=ProcessFacts(pid=1, supervisor=supervisor))
        findings = run_rules(checkup(server)).report.findings
        return [f.why for f in findings if f.evidence.startswith("the server's restart policy")]

    (why,) = reasons("container")
    assert all(rule in why for rule in ("restart-rollback", "empty-restart-wipe", "not-supervised"))
    assert not reasons("redis.service")


def test_replicaof_in_the_unit_counts_as_persisted() -> None:
    """``--replicaof`` in ``ExecStart`` applies at every start."""
    view: dict[str, Any] = {
        "role": "replica",
        "primary": Address("203.0.113.12", 6379),
        "info": {"role": "slave"},
    }
    for options, is_reported in (
        (frozenset[str](), True),
        (frozenset({"replicaof"}), False),
        (frozenset({"slaveof"}), False),
    ):
        process = ProcessFacts(
            pid=1, config_file="/etc/redis.conf", settings={}, supervisor="redis.service", options=options
        )
        server = replace(node(6379, **view), process=process)
        assert ("replication-not-persisted" in severity_by_rule(checkup(server))) is is_reported


def test_unreachable_node_is_reported_as_not_checked() -> None:
    lost = Node("b", Address("203.0.113.12", 6379), "203.0.113.12", Unreachable("no answer in time"))
    not_checked = [f for f in run_rules(checkup(node(6379), lost)).report.findings if f.rule == "not-checked"]
    assert any(f.subject == "b" and f.evidence == "no answer in time" for f in not_checked)


def test_sentinel_without_a_known_id_is_not_reported_as_unroutable() -> None:
    """Redis 5.0 and 6.0 have no SENTINEL MYID."""

    def sentinel(host: str, other: str, sentinel_id: str) -> Node:
        address = Address(other, 26379)
        peer = SentinelPeer(address, "d" * 40, frozenset({"sentinel"}), {})
        primary = Address("10.0.0.9", 6379)
        entry = SentinelEntry("shop", primary, frozenset(), 2, 0, (), (address,), {}, (), (peer,))
        view = NodeView(
            "sentinel", Engine("redis", Version(5, 0, 6)), f"run-{host}", {}, {}, monitored=(entry,)
        )
        return Node(f"{host}:26379", Address(host, 26379), host, view, Details(sentinel_id=sentinel_id))

    for sentinel_id, is_reported in (("", False), ("e" * 40, True)):
        nodes = [sentinel(a, b, sentinel_id) for a, b in (("10.0.0.1", "10.0.0.2"), ("10.0.0.2", "10.0.0.1"))]
        assert ("announce-unroutable" in severity_by_rule(checkup(*nodes))) is is_reported


@pytest.mark.parametrize(("uptime", "is_reported"), [("3", False), ("60", True)])
def test_a_sentinel_may_still_have_the_run_id_from_before_a_restart(uptime, is_reported):
    server = node(6379)
    server = replace(server, view=replace(server.view, info={**server.info, "uptime_in_seconds": uptime}))
    entry = SentinelEntry("shop", server.address, frozenset(), 2, 0, (), (), {"runid": "d" * 40}, (), ())
    view = NodeView("sentinel", server.view.engine, "run-sentinel", {}, {}, monitored=(entry,))
    sentinel = Node("s", Address("10.0.0.1", 26379), "10.0.0.1", view)
    assert ("announce-unroutable" in severity_by_rule(checkup(server, sentinel))) is is_reported


def cluster_nodes_line(node_id: str, address: Address, *flags: str) -> ClusterNode:
    return ClusterNode(node_id, address, address.port + 10_000, frozenset(flags), "", 1, True, ())


def test_differing_addresses_of_one_cluster_node_are_one_finding() -> None:
    """Half of the 200 nodes list a different address for one node."""
    right, wrong = Address("203.0.113.11", 7000), Address("10.0.0.11", 7000)
    nodes = []
    for number in range(200):
        own_address = Address("203.0.113.11", 7000 + number)
        others = (cluster_nodes_line("node-0", wrong if number % 2 else right, "master"),) if number else ()
        lines = (cluster_nodes_line(f"node-{number}", own_address, "myself", "master"), *others)
        nodes.append(node(7000 + number, cluster=ClusterView(f"node-{number}", True, 16384, 1, lines)))
    findings = [f for f in run_rules(checkup(*nodes)).report.findings if f.rule == "announce-differs"]
    assert len(findings) == 1
    assert findings[0].subject == "203.0.113.11:7000"
    assert "10.0.0.11:7000 by " in findings[0].evidence
    assert "and 94 more" in findings[0].evidence
    assert len(findings[0].evidence) < 400


def test_advised_maxmemory_exceeds_the_memory_in_use() -> None:
    """One large script raised memory use to three times the limit."""
    mib = 1024**2
    info = {"maxmemory_policy": "noeviction", "total_system_memory": str(4096 * mib)}
    info["used_memory"] = str(183 * mib)
    full = node(6379, config={"maxmemory": str(64 * mib)}, info=info)
    (finding,) = (f for f in run_rules(checkup(full, spec=spec())).report.findings if f.rule == "memory-full")
    assert "maxmemory: 274MiB" in finding.fix


def test_two_primaries_are_one_finding() -> None:
    """The Sentinel lists the second primary as a replica of the first."""
    first, second = node(6379), node(6380)
    replicas = (SentinelPeer(second.address, "", frozenset(), {}),)
    entry = SentinelEntry("shop", first.address, frozenset(), 1, 0, (second.address,), (), {}, replicas)
    sentinel = node(26379, role="sentinel", monitored=(entry,))
    findings = run_rules(checkup(first, second, sentinel, spec=spec())).report.findings
    assert [f.subject for f in findings if f.rule == "wrong-primary"] == [second.name]


def test_suggested_ssh_command_uses_the_known_hosts_file_of_redkeep() -> None:
    server = replace(node(6379), host="h1")
    hosts = "hosts: [{name: h1, ssh: 'ops@203.0.113.11:2222'}]"
    snapshot = replace(
        checkup(server, spec=load(f"mode: standalone\n{hosts}")),
        hosts={"h1": HostView(Unreachable("timeout"))},
        ssh_options=("-o", "GlobalKnownHostsFile=.redkeep/known_hosts"),
    )
    command = on_host(snapshot, server, "free -m")
    assert command == "ssh -o GlobalKnownHostsFile=.redkeep/known_hosts ssh://ops@203.0.113.11:2222 'free -m'"


def test_apply_is_suggested_for_a_lost_host() -> None:
    """The fix must not suggest commands meant for servers that Redkeep did not deploy."""
    lost = replace(node(6379), host="h1", view=Unreachable("timeout"))
    replica = node(6380, role="replica", primary=lost.address, info={"db0": "keys=1"})
    hosts = "replicas: 1\nhosts: [{name: h1}, {name: h2}]"
    snapshot = checkup(lost, replica, spec=load(f"mode: standalone\n{hosts}"))
    snapshot = replace(snapshot, visits={**snapshot.visits, lost.address: Visit("timeout")})
    (finding,) = (f for f in run_rules(snapshot).report.findings if f.rule == "host-down")
    assert finding.fix.endswith("redkeep apply --lost h1")


def test_plain_apply_is_suggested_for_a_stopped_replica() -> None:
    stopped = replace(node(6380), host="h2", view=Unreachable("connection refused"))
    hosts = "replicas: 1\nhosts: [{name: h1}, {name: h2}]"
    snapshot = checkup(node(6379), stopped, spec=load(f"mode: standalone\n{hosts}"))
    snapshot = replace(snapshot, visits={**snapshot.visits, stopped.address: Visit("refused")})
    (finding,) = (f for f in run_rules(snapshot).report.findings if f.rule == "host-down")
    assert finding.commands == ("redkeep apply",)


def test_fix_for_a_disabled_unit_is_apply_if_there_is_a_deployment_file() -> None:
    process = ProcessFacts(supervisor="redkeep-shop-6379.service", restart="always", starts_at_boot=False)
    disabled = replace(node(6379), process=process)
    fixes = [
        next(
            f.fix for f in run_rules(checkup(disabled, spec=s)).report.findings if f.rule == "not-supervised"
        )
        for s in (None, spec())
    ]
    assert "systemctl enable redkeep-shop-6379.service" in fixes[0]
    assert fixes[1].strip() == "redkeep apply"


@pytest.mark.parametrize(
    ("target", "reported"),
    [
        ("redis://203.0.113.11:6379", True),
        ("redis://203.0.113.12:6379, rediss://203.0.113.11:6379", True),
        ("redis://203.0.113.11:63790", False),
    ],
)
def test_writes_to_a_replica_are_reported_only_if_it_is_a_target(target: str, reported: bool) -> None:
    primary = Address("203.0.113.12", 6379)
    replica = node(6379, role="replica", primary=primary, info={"errorstat_READONLY": "count=3"})
    assert ("server-refuses" in severity_by_rule(replace(checkup(replica), target=target))) == reported


def test_fix_for_a_missing_data_folder_is_apply() -> None:
    log = ServerLog("redis.log", ("Failed opening the temp RDB file for saving: No such file or directory",))
    failing = node(6379, config={"dir": "/srv/redis"}, info={"rdb_last_bgsave_status": "err"})
    snapshot = replace(
        checkup(replace(failing, host="h1", log=log), spec=load("mode: standalone\nhosts: [{name: h1}]")),
        hosts={"h1": HostView(Unreachable("timeout"))},
    )
    (finding,) = (f for f in run_rules(snapshot).report.findings if f.rule == "persistence-failing")
    assert finding.commands[-1] == "redkeep apply"


@pytest.mark.parametrize("save", ["", "3600 1"])
def test_a_start_that_never_ends_gets_a_restart_command_only_if_the_server_saves(save):
    properties = {"Type": "notify", "SubState": "start", "TimeoutStartUSec": "infinity"}
    unit = ServerLog(file="", unit="redis.service", properties=properties)
    info = {"uptime_in_seconds": "86400", "rdb_last_bgsave_status": "ok"}
    server = replace(node(6379, config={"save": save, "appendonly": "no"}, info=info), services=(unit,))
    (finding,) = (f for f in run_rules(checkup(server)).report.findings if f.rule == "service-mismatch")
    assert any("restart" in command for command in finding.commands) == bool(save)
    assert ("loses" in finding.fix) == (not save)
