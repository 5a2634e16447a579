"""A cut-over by copy ends although applications write faster than the old server can be read."""

import re
import time
from contextlib import suppress
from dataclasses import replace

import pytest
from redis import ResponseError

from tests.live.migrate.managed import REPLICATION, SERVICES, Service, proxy
from tests.live.migrate.test_following import assert_equal, cut_over_after
from tests.live.migrate.test_guards import OLD, fill
from tests.live.migrate.test_migrate import migrate
from tests.live.servers import running
from tests.terminal import at_terminal

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


class FasterWriter:
    """Writes two keys for each of its keys that Redkeep reads, so each round has twice the keys of the one before."""

    def __init__(self, client):
        self.client, self.unread, self.count = client, set(), 0
        self.read_seconds = 0.2

    def write(self, count):
        names = [b"fast:%d" % number for number in range(self.count, self.count + count)]
        with suppress(ResponseError):  # the cut-over has stopped writes
            self.client.mset(dict.fromkeys(names, 1))
            self.unread.update(names)
            self.count += count

    def on_request(self, words):
        for name in self.unread.intersection(words):
            self.unread.remove(name)
            time.sleep(self.read_seconds)
            if self.count < 2000:
                self.write(2)


@pytest.mark.parametrize("can_block", [True, False])
def test_cut_over_stops_chasing_the_writes(empty, can_block, tmp_path):
    service = Service(dict.fromkeys(REPLICATION, "-ERR unknown command")) if can_block else SERVICES["aws"]
    with running(OLD, tmp_path) as old:
        writer = FasterWriter(fill(old))
        with proxy(replace(service, passes_messages=True, on_request=writer.on_request), old.port) as port:
            migrate(empty, f"127.0.0.1:{port}")
            with at_terminal(empty.run, "migrate", "--cut-over") as screen:
                screen.expect("yes/no")
                writer.write(5)
                screen.press("yes\n")
                screen.expect("yes/no")
                writer.read_seconds, before = 0, writer.count
                screen.press("yes\n")
                status, text = screen.finish(), " ".join(screen.text.split())
        if can_block:
            assert (status, writer.count) == (0, before), text
            assert_equal(old, empty)
        else:
            assert status == 4, text
            assert "stop your applications" in text
        assert text.count("write faster than Redkeep copies") == 1


def test_slow_answers_are_not_taken_for_writes(empty, tmp_path):
    delays = []

    def delay(words):
        if delays and b"commandstats" in words:
            time.sleep(delays.pop())

    service = replace(SERVICES["tencent"], on_request=delay)
    with running(OLD, tmp_path) as old, proxy(service, old.port) as port:
        fill(old)
        migrate(empty, f"127.0.0.1:{port}")
        cut_over_after(empty, lambda: delays.extend([3.2, 3.2]))
        assert not delays
        assert_equal(old, empty)


def test_writes_that_are_too_fast_from_the_start_are_chased_only_once(empty, tmp_path):
    service = Service(dict.fromkeys(REPLICATION, "-ERR unknown command"), passes_messages=True)
    with running(OLD, tmp_path) as old:
        writer = FasterWriter(fill(old))
        writer.read_seconds = 0.1
        with proxy(replace(service, on_request=writer.on_request), old.port) as port:
            migrate(empty, f"127.0.0.1:{port}")
            writer.write(2)
            with at_terminal(empty.run, "migrate", "--cut-over") as screen:
                screen.expect("yes/no")
                writer.read_seconds, before = 0, writer.count
                screen.press("yes\n")
                status, text = screen.finish(), " ".join(screen.text.split())
        assert (status, writer.count) == (0, before), text
        assert re.search(r"write faster than Redkeep copies.* about \d+ s now", text)
        assert "Writes stop now" in text
        assert_equal(old, empty)


def test_a_long_round_shows_its_progress(empty, tmp_path):
    def delay(words):
        if words[0].upper() == b"TYPE" and words[1].startswith(b"late:"):
            time.sleep(0.004)

    service = Service(dict.fromkeys(REPLICATION, "-ERR unknown command"), passes_messages=True)
    with running(OLD, tmp_path) as old, proxy(replace(service, on_request=delay), old.port) as port:
        client = fill(old)
        migrate(empty, f"127.0.0.1:{port}")
        text = cut_over_after(empty, lambda: client.mset({f"late:{n}": n for n in range(2000)}))
        assert re.search(r"changed keys, round 1: [\d,]+ of 2,000", text)
        assert_equal(old, empty)
