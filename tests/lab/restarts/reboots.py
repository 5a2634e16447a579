"""All hosts shut down cleanly within seconds, and boot again in another order."""

import time
from concurrent.futures import ThreadPoolExecutor


def _at_their_times(action, delays):
    def later(host):
        time.sleep(delays[host])
        action(host)

    with ThreadPoolExecutor(len(delays)) as pool:
        list(pool.map(later, delays))


def shut_down_all(lab, delays):
    """``delays`` is host -> the seconds until its shutdown begins."""
    _at_their_times(lab.shut_down, delays)


def boot_all(lab, delays):
    began = time.monotonic()
    for host in sorted(delays, key=delays.get):
        time.sleep(max(0, began + delays[host] - time.monotonic()))
        lab.power_on(host)
