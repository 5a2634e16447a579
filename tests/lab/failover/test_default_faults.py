"""With the file that ``init`` writes, no fault loses more confirmed writes than the limit, unless the owner accepts it.

REDKEEP_TEST_SEED draws other cases.
"""

import os
import random
import re
import time

import pytest

from tests.lab.failover.defaults import LIMIT, SHAPES, TAG, Deployment, host_of, lost_seconds
from tests.lab.site import NAME, unit
from tests.live.servers import until
from tests.looks import look_in_lab

pytestmark = [pytest.mark.timeout(900)]

#: Seconds after which the engine would have elected a replica.
ELECTION = 12


@pytest.fixture
def deploy(fresh_lab, tmp_path):
    made = []

    def start(shape, **options):
        made.append(Deployment(fresh_lab, tmp_path, shape, **options))
        made[-1].start_writers()
        return made[-1]

    yield start
    for deployment in made:
        deployment.stop_writers()


def judge(deployment):
    """Returns the seconds of lost writes, after it has checked them against the limit and the notices."""
    deployment.stop_writers()
    lost = deployment.lost()
    seconds = lost_seconds(lost)
    assert seconds <= LIMIT or deployment.accepted, (len(lost), seconds)
    for moment in {min(lost.values()), max(lost.values())} if lost else ():
        until(
            lambda moment=moment: deployment.has_notice(moment),
            seconds=40,
            what=f"a notice for {moment}",
            pause=3,
        )
    return seconds


def fill_thin_link(deployment, primary):
    """The replicas fall behind for 40 s. ``lab.network.limit(0)`` ends that."""
    deployment.lab.network.limit_private_too()
    deployment.lab.network.limit(2)
    deployment.ask(primary, "SET", f"{{{TAG}}}bulk", os.urandom(10_000_000))


def is_barred(deployment, node):
    return (deployment.ask(node, "INFO", "replication") or {}).get("slave_priority") == 0


@pytest.mark.safety
def test_a_cut_off_primary_stops_and_a_power_cut_of_all_hosts_loses_seconds(deploy):
    deployment = deploy("three", real_disks=True)
    lab, (primary, *replicas) = deployment.lab, deployment.roles()
    for replica in replicas:
        lab.network.cut_pair(host_of(primary), host_of(replica))
    time.sleep(LIMIT + 6)
    until(lambda: set(deployment.primaries()) - {primary})
    assert "refuses writes" in " ".join(deployment.site.run("status").stdout.split())
    for replica in replicas:
        lab.network.heal_pair(host_of(primary), host_of(replica))
    until(lambda: (deployment.ask(primary, "INFO") or {}).get("master_link_status") == "up", seconds=60)
    until(
        lambda: (
            deployment.ask(primary, "CONFIG", "GET", "min-replicas-to-write")
            == {"min-replicas-to-write": "0"}
        )
    )
    assert 0 < judge(deployment) <= LIMIT

    lost = deployment.lost()
    time.sleep(3)
    deployment.on_hosts(lab.power_cut, deployment.hosts)
    deployment.on_hosts(lab.power_on, deployment.hosts)
    assert deployment.lost() == lost


@pytest.mark.safety
def test_a_replica_that_was_cut_off_waits_for_the_owner_and_gets_the_stored_writes(deploy):
    deployment = deploy("witness", backup=True)
    lab, (primary, replica) = deployment.lab, deployment.roles()
    lab.network.cut_pair(host_of(primary), host_of(replica))
    until(lambda: is_barred(deployment, replica), seconds=LIMIT + 5)
    time.sleep(3)
    assert deployment.longest_pause() < LIMIT
    assert deployment.confirms_since(time.time() - 1)
    until(
        lambda: deployment.ask(primary, "INFO")["slave0"]["lag"] >= 20, seconds=30
    )  # it then takes the backups
    # The primary uploads in its second run. One that has begun before does not count.
    lab.exec(host_of(primary), f"systemctl stop 'redkeep-{NAME}-backup-writes.*'")
    stored = time.time() - 3
    look_in_lab(lab, [host_of(primary)], NAME, "backup-writes")
    lab.power_cut(host_of(primary))
    time.sleep(ELECTION)
    assert not deployment.primaries()
    assert until(deployment.advised_promotion, pause=1) == replica
    assert f"{replica} may lack the writes from" in " ".join(deployment.site.run("status").stdout.split())
    assert f"so {replica} gets them first" in deployment.promote(replica)
    deployment.end_outage(patience=30)
    judge(deployment)
    assert min(deployment.lost().values()) > stored


