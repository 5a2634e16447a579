"""Asks at a terminal for the URLs of alerts. They contain tokens, so they are neither echoed nor printed."""

from __future__ import annotations

import re
from collections.abc import Callable

from redkeep.cli.inputs import ask_secret
from redkeep.cli.output import err, wrapped
from redkeep.messages import tr
from redkeep.model.typed.recipients import apprise_url, own_webhook
from redkeep.model.typed.text import pasted


def ask_recipient(prompt: str, read: Callable[[str], str] = ask_secret) -> str:
    """Returns a URL that Apprise reads, or an empty string for Enter. ``prompt`` is shown as it is."""
    while answer := pasted(read(prompt)):
        url = apprise_url(answer)
        service = _service_name(url)
        if not service and _service_name(url := own_webhook(answer)):
            service = tr("your own webhook, as JSON")
        if service:
            if re.fullmatch(r"dingtalk://\w+/?", url):
                url = _with_signing_secret(url, read)
            err(tr("Alerts go to {service}.", service=service))
            return url
        err(
            wrapped(
                tr(
                    "Redkeep cannot read this address. Paste one whole webhook address or Apprise URL, "
                    "or press Enter to skip."
                )
            )
        )
    return ""


def ask_heartbeat(prompt: str, read: Callable[[str], str] = ask_secret) -> str:
    """Returns an http(s) URL, or an empty string for Enter."""
    while answer := pasted(read(prompt)):
        if re.fullmatch(r"(?i)https?://[^\s/]\S*", answer) and apprise_url(answer) == answer:
            return answer
        err(wrapped(tr("Paste the monitoring service's URL with https://, or press Enter to skip.")))
    return ""


def _with_signing_secret(url: str, read: Callable[[str], str]) -> str:
    while secret := pasted(read(tr("The robot's signing secret (SEC...; Enter if it has none): "))):
        if re.fullmatch(r"SEC[A-Za-z0-9]+", secret):
            return url.replace("://", f"://{secret}@")
        err(tr("A signing secret begins with SEC, and has only letters and digits."))
    err(tr("If the robot requires a keyword, set it to the deployment's name."))
    return url


def _service_name(url: str) -> str:
    """Returns an empty string if Apprise cannot read the URL. Sends nothing."""
    from apprise import Apprise

    # Without an echo, it is easy to paste an address twice.
    if not re.fullmatch(r"\w+://\S+", url) or url.count(url[:20]) > 1:
        return ""
    try:
        plugin = Apprise.instantiate(url)
    except Exception:  # each plugin has its own parser, and its error can quote the URL
        return ""
    return "" if plugin is None else str(plugin.service_name)
