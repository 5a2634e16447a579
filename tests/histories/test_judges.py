"""The judges on a real server whose data is damaged on purpose."""

from __future__ import annotations

import json
import shutil
import time
from contextlib import ExitStack, closing
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from . import ages, judges
from .application import Application
from .changes import KINDS, journal_of, reads_of
from .computer import Result
from .ledger import Ledger
from .oldserver import OldServer
from .places import Local
from .readers import Readers
from .resp import Connection, ask, info
from .store import writes_in
from .verdicts import Violation
from .world import Node, Trouble
from .writes import TAGS, write

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(not shutil.which("redis-server"), reason="needs redis-server"),
]


@pytest.fixture
def world(tmp_path):
    """What the judges need of a world without faults. ``earlier`` has the dumps from before the last writes."""
    with ExitStack() as stack:
        place = Local(tmp_path, stack)
        old = OldServer(place, tmp_path / "server")
        stack.callback(old.kill)
        server = stack.enter_context(closing(Connection(old.address, old.access.login, 30)))
        app = Application(old.access, Ledger())
        first = app.fill(2 * TAGS * KINDS)
        earlier = {key: server.call("DUMP", key) for key in server.call("KEYS", "*")}
        app.fill(KINDS)
        node = Node("a11:6379", "a11", old.address, False)
        yield SimpleNamespace(
            app=app,
            ledger=app.ledger,
            troubles=[],
            open_troubles=[],
            server=server,
            earlier=earlier,
            first=first,
            place=place,
            setup={"poor": "yes"},
            file={"persistence": "aof"},
            admin=old.access.login,
            servers=[node],
            down=set(),
            with_role=lambda role: [node],
            status=lambda: {"suggestions": []},
            notices={},
            log=print,
            migrating=False,
            store_since=0,
            data_since=0,
        )


def put_back(world, *keys):
    for key in keys:
        world.server.call("DEL", key)
        if key in world.earlier:
            world.server.call("RESTORE", key, 0, world.earlier[key])


def changed(world, name):
    return [
        k for k, dump in world.earlier.items() if k.startswith(name) and world.server.call("DUMP", k) != dump
    ]


@pytest.mark.parametrize(("name", "count"), [("token", 1), ("balance", 1), ("counter", 1), ("queue", 2)])
def test_a_key_that_came_back_or_a_value_that_went_back_is_found(world, name, count):
    judges.right_values(world)
    keys = changed(world, name)
    assert world.server.call("EXISTS", *keys) == (0 if name == "token" else count)
    put_back(world, *keys)
    with pytest.raises(Violation, match=f"{count} keys, such as: {name}") as raised:
        judges.right_values(world)
    assert raised.value.rule == "wrong-value"


def test_values_that_went_back_with_their_journal_are_lost_writes(world):
    for tag in range(TAGS):
        put_back(world, journal_of(tag), *(read[1] for read in reads_of(tag)))
    with pytest.raises(Violation, match="6 writes") as raised:
        judges.nothing_lost(world)
    assert raised.value.rule == "lost-write"


def test_changes_without_a_reply_may_have_happened(world):
    unrecorded = world.app.fill(TAGS * KINDS, world.app.access)
    assert not unrecorded & world.ledger.expected()
    assert world.app.wrong_values() == []


def test_changes_continue_from_a_restored_moment(world):
    world.server.call("FLUSHALL")
    put_back(world, *world.earlier)
    later = world.app.fill(TAGS * KINDS)
    assert world.app.read(world.ledger.all()) == world.first | later
    assert world.app.wrong_values() == []


def test_readers_survive_closed_connections_but_not_a_bare_demotion(world):
    readers = Readers(lambda: world.app.access)

    def demoted():
        world.server.pipeline([["REPLICAOF", "127.0.0.1", 1], ["REPLICAOF", "NO", "ONE"]])
        return readers.fatal

    with readers.running():
        readers.judge()
        world.server.pipeline(
            [["SCRIPT", "FLUSH"], *(["CLIENT", "KILL", "TYPE", t] for t in ("normal", "pubsub"))]
        )
        readers.judge()
        assert judges.within(60, demoted)
        with pytest.raises(Violation, match="UNBLOCKED"):
            readers.judge()


def backdate(world, numbers, seconds):
    moment = time.time() - seconds
    for number in numbers:
        world.ledger._acknowledged[number] = replace(world.ledger[number], sent=moment, at=moment)


def lose_a_write(world, age):
    """The newest write has this age, and is gone."""
    backdate(world, world.ledger.all(), 1000)
    (number,) = world.app.fill(1)
    assert world.server.call("DEL", write(number).read[1])
    backdate(world, [number], age)
    return number


