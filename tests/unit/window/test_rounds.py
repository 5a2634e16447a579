"""Whole rounds on simulated hosts. ``world.py`` checks at each stop what must always hold."""

from pathlib import Path

import pytest
from tests.unit.gate.gateworld import table
from tests.unit.window.host import FIX, OLD

from redkeep.model.state.lockholder import LockHolder

STOPPED = "shop: the update in the window was stopped: "


def test_an_ordinary_round(world):
    world.make_all_due()
    world.run(until=lambda: world.holder_in("restart"))
    assert [LockHolder.read(host.lock_holder).as_dict("host", "window_minutes") for host in world.hosts] == [
        {"host": "b", "window_minutes": 9}
    ] * 3
    assert world.message() == (
        "shop: the window has updated a, b, c\n"
        f"a, b, c: installed redis-server {FIX} in place of {OLD}\n"
        "a, b, c: restarted the nodes that ran the old redis-server\n"
        "a, b, c: rebooted the system\n"
        "The primary is now b:6379.\n"
        "Afterwards, all nodes were healthy and in sync.\n(success)"
    )
    assert [world.did(action) for action in ("install", "restart", "reboot", "switchover")] == [
        "bca",
        "bbccaa",
        "bca",
        "a",
    ]
    assert world.events[0][0] >= 60
    assert (world.is_at_rest, {node.version for node in world.nodes}) == (True, {FIX})
    assert not any(Path(host.layout.before_reboot).exists() for host in world.hosts)
    assert "all the window has updated a, b, c" in Path(world.a.layout.window_log).read_text()
    world.run(120)
    assert (world.last_round.result, world.last_round.undelivered, len(world.messages)) == ("updated", {}, 1)


def test_in_a_cluster_each_primary_gets_its_role_back(cluster):
    before, cluster.fixes = cluster.primaries, frozenset()
    cluster.make_all_due()
    message = cluster.message()
    assert (cluster.did("reboot"), cluster.primaries, "primar" in message) == ("abc", before, False)
    assert [host.take_backs for host in cluster.hosts] == [1, 1, 1]
    assert "Known flaws remain: CVE-" in message


def test_a_role_that_does_not_come_back_stops_the_round(cluster):
    cluster.make_all_due()
    cluster.a.refuses_role = True
    message = cluster.message()
    assert message.startswith(STOPPED + "a: a:7000 did not become a primary again")
    assert (
        "The primaries are now b:7000, c:7000, c:7001.\nTo spread them over the hosts again: redkeep switchover --restore"
        in message,
        cluster.did("reboot"),
    ) == (True, "a")


def test_a_reboot_makes_the_restart_for_a_library_needless(world):
    world.b.replace("libssl.so.3")
    world.c.replace("libssl.so.3")
    world.b.wants_reboot = True
    assert "c: restarted the nodes that ran the old libssl.so.3" in world.message()
    assert (world.did("restart"), world.did("reboot"), world.tried) == ("cc", "b", set())


def test_slow_work_is_no_failure(world):
    world.b.offered, world.b.wants_reboot = (FIX,), True
    vars(world.b).update(slow_stop_s=130, slow_tenant_s=400, rewrite_s=30)
    world.run(until=lambda: world.holder_in("reboot"))
    vars(world.b).update(slow_stop_s=0, loading_s=130)
    assert world.message().startswith("shop: the window has updated b\n")
    assert world.now > world.b.booted + 400


@pytest.mark.parametrize("mode", ["world", "cluster"])
def test_a_primary_whose_switchover_fails_keeps_running(request, mode):
    world = request.getfixturevalue(mode)
    before, primary = world.primaries, world.nodes[0]
    run_id, world.a.fails_switchover = primary.run_id, True
    world.a.replace("libssl.so.3")
    assert world.message().startswith(STOPPED + f"a: the switchover of {primary.name} has failed")
    assert (primary.run_id, world.primaries, world.a.switchovers, world.did("restart")) == (
        run_id,
        before,
        2,
        "a",
    )
    assert "did not finish in time" in Path(world.a.layout.window_log).read_text()


