"""A deployment in the lab with an update window, and the things that become due in it."""

import json
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

from tests.live.servers import until

from .alerted import ALERTS, BASE, alerted
from .repackaged import FIXED, offer_flawed
from .site import NAME

HOSTS = ["a11", "a12", "a13"]
FILE = "clients: public\naccept_risk: true\nengine: {source: package}\n" + ALERTS
#: A package manager replaces a file by renaming another one over it.
REPLACE_LIBRARY = "f=$(realpath /usr/lib/*/libssl.so.3) && cp $f $f.new && mv $f.new $f"
WANT_REBOOT = "touch /run/reboot-required"


def window(opens_in=-1, minutes=60, reboot=False):
    """The key for a window that opens in that number of minutes."""
    start = datetime.now(UTC) + timedelta(minutes=opens_in)
    period = f"{start:%a %H:%M}-{start + timedelta(minutes=minutes):%H:%M} UTC"
    return f'updates: {{window: "{period}", reboot: {str(reboot).lower()}}}\n'


@contextmanager
def deployed(lab, folder, text, later=(FIXED,)):
    """The servers run a flawed package, and the window is closed."""
    with alerted(lab, folder) as hosts:
        if later:
            offer_flawed(lab, list(lab.hosts), later)
        hosts.site.write(text + FILE + window(opens_in=600))
        hosts.site.run("apply", "--yes", env=hosts.urls, timeout=900).ok()
        hosts.news()
        yield hosts


def open_window(hosts, text, **options):
    """It opens in a minute or two, when ``apply`` has ended also on a busy machine."""
    hosts.site.write(text + FILE + window(**{"opens_in": 2} | options))
    steps = hosts.site.apply()["steps"]
    assert {step["action"] for step in steps} == {"prepare-host"}


def logs(hosts):
    """For the message of a failed assertion."""
    return "\n".join(
        hosts.on_all(f"hostname; journalctl -qu redkeep-{NAME}-window; cat {BASE}/window/memory.json")
    )


def await_message(hosts, seconds=900):
    try:
        return until(hosts.news, seconds=seconds, what="a message")
    except AssertionError as error:
        raise AssertionError(logs(hosts)) from error


def steps_of(hosts):
    """Returns host -> the step of the turn that it has, as its disk has it."""
    files = {
        host: hosts.site.lab.root_of(host) / f"{BASE[1:]}/window/memory.json" for host in hosts.site.lab.hosts
    }
    records = {host: json.loads(file.read_text()) for host, file in files.items() if file.exists()}
    return {host: record["step"] for host, record in records.items() if record["turn"]}
