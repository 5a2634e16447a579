"""Copies from Redis 8.12, which cannot be installed. A proxy in front of Redis 8.8 adds the replies of its manual."""

import asyncio
from contextlib import contextmanager

import pytest

from redkeep.keys.comparing import compare
from redkeep.keys.copying import copy
from redkeep.keys.primaries import primaries_at_url
from redkeep.model.typed.targets import Access
from tests.live.everykind.engines import REDIS
from tests.live.migrate.managed import REPLICATION, Service, proxy
from tests.live.servers import running

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

LATER = 4_000_000_000_000


class Newer:
    """What Redis 8.12 stores beside the values."""

    def __init__(self):
        self.expiries, self.marks, self.dumps = {}, set(), {}

    def answer(self, words):
        match words[0].upper(), *words[1:]:
            case b"SPEXPIRETIME", key, b"MEMBERS", _, *members:
                times = [b":%d\r\n" % self.expiries.get((key, member), -1) for member in members]
                return b"*%d\r\n" % len(times) + b"".join(times)
            case b"SPEXPIREAT", key, time, b"MEMBERS", _, member:
                self.expiries[member] = int(time)
                return b"*1\r\n:1\r\n"
            case b"BLESS", b"GET", key:
                return b"*1\r\n$8\r\nNO-EVICT\r\n" if key in self.marks else b"*0\r\n"
            case b"BLESS", b"SET", key, b"NO-EVICT":
                self.marks.add(key)
                return b":1\r\n"
            case b"DUMP", key if key in self.dumps:
                return b"$%d\r\n%b\r\n" % (len(self.dumps[key]), self.dumps[key])
        return None


@contextmanager
def newer_server(folder, version="8.12.0", without=()):
    """Yields its URL, a client, and its additions."""
    newer = Newer()
    refused = dict.fromkeys((*REPLICATION, *without), "-ERR unknown command '{name}'")
    with (
        running(REDIS.binary, folder) as server,
        proxy(Service(refused, answer=newer.answer, version=version), server.port) as port,
    ):
        yield f"redis://127.0.0.1:{port}", server.client(), newer


@pytest.mark.parametrize(
    ("version", "change", "words"),
    [
        (
            "8.12.0",
            lambda n: n.expiries.update({(b"tags", b"a"): LATER}),
            "tags is a set whose members expire",
        ),
        (
            "9.4.0",
            lambda n: n.expiries.update({(b"tags", b"a"): LATER}),
            "tags is a set whose members expire",
        ),
        ("8.12.0", lambda n: n.marks.add(b"name"), "name has a mark of BLESS"),
        (
            "9.4.0",
            lambda n: n.dumps.update({b"ranks": b"\x30" + bytes(20)}),
            "ranks is a zset in a form unknown",
        ),
    ],
    ids=["members", "members-later", "mark", "form"],
)
@pytest.mark.safety("members")
def test_what_the_target_would_drop_is_refused_before_any_change(empty, tmp_path, version, change, words):
    with newer_server(tmp_path, version) as (url, old, newer):
        old.sadd("tags", "a", "b"), old.set("name", "x"), old.zadd("ranks", {"a": 1})
        change(newer)
        empty.run("migrate", url, "--yes").error(4, words)
    assert empty.admin(empty.port).dbsize() == 0


def test_an_ordinary_copy_names_its_doubt_first_and_compares_all_keys_at_the_cut_over(empty, tmp_path):
    with newer_server(tmp_path) as (url, old, _):
        old.sadd("tags", "a", "b")
        refused = empty.run("migrate", url)
        assert "cannot vouch for anything else" in " ".join(refused.stderr.split()), refused.transcript
        copied = empty.run("migrate", url, "--yes", "--json").ok().json
        assert (copied["keys"], copied["follows_changes"]) == (1, False)
    assert empty.admin(empty.port).smembers("tags") == {"a", "b"}


def test_a_target_of_that_series_gets_marks_and_expiries_and_their_lack_is_a_difference(tmp_path):
    async def work(action):
        async with primaries_at_url(source, Access()) as old, primaries_at_url(target, Access()) as new:
            return await action(old, new)

    with (
        newer_server(tmp_path / "a") as (source, old, had),
        newer_server(tmp_path / "b", without=["restore"]) as (target, _, got),
    ):
        old.sadd("tags", "a", "b"), old.set("name", "x")
        had.marks.add(b"name")
        had.expiries[b"tags", b"a"] = LATER
        assert asyncio.run(work(copy)).written == 2
        assert (got.marks, got.expiries) == ({b"name"}, {b"a": LATER})
        # The stand-in has not moved the expiry from the temporary key. Real payloads would differ then, too.
        old.config_set("set-max-listpack-entries", 0), old.sadd("tags", "c"), old.srem("tags", "c")
        assert [difference.key for difference in asyncio.run(work(compare)).differences] == [b"tags"]
        got.expiries[b"tags", b"a"] = LATER
        assert asyncio.run(work(compare)).differences == []