@table(("after_boot", "name", "cure"), [
    ("a service", {"mariadb.service": "failed"}, "mariadb.service", "systemctl status mariadb.service"),
    ("a container", {"app": "failed"}, "the container app", "log of the container app"),
    ("one that is gone", {"app": "gone"}, "the container app", "log of the container app"),
    ("one that fails again and again", {"app": "flapping"}, "the container app", "log of the container app"),
    ("a proxy that comes and goes", {"proxy": "flapping"}, "the endpoint proxy of shop", "redkeep apply"),
    ("a proxy without a primary", {"proxy": "no-primary"}, "the endpoint proxy of shop", "redkeep apply"),
    ("the proxy", {"proxy": "moved 172.29.0.1:6400"}, "the endpoint proxy of shop at 172.29.0.1:6400", "redkeep apply"),
])  # fmt: skip
def test_what_does_not_return_from_a_reboot_stops_the_round(world, after_boot, name, cure):
    world.set_all(wants_reboot=True, after_boot=after_boot)
    message = world.message()
    assert message.startswith(STOPPED + f"b: {name} did not return from the reboot")
    assert ("b: rebooted the system" in message, cure in message, "(failure)" in message) == (
        True,
        True,
        True,
    )
    assert world.now < world.b.booted + 200
    runs = world.a.runs
    world.run(200)
    assert world.a.runs == runs
    assert (world.did("reboot"), world.is_at_rest, world.last_round.result) == ("b", True, "stopped")


@pytest.mark.parametrize(
    ("fault", "cure"), [("failed", "started"), ("failed", "removed"), ("flapping", "started")]
)
def test_no_later_window_reboots_a_host_until_that_is_mended(world, fault, cure):
    world.set_all(wants_reboot=True, after_boot={"mariadb.service": fault})
    world.message()
    world.next_window()
    world.set_all(offered=(FIX,))
    message = world.message()
    assert "c: a reboot is due; that is left to you, because mariadb.service did not return" in message
    assert (world.did("install"), world.did("reboot")) == ("bca", "b")
    world.set_all(after_boot={})
    world.b.tenants = {"app": "running"} | ({"mariadb.service": "running"} if cure == "started" else {})
    assert world.message().startswith("shop: the window has updated a, c\n")
    assert not Path(world.b.layout.before_reboot).exists()


@pytest.mark.parametrize("installer", ["window", "another updater"])
def test_a_package_that_fails_its_trial_stops_no_node(world, installer):
    world.make_all_due()
    world.broken = {FIX}
    for host in world.hosts if installer != "window" else ():
        host.set_package(FIX)
    message = world.message()
    assert message.startswith(STOPPED + "b: the new programs on b do not start")
    assert (f"b: went back to {OLD}" in message, f"a, c also have {FIX}" in message) == (
        True,
        installer != "window",
    )
    assert (world.b.package, world.did("restart") + world.did("reboot")) == (OLD, "")
    if installer == "window":
        world.next_window()
        assert "installed" not in world.message()
        assert (world.did("install"), world.did("reboot")) == ("b", "bca")


@pytest.mark.parametrize("installer", ["window", "another updater"])
def test_a_node_that_does_not_start_gets_its_previous_program(world, installer):
    world.make_all_due()
    world.crashing = {FIX}
    if installer != "window":
        world.b.set_package(FIX)
    message = world.message()
    assert message.startswith(STOPPED + "b: b:6379 does not start: the server ended with status 1")
    assert world.now < 60 + 100
    assert {(node.version, node.is_healthy) for node in world.nodes} == {(OLD, True)}
    assert (world.did("restart"), world.did("reboot"), [h.memory.rejected for h in world.hosts]) == (
        "bb",
        "",
        [[FIX]] * 3,
    )


