"""A deployment in the lab with an update window, and the things that become due in it."""

import itertools
import json
import re
import threading
import time
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

from redis.exceptions import RedisClusterException, RedisError

from tests.lab.alerts.alerted import ALERTS, BASE, alerted
from tests.lab.images.repackaged import FIXED, NEWER_RPM, offer_flawed
from tests.lab.site import NAME
from tests.live.servers import until

HOSTS = ["a11", "a12", "a13"]
FILE = "clients: public\naccept_risk: true\n" + ALERTS
SENTINEL, CLUSTER = (f"mode: {mode}\nengine: {{source: package}}\n" for mode in ("sentinel", "cluster"))
#: For a lab with ``shared=STORE``.
STORE = "/mnt/backups"
ONE_SERVER = (
    "mode: standalone\nengine: {source: package}\npersistence: rdb+aof\nmaxmemory: auto\n"
    f"backup: {{to: {STORE}, every: 1h}}\n"
)
#: A package manager replaces a file by renaming another one over it.
REPLACE_LIBRARY = "f=$(realpath /usr/lib/*/libm.so.6) && cp $f $f.new && mv $f.new $f"
WANT_REBOOT = "touch /run/reboot-required"


def window(opens_in=-1, minutes=60, reboot=False, outage=False):
    """The key for a window that opens in that number of minutes."""
    start = datetime.now(UTC) + timedelta(minutes=opens_in)
    period = f"{start:%a %H:%M}-{start + timedelta(minutes=minutes):%H:%M} UTC"
    return f'updates: {{window: "{period}", reboot: {str(reboot).lower()}{", outage: true" * outage}}}\n'


@contextmanager
def deployed(lab, folder, text, later=(FIXED,)):
    """The servers run a flawed package, and the file has no window yet."""
    with alerted(lab, folder) as hosts:
        if later:
            offer_flawed(lab, list(lab.hosts), later)
        hosts.site.write(text + FILE)
        hosts.site.run("apply", "--yes", env=hosts.urls, timeout=900).ok()
        hosts.news()
        yield hosts


def make_all_due(hosts):
    """A fixed rpm and a reboot on each host, and a replaced library on one."""
    hosts.on_all(NEWER_RPM + "mkdir -p /boot; touch /boot/vmlinuz-4.18.0-2")
    hosts.site.lab.exec("a12", REPLACE_LIBRARY)


def open_window(hosts, text, **options):
    """Returns the key. Neither its addition nor its change restarts a node."""
    key, before = window(**options), processes(hosts)
    hosts.site.write(text + FILE + key)
    hosts.site.apply()
    assert processes(hosts) == before
    return key


def next_window(hosts, text, number, **options):
    """Opens another window than before, and spares the waits for the timer and for quiet after a command."""
    open_window(hosts, text, opens_in=-10 * number, minutes=60 + 10 * number, **options)
    hosts.on_all(f"touch -d -1min {BASE}/operator.lock; systemctl start --no-block redkeep-{NAME}-window")


class Writer:
    """Writes a new key every few milliseconds, and notes each one that the server acknowledges."""

    def __init__(self, site, prefix):
        self._site, self._prefix, self._stop = site, prefix, threading.Event()
        self._thread = threading.Thread(target=self._write)
        #: key -> the time of its acknowledgement
        self.written = {}

    def __enter__(self):
        self._site.access()
        self._thread.start()
        until(lambda: self.written, seconds=60, what="a write")
        return self

    def __exit__(self, *_):
        self._stop.set()
        self._thread.join()

    def _write(self):
        with self._site.lab.inside("cli"), self._site.client() as client:
            for key in (f"{self._prefix}:{number}" for number in itertools.count()):
                try:
                    client.set(key, key)
                    self.written[key] = time.monotonic()
                except RedisError, RedisClusterException, OSError:
                    time.sleep(0.02)
                if self._stop.wait(0.004):
                    self._ended = time.monotonic()
                    return

    @property
    def longest_pause(self):
        return max(b - a for a, b in itertools.pairwise([*self.written.values(), self._ended]))

    def lost(self):
        """Asks with a new client."""
        with self._site.lab.inside("cli"), self._site.client() as client:
            read = getattr(client, "mget_nonatomic", client.mget)  # a Cluster's client has it
            return sum(key != value for key, value in zip(self.written, read([*self.written]), strict=True))


def pause_in(message):
    """Returns the longest pause that a message of the window names."""
    return max(map(float, re.findall(r"rites paused for (?:at most )?([\d.]+) s", message)), default=None)


def processes(hosts):
    """Returns host -> the start times of its servers and Sentinels."""
    lab = hosts.site.lab
    command = "for p in $(pgrep -P 1 'redis|valkey'); do cut -d ' ' -f 22 /proc/$p/stat; done"
    return dict(zip(filter(lab.is_on, lab.hosts), hosts.on_all(command), strict=True))


def logs(hosts):
    """For the message of a failed assertion."""
    return "\n".join(
        hosts.on_all(f"hostname; journalctl -qu redkeep-{NAME}-window; cat {BASE}/window/memory.json")
    )


def await_message(hosts, words="", seconds=900):
    """Returns all messages up to the first one with these words."""
    news = []

    def has_come():
        news.extend(hosts.news())
        return any(words in message for message in news)

    try:
        until(has_come, seconds=seconds, what="a message")
    except AssertionError as error:
        raise AssertionError(f"{news}\n{logs(hosts)}") from error
    return news


def steps_of(hosts):
    """Returns host -> the step of the turn that it has, as its disk has it."""
    lab = hosts.site.lab
    files = {host: lab.root_of(host) / f"{BASE[1:]}/window/memory.json" for host in lab.hosts}
    records = {host: json.loads(file.read_text()) for host, file in files.items() if file.exists()}
    return {host: record["step"] for host, record in records.items() if record["vote"].startswith(f"{host}/")}


def await_step(hosts, step, also=lambda host: True):
    """Returns the host whose turn has come to this step."""
    deadline = time.monotonic() + 900
    while not (found := [host for host, has in steps_of(hosts).items() if has == step and also(host)]):
        assert time.monotonic() < deadline, logs(hosts)
        time.sleep(0.05)
    return found[0]