@pytest.mark.safety
def test_a_stale_replica_does_not_win_while_the_good_one_restarts(deploy):
    deployment = deploy("three")
    lab, (primary, stale, good) = deployment.lab, deployment.roles()
    lab.network.cut_pair(host_of(primary), host_of(stale))
    until(lambda: is_barred(deployment, stale), seconds=LIMIT + 5)
    lab.power_cut(host_of(primary))
    lab.exec(host_of(good), f"systemctl restart {unit(6379)}")
    time.sleep(ELECTION)
    assert stale not in deployment.primaries()
    deployment.end_outage(patience=0)
    assert deployment.primaries() == [good]
    assert judge(deployment) <= 2


@pytest.mark.safety("witness")
@pytest.mark.parametrize("shape", ["witness", "cluster"])
def test_a_replica_that_was_off_is_never_elected(deploy, shape):
    deployment = deploy(shape)
    lab, (primary, replica) = deployment.lab, deployment.roles()
    setting = r"[Manager]\nDefaultEnvironment=REDKEEP_TEST_BAR_SECONDS=1\n"
    folder = "/etc/systemd/system.conf.d"
    lab.exec(host_of(replica), f"mkdir -p {folder}; printf '{setting}' >{folder}/wait.conf")
    if shape == "cluster":  # its host has the primary of another shard, without which there is no majority
        lab.exec(host_of(replica), f"systemctl stop {unit(int(replica.partition(':')[2]))}")
    else:
        lab.power_cut(host_of(replica))
    time.sleep(LIMIT + 3)
    assert deployment.longest_pause() < LIMIT
    assert deployment.confirms_since(time.time() - 1)
    lab.power_cut(host_of(primary))
    if shape == "cluster":
        lab.exec(host_of(replica), "systemctl daemon-reexec")
        lab.exec(host_of(replica), f"systemctl start {unit(int(replica.partition(':')[2]))}")
    else:
        lab.power_on(host_of(replica))
    until(lambda: deployment.advised_promotion() == replica, seconds=40, pause=2)
    time.sleep(ELECTION)
    assert not deployment.primaries()
    lab.power_on(host_of(primary))
    deployment.end_outage(patience=120)
    assert not deployment.accepted
    assert judge(deployment) <= 2


@pytest.mark.safety
def test_a_former_primary_serves_nothing_while_its_successor_is_off(deploy):
    deployment = deploy("two")
    lab, (old, new) = deployment.lab, deployment.roles()
    lab.power_cut(host_of(old))
    deployment.end_outage(patience=0)
    lab.shut_down(host_of(new))
    lab.power_on(host_of(old))
    until(
        lambda: f"{old} was replaced by {new}" in " ".join(deployment.site.run("status").stdout.split()),
        pause=1,
    )
    time.sleep(7)  # longer than the gate waits for a silent peer
    assert deployment.ask(old, "PING") is None
    lab.power_on(host_of(new))
    deployment.end_outage(patience=120)
    assert deployment.primaries() == [new]
    assert judge(deployment) <= 1


@pytest.mark.parametrize("shape", ["two", "witness"])
def test_writes_of_a_host_that_the_owner_gives_up_get_a_notice(deploy, shape):
    deployment = deploy(shape)
    lab, (primary, replica) = deployment.lab, deployment.roles()
    lab.network.cut_pair(host_of(primary), host_of(replica))
    time.sleep(LIMIT + 5)
    lab.power_cut(host_of(primary))
    lab.network.heal_pair(host_of(primary), host_of(replica))
    lab.reinstall(host_of(primary))
    deployment.site.trust_keys()
    deployment.accepted.append(deployment.site.run("apply", "--lost", host_of(primary), "--yes").ok().stdout)
    assert judge(deployment) > LIMIT


