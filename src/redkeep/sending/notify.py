"""Sends messages through Apprise, a library for chat and mail services.

Each message is sent by a subprocess (``sender.py``), so that the memory that Apprise needs is freed afterwards.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace

from redkeep.errors import RedkeepError, UsageError
from redkeep.libraries import require
from redkeep.messages import tr
from redkeep.messages.translation import translated
from redkeep.model.typed.recipients import apprise_url
from redkeep.sending.alertsettings import Alerts
from redkeep.sending.replies import Failure, heartbeat_refusal, refusal, service_of

_ATTEMPT_TIMEOUT_S = 60
#: Pauses between the attempts of ``redkeep watch --test``, if another attempt can succeed. The user is waiting.
_TEST_RETRY_DELAYS_S = (2, 5)
_UNREADABLE = Failure(tr("Apprise cannot read this URL"), lasting=True)
_PLAIN_HTTP = replace(
    _UNREADABLE,
    advice=tr(
        "for a webhook of your own, write json:// in place of http://, or jsons:// in place of https://"
    ),
)


def urls(alerts: Alerts) -> dict[str, str]:
    """Returns environment variable -> Apprise URL. Raises ``RedkeepError`` if a variable is unset or Apprise is missing.

    If the hosts send alerts, they alone serve a recipient whose variable is unset.
    """
    for name in alerts.to:
        if not (os.environ.get(name) or alerts.from_hosts):
            raise UsageError(
                tr("the environment variable {name} is not set", name=name),
                where="alerts.to",
                next=tr("set it to an Apprise URL: read -rs {name} && export {name}", name=name),
            )
    if alerts.to:
        require("apprise", "sending messages")
    return {name: os.environ[name] for name in alerts.to if os.environ.get(name)}


def recipients(alerts: Alerts) -> dict[str, str]:
    return split(urls(alerts))


def split(variables: Mapping[str, str]) -> dict[str, str]:
    """Returns one URL for each recipient. Further URLs in the variable NAME are NAME#2, NAME#3 ...

    Otherwise a retry for one URL would repeat the message for the others.
    """
    return {
        name if number == 1 else f"{name}#{number}": apprise_url(url)
        for name, value in variables.items()
        for number, url in enumerate(re.split(r"(?i)[\s,]+(?=[a-z0-9]+://)", value.strip().lstrip(",")), 1)
    }


async def send_test(deployment: str, alerts: Alerts, sent: Callable[[str], None]) -> None:
    """Sends a test message to every recipient, and calls ``sent`` for each that accepts it. Raises ``RedkeepError``."""
    if not (addresses := recipients(alerts)):
        raise UsageError(
            tr("the deployment file has no address for messages"),
            where="alerts",
            next=tr("add a variable that holds an Apprise URL: alerts: {to: [{env: SHOP_ALERTS}]}"),
        )
    text = tr("This is a test. redkeep watch sends a message like this when writes fail.")
    text = translated(text, alerts.language)
    if failures := await try_each(addresses, f"{deployment}: test message", text, sent):
        raise not_delivered(failures)


async def try_each(
    addresses: Mapping[str, str], title: str, text: str, sent: Callable[[str], None] = lambda _: None
) -> dict[str, Failure]:
    failures: dict[str, Failure] = {}
    for name, url in addresses.items():
        for pause in (*_TEST_RETRY_DELAYS_S, None):
            failure = await send(url, title, text, "info")
            if not failure or failure.lasting or pause is None or failure.wait_s > _ATTEMPT_TIMEOUT_S:
                break
            await asyncio.sleep(max(pause, failure.wait_s))
        if failure:
            failures[name] = failure
        else:
            sent(name)
    return failures


def not_delivered(failures: dict[str, Failure]) -> RedkeepError:
    """Returns one error for these recipients."""
    reasons = [f.reason if len(failures) == 1 else f"{name}: {f.reason}" for name, f in failures.items()]
    return RedkeepError(
        tr("the message was not delivered: {reasons}", reasons="; ".join(reasons)),
        where=f"alerts.to: {', '.join(failures)}",
        next="; ".join(dict.fromkeys(failure.advice for failure in failures.values())),
    )


async def send(url: str, title: str, text: str, kind: str) -> Failure | None:
    """Sends one message to one URL, shortened to the service's limit. Returns ``None`` if the service accepted it.

    ``kind`` is Apprise's notification type: info, success, warning or failure.
    """
    if "://" not in url:  # without a URL, Apprise would use the recipients in its own configuration files
        return _UNREADABLE
    service = service_of(url)
    title = _shortened(title, service.max_bytes // 4)
    text = _shortened(text, service.max_bytes - len(f"{title}\r\n".encode()))
    process = None
    try:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-X", "utf8", "-m", "redkeep.sending.sender"),
            *("-v", "--title", title, "--notification-type", kind),
            # The URL is secret. On the command line, every user of this machine could read it.
            env={**os.environ, "APPRISE_URLS": url},
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        async with asyncio.timeout(_ATTEMPT_TIMEOUT_S):
            output, errors = await process.communicate(text.encode())
    except TimeoutError:
        return Failure(tr("no answer in time"))
    except OSError as error:  # no memory or file descriptors for the subprocess
        return Failure(str(error))
    finally:
        # Also when cancelled: a message that is sent later could overtake a newer one.
        if process is not None and process.returncode is None:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()
    failure = _result(url, output, errors)
    return failure and replace(failure, reason=without_secrets(failure.reason, url))


def _result(url: str, output: bytes, errors: bytes) -> Failure | None:
    """Judges what ``sender.py`` printed."""
    try:
        result = json.loads(output)
    except ValueError:
        last_line = errors.decode(errors="replace").strip().rpartition("\n")[2]
        return Failure(tr("Apprise gave no result: {last_line}", last_line=last_line or tr("it was stopped")))
    if "apprise --help" in result["log"]:  # the rest of Apprise's message contains the secret URL
        return _PLAIN_HTTP if re.match("(?i)https?://", url) else _UNREADABLE
    service, replies = service_of(url), result["replies"]
    if service.code_keys:  # Apprise may split a message, and repeats a request after an HTTP error
        replies = [reply for reply in replies[:-1] if reply[0] == 200] + replies[-1:]
    else:  # earlier requests may be logins and look-ups, and some end with a logout that may fail
        replies = [reply for reply in replies[-1:] if result["status"] or reply[0] < 300]
    if failure := next(filter(None, (refusal(service, *reply) for reply in replies)), None):
        return failure
    if result["status"]:
        last_line = result["log"].strip().rpartition("\n")[2].rpartition(" - WARNING - ")[2]
        if "connection error" in last_line.lower():
            return Failure(tr("the connection failed: {words}", words=last_line))
        if last_line:
            return Failure(tr("the message was not accepted: {words}", words=last_line))
        return Failure(tr("Apprise ended with status {status}", status=result["status"]))
    return None


def _shortened(text: str, max_bytes: int) -> str:
    """Cuts off the end of a text that is too long. Keeps whole lines if it can, so that no command is cut."""
    if len(text.encode()) <= max_bytes:
        return text
    start = text.encode()[: max_bytes - len(b"\n...")].decode(errors="ignore")
    return f"{whole_lines}\n..." if (whole_lines := start.rpartition("\n")[0]) else f"{start}..."


def without_secrets(text: str, url: str) -> str:
    """Hides the parts of the URL that might be tokens: an error page may quote the request."""
    for part in re.findall(r"[\w-]{6,}", url.partition("://")[2]):
        text = text.replace(part, "***")
    return text


async def heartbeat(variable: str) -> str:
    """Sends a GET request to the URL in this environment variable. Returns the text of the error, or an empty string.

    The service behind the URL raises an alert when these requests stop.
    """
    from http.client import HTTPException
    from urllib.request import urlopen

    def request() -> str:
        with urlopen(url, timeout=10) as reply:  # noqa: S310
            return heartbeat_refusal(reply.read(4096).decode(errors="replace"))

    if not (url := os.environ.get(variable, "").strip()):
        return tr("no heartbeat: the environment variable {variable} is not set", variable=variable)
    if not re.fullmatch(r"(?i)https?://\S+", url):
        return tr(
            "no heartbeat: {variable} must hold one URL that begins with https:// or http://",
            variable=variable,
        )
    try:
        reason = await asyncio.to_thread(request)
    except (OSError, ValueError, HTTPException) as error:
        reason = str(error) or type(error).__name__
    return reason and tr("the heartbeat was not delivered: {reason}", reason=without_secrets(reason, url))
