"""Sends messages through Apprise, a library for chat and mail services.

Each message is sent by a subprocess, so that the memory that Apprise needs is freed afterwards.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Callable
from importlib.util import find_spec

from redkeep.errors import RedkeepError, UsageError
from redkeep.watch.deployments import Alerts

_PROGRAM = "from apprise.cli import main; main()"
_ATTEMPT_TIMEOUT_S = 60
_RETRY_DELAYS_S = (10, 30, 60, 300, 300, 900, 900, 900)
#: The tasks that are sending a message now. ``monitor.py`` waits for them before it stops.
sending: set[asyncio.Task[str]] = set()


def urls(alerts: Alerts) -> dict[str, str]:
    """Returns environment variable -> Apprise URL. Raises ``RedkeepError`` if a variable is unset or Apprise is missing."""
    for name in alerts.to:
        if not os.environ.get(name):
            raise UsageError(
                f"the environment variable {name} is not set",
                where="alerts.to",
                next=f"set it to an Apprise URL: read -rs {name} && export {name}",
            )
    if alerts.to and find_spec("apprise") is None:
        raise RedkeepError(
            "messages need Apprise, which is not installed",
            where=sys.prefix,
            next="pip install 'redkeep[watch]'",
        )
    return {name: os.environ[name] for name in alerts.to}


async def send_test(deployment: str, alerts: Alerts) -> list[str]:
    """Sends a test message to every URL, and returns the names of their variables. Raises ``RedkeepError``."""
    if not (recipients := urls(alerts)):
        raise UsageError(
            "the deployment file has no address for messages",
            where="alerts",
            next="add a variable that holds an Apprise URL: alerts: {to: [{env: SHOP_ALERTS}]}",
        )
    text = "This is a test. redkeep watch sends a message like this when writes fail."
    for name, url in recipients.items():
        if error := await send(url, f"{deployment}: test message", text, "info"):
            raise RedkeepError(
                f"the message was not delivered: {error}",
                where=f"alerts.to: {name}",
                next="compare the URL with https://github.com/caronc/apprise/wiki",
            )
    return list(recipients)


async def send(url: str, title: str, text: str, kind: str) -> str:
    """Sends one message. Returns the text of the error, or an empty string.

    ``kind`` is Apprise's notification type: info, success, warning or failure.
    """
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-c", _PROGRAM, "-v", "--title", title, "--notification-type", kind),
        # The URL is secret. On the command line, every user of this machine could read it.
        env={**os.environ, "APPRISE_URLS": url},
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        async with asyncio.timeout(_ATTEMPT_TIMEOUT_S):
            output, _ = await process.communicate(text.encode())
    except TimeoutError:
        process.kill()
        await process.wait()
        return "no answer in time"
    lines = [
        line.rpartition(" - WARNING - ")[2] for line in output.decode(errors="replace").strip().splitlines()
    ]
    if not process.returncode:
        return ""
    if "You must specify at least one server URL" in "\n".join(lines):
        return "Apprise cannot read this URL"  # Apprise's own message contains the secret URL
    return lines[-1] if lines else f"status {process.returncode}"


async def heartbeat(variable: str) -> str:
    """Sends a GET request to the URL in this environment variable. Returns the text of the error, or an empty string.

    The service behind the URL raises an alert when these requests stop.
    """
    from urllib.request import urlopen

    try:
        await asyncio.to_thread(lambda: urlopen(os.environ[variable], timeout=10).close())  # noqa: S310
    except KeyError:
        return f"no heartbeat: the environment variable {variable} is not set"
    except (OSError, ValueError) as error:
        return f"the heartbeat was not delivered: {error}"
    return ""


async def deliver(
    recipient: str,
    url: str,
    title: str,
    text: str,
    kind: str,
    *,
    report: Callable[[str], None],
    still_true: Callable[[], bool] = lambda: True,
) -> bool:
    """Sends a message, and retries for up to an hour while ``still_true()``. Returns whether it was delivered."""
    for pause in (*_RETRY_DELAYS_S, 0):
        attempt = asyncio.create_task(send(url, title, text, kind))
        sending.add(attempt)
        attempt.add_done_callback(sending.discard)
        try:
            error = await attempt
        except OSError as failure:  # no memory or file descriptors for the subprocess
            error = str(failure)
        if not error:
            return True
        report(f"message not delivered to {recipient}: {error}")
        await asyncio.sleep(pause)
        if not still_true():
            break
    return False