def test_a_failed_installation_stops_the_round_with_its_cure(world):
    world.make_all_due()
    world.b.install_error, world.b.kept = "the disk is full", "5:7.0.15-0"
    message = world.message()
    assert (message.startswith(STOPPED + "b: the disk is full"), "What to do: mend it" in message) == (
        True,
        True,
    )
    assert (world.events, world.b.memory.rejected) == ([], [])


def test_a_package_that_no_node_has_started_is_taken_back(world):
    world.make_all_due()
    world.run(until=lambda: world.did("install"))
    world.nodes[2].stop()
    message = world.message()
    assert (f"went back to {OLD}" in message, world.b.package, world.b.memory.rejected) == (True, OLD, [])
    assert (message.startswith(STOPPED + "b: c:6379 does not answer"), world.did("restart")) == (True, "")


@table(("values", "words", "installs", "reboots"), [
    ("its own server", {"own_server": "redis-server.service"}, "own redis-server.service\nWhat to do: update", "ca", "bca"),
    ("other packages", {"install_error": "it would also change libc6"}, "because it would also change", "ca", "bca"),
    ("a hold", {"is_on_hold": True}, "on hold", "ca", "bca"),
    ("no restart policy", {"policy": "no"}, "What to do: docker update --restart unless-stopped app", "bca", "ca"),
    ("a silent Docker", {"is_docker_silent": True}, "docker does not answer", "bca", "ca"),
    ("a broken proxy", {"proxy_fault": "stopped"}, "the endpoint proxy of shop does not serve on b", "bca", "ca"),
    ("an inhibitor", {"is_inhibited": True}, "blocks shutdowns", "bca", "ca"),
    ("a second deployment", {"neighbours": ["blog"]}, "also has servers of blog", "bca", "ca"),
    ("a sign that stays", {"keeps_wanting_reboot": True}, "still asks for it", "bca", "bca"),
    ("an outdated proxy", {"replaced_in_proxy": ("haproxy",)}, "would disconnect", "bca", "bca"),
])  # fmt: skip
def test_a_refusal_is_left_to_the_owner_and_the_other_work_goes_on(world, values, words, installs, reboots):
    world.make_all_due()
    vars(world.b).update(values)
    message = world.message()
    assert (message.startswith("shop: the window has updated a, b, c\n"), words in message) == (True, True), (
        message
    )
    assert (world.did("install"), world.did("reboot")) == (installs, reboots)


def test_a_host_whose_package_has_changed_series_is_left_alone(world):
    world.make_all_due()
    world.b.set_package("6:8.8.0-1")
    world.b.offered = ("6:8.8.1-1",)
    message = world.message()
    assert message.startswith("shop: the window has updated a, c\n")
    assert (
        "has changed from 7.0 to 8.8, which the next restart or reboot would start\nWhat to do: set engine.version"
        in message
    )
    assert "b: redis-server 6:8.8.1-1 is available; that is left" in message
    assert "b" not in {host for _, host, _ in world.events}


@table(("values", "failure"), [
    ("no reboot", {"wants_reboot": True, "ignores_reboot": True}, "b: the system did not reboot"),
    ("a restart does not help", {"keeps_library": True}, "b: this is still due after its turn"),
    ("no end of loading", {"loading_s": 9999}, "b: its turn took too long"),
    ("no end of an installation", {"offered": (FIX,), "install_s": 1830}, "b has not ended its turn in 30 minutes"),
    ("no append-only file", {"rewrite_s": 9999}, "b: a server has not written its append-only file"),
])  # fmt: skip
def test_a_turn_without_effect_stops_the_round(world, values, failure):
    vars(world.b).update(values)
    for host in world.hosts:
        host.replace("libssl.so.3")
    assert world.message().startswith(STOPPED + failure)
    world.run(60)
    assert ({host for _, host, _ in world.events}, world.is_at_rest) == ({"b"}, True)