def test_the_owner_can_start_a_former_primary_whose_replica_stays_off(deploy):
    deployment = deploy("two")
    lab, (primary, replica) = deployment.lab, deployment.roles()
    deployment.on_hosts(lab.power_cut, deployment.hosts)
    lab.power_on(host_of(primary))
    deployment.end_outage(patience=0)
    assert len(deployment.accepted) == 1
    lab.power_on(host_of(replica))
    deployment.site.wait_ok()
    assert deployment.primaries() == [primary]
    assert judge(deployment) <= 2


@pytest.mark.safety
def test_a_cluster_elects_no_replica_that_was_cut_off(deploy):
    deployment = deploy("cluster")
    lab, (primary, replica) = deployment.lab, deployment.roles()
    lab.network.cut_pair(host_of(primary), host_of(replica))
    time.sleep(LIMIT + 2)
    lab.power_cut(host_of(primary))
    until(lambda: is_barred(deployment, replica), seconds=20)
    time.sleep(3)
    assert not deployment.primaries()
    deployment.end_outage(patience=0)
    assert f"{replica} may lack the writes from" in deployment.accepted[-1]
    judge(deployment)


@pytest.mark.parametrize("count", [50, 1], ids=["many-values", "one-value"])
def test_a_replica_that_has_fallen_behind_on_a_thin_link_is_not_elected(deploy, count):
    """While one large value arrives, the replica's files do not grow."""
    deployment = deploy("witness")
    lab, (primary, replica) = deployment.lab, deployment.roles()
    lab.network.limit_private_too()
    lab.network.limit(1)
    for number in range(count):  # 40 s of that link
        deployment.ask(primary, "SET", f"bulk{number}", os.urandom(5_000_000 // count))
    until(lambda: is_barred(deployment, replica), seconds=LIMIT + 5)
    lab.power_cut(host_of(primary))
    time.sleep(ELECTION)
    assert not deployment.primaries()
    assert deployment.advised_promotion() == replica


@pytest.mark.safety("two")
@pytest.mark.parametrize("shape", ["two", "witness", "cluster"])
def test_a_primary_that_returns_prefers_its_disk_to_a_replica_that_was_behind(deploy, shape):
    """The replica has got bytes until the power cut, so it looks recent."""
    deployment = deploy(shape, real_disks=True)
    lab, (primary, _) = deployment.lab, deployment.roles()
    lab.exec(host_of(primary), f"systemctl stop redkeep-{NAME}-keep.timer")  # its look could come by chance
    fill_thin_link(deployment, primary)
    time.sleep(LIMIT + 4)
    lab.power_cut(host_of(primary))
    lab.network.limit(0)
    time.sleep(0 if shape == "two" else ELECTION)
    lab.power_on(host_of(primary))
    deployment.end_outage(patience=120)
    assert not deployment.accepted
    assert judge(deployment) <= 2


def test_promote_states_the_lag_of_a_replica_without_sentinels(deploy):
    deployment = deploy("two")
    lab, (primary, _) = deployment.lab, deployment.roles()
    fill_thin_link(deployment, primary)
    time.sleep(LIMIT + 12)
    lab.power_cut(host_of(primary))
    lab.network.limit(0)
    began = time.time()
    deployment.end_outage(patience=0)
    assert judge(deployment) > LIMIT
    stated = re.search(r"all writes up to (\d+) s ago", deployment.accepted[0])
    assert int(stated[1]) >= began - min(deployment.lost().values())


def test_a_primary_on_a_host_without_a_sentinel_stops_too(deploy):
    deployment = deploy("four")
    (node,) = set(deployment.servers) - {f"{host}:6379" for host in deployment.sentinel_hosts}
    if deployment.primaries() != [node]:
        deployment.site.run("switchover", "--to", node, "--yes").ok()
    others = [host for host in deployment.hosts if host != host_of(node)]
    for host in others:
        deployment.lab.network.cut_pair(host_of(node), host)
    time.sleep(LIMIT + 6)
    for host in others:
        deployment.lab.network.heal_pair(host_of(node), host)
    assert 0 < judge(deployment) <= LIMIT


def test_a_cache_elects_a_stale_copy(deploy):
    deployment = deploy("witness", more="eviction: allkeys-lru\n")
    lab, (primary, replica) = deployment.lab, deployment.roles()
    lab.network.cut_pair(host_of(primary), host_of(replica))
    time.sleep(LIMIT + 6)
    lab.power_cut(host_of(primary))
    assert until(deployment.primaries, seconds=40) == [replica]


def drawn_fault(draw, deployment, gone):
    """Causes one fault. Returns its name, and what ends it."""
    lab, running = deployment.lab, [host for host in deployment.hosts if deployment.lab.is_on(host)]
    primaries = [host_of(node) for node in deployment.primaries()]
    host = draw.choice(primaries * 2 + running)
    kinds = ["power cut", "reboot", "power cut of all"]
    if len(running) > 1:
        kinds += ["cut link", "cut link", "cut host"] + ["thin link"] * 2 * bool(primaries)
    if not gone and len(running) > 1:
        kinds += ["lost host", "lost host"]
    kind = draw.choice(kinds)
    if kind == "thin link":
        for primary in deployment.primaries():
            fill_thin_link(deployment, primary)
        return kind, lambda: lab.network.limit(0)
    if kind.startswith("cut"):
        others = [other for other in running if other != host]
        others = others if kind == "cut host" else [draw.choice(others)]
        for other in others:
            lab.network.cut_pair(host, other)
        return f"{kind} {host}-{'+'.join(others)}", lambda: [lab.network.heal_pair(host, o) for o in others]
    hosts = running if kind == "power cut of all" else [host]
    deployment.on_hosts(lab.shut_down if kind == "reboot" else lab.power_cut, hosts)
    if kind == "lost host":
        gone.add(host)
        return f"{kind} {host}", lambda: None
    return f"{kind} {'+'.join(hosts)}", lambda: deployment.on_hosts(lab.power_on, hosts)


#: One host has few kinds of faults.
DRAWN = ["one"] * 3 + ["two"] * 7 + ["witness"] * 11 + ["three"] * 11 + ["cluster"] * 8


@pytest.mark.parametrize(("number", "shape"), [*enumerate(DRAWN)])
def test_drawn_faults(deploy, record_property, number, shape):
    draw = random.Random(f"{os.environ.get('REDKEEP_TEST_SEED')} {number}")
    deployment, gone, faults = deploy(shape, real_disks=True), set(), []
    primary = deployment.roles()[0]
    for _ in range(draw.choice([1, 2, 2])):
        if any(map(deployment.lab.is_on, deployment.hosts)):
            faults.append(drawn_fault(draw, deployment, gone))
            time.sleep(draw.choice([0.5, 4, 7, 15, 15]))
    for _, end in draw.sample(faults, len(faults)):
        end()
        time.sleep(draw.choice([0, 0, 12]))
    names = [name for name, _ in faults]
    print(f"primary {primary}, {names}")
    is_single = len(faults) == 1 and "of all" not in names[0]
    # Without a third host, nothing can tell a lost primary from a cut.
    must_heal = is_single and (SHAPES[shape][1] != "standalone" or not gone)
    deployment.end_outage(patience=120 if must_heal else 25)
    assert not (must_heal and deployment.accepted)
    time.sleep(3)
    pause, seconds = deployment.longest_pause(), judge(deployment)
    result = (
        f"{shape}, {names}: lost {seconds:.1f} s, pause {pause:.1f} s, promoted {len(deployment.accepted)}"
    )
    record_property("result", result)
    print("RESULT", number, result)