def broken_rule(judge, *arguments):
    try:
        judge(*arguments)
    except Violation as violation:
        return violation.rule
    return ""


@pytest.mark.parametrize(
    ("troubles", "confirmed", "notice_s", "rule"),
    [
        ("burst,power-cut", False, 60, ""),
        ("burst,power-cut", False, 3, "silent-loss"),
        ("power-cut", False, 60, "lost-write"),
        ("burst,shut-down", False, 60, "lost-write"),
        ("after restart,shut-down", False, 60, "lost-write"),
        ("burst", False, 60, "lost-write"),
        ("burst,power-cut", True, 60, "lost-confirmed"),
        ("partition,promote", True, 60, "lost-confirmed"),
        ("partition,power-cut", True, 60, ""),
    ],
)
def test_which_troubles_may_lose_a_write_of_30_seconds_ago(
    world, monkeypatch, troubles, confirmed, notice_s, rule
):
    monkeypatch.setattr(judges, "_NOTICE_S", 0)
    number, now = lose_a_write(world, 30), time.time()
    world.ledger.confirmed = {number} if confirmed else set()
    loses = {"power-cut": "crash", "shut-down": "orderly", "partition": "split", "promote": "split"}
    world.troubles = world.open_troubles = [
        Trouble(name, loses.get(name, ""), began=now - 40 * (name == "burst")) for name in troubles.split(",")
    ]
    first = datetime.fromtimestamp(now - notice_s, UTC).isoformat()
    world.notices["1"] = {"node": "a11:6379", "reason": "former-primary", "from": first, "until": None}
    assert broken_rule(judges.nothing_lost, world) == rule


def test_only_writes_that_all_replicas_have_are_confirmed(world, tmp_path):
    with ExitStack() as stack:
        replica = OldServer(world.place, tmp_path / "replica", offset=1)
        stack.callback(replica.kill)
        stack.callback(world.app.close)
        ask(replica.address, world.admin, "CONFIG", "SET", "masterauth", world.admin.password)
        ask(replica.address, world.admin, "REPLICAOF", *world.servers[0].address)
        assert judges.within(60, lambda: info(replica.address, world.admin).get("master_link_status") == "up")
        world.app.replicas = 2
        world.app.start()
        assert not judges.within(3, lambda: world.ledger.confirmed)
        world.app.replicas = 1
        assert judges.within(60, lambda: world.ledger.confirmed)


def output(text):
    return Result(("status",), 0, text, "", time.time(), time.time())


@pytest.mark.parametrize(
    ("text", "rule"),
    [
        ("a11:6379 has 1,200 keys, up to\n  14 s ago. Writes that only a12:6379 has", "false-age"),
        ("the copy on a11:6379 survives, with 1200 keys, up to 2 minutes ago", "false-age"),
        ("a11:6379 has 1200 keys, up to 260 s ago", ""),
        ("a11:6379 has 1200 keys, up to 4 minutes ago", ""),
        ("a11:6379 has 1200 keys, but the store has writes up to 14 s ago", ""),
    ],
)
def test_age_of_a_replica_that_lacks_a_write_of_200_seconds_ago(world, text, rule):
    lose_a_write(world, 200)
    assert broken_rule(ages.judge, world, None, output(text)) == rule


def test_age_of_the_backup_is_compared_with_the_content_of_the_files(world, tmp_path):
    world.server.call("CONFIG", "SET", "appendonly", "yes", "appendfsync", "always")
    assert judges.within(60, lambda: "aof_rewrite_in_progress:0" in world.server.call("INFO"))
    backdate(world, world.ledger.all(), 1000)
    backdate(world, world.app.fill(KINDS), 150)
    base, commands = (
        writes_in(next(tmp_path.rglob(name)).read_bytes()) for name in ("*.base.rdb", "*.incr.aof")
    )
    assert base | commands == {number for number in world.ledger.all() if write(number).has_own_key}
    for text in ("writes backed up 35 s ago", json.dumps({"backup": {"writes": int(time.time()) - 35}})):
        assert broken_rule(ages.judge, world, lambda: base, output(text)) == "false-age"
        assert not broken_rule(ages.judge, world, lambda: base | commands, output(text))
    assert not broken_rule(ages.judge, world, lambda: base, output("writes backed up 4 minutes ago"))


def test_no_write_is_certain_while_the_data_was_being_replaced():
    ledger, began = Ledger(), time.time() - 1
    ledger.acknowledge(1, time.time(), None)
    during = time.time()
    time.sleep(0.01)
    ledger.replace_data([2], began)
    assert ledger.certain_between(during, during) == set()
