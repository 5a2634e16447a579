"""Turns the webhook addresses that chat services show into the URLs that Apprise reads."""

from __future__ import annotations

import re
from urllib.parse import parse_qsl, quote, urlsplit

from redkeep.model.typed.text import pasted

#: Host -> the rest of a webhook's address, and Apprise's scheme. From ``notify_url`` in Apprise's plugins.
_WEBHOOKS = {
    "oapi.dingtalk.com": (r"/robot/send\?access_token=(\w+)(?:&(?:timestamp|sign)=[^&\s,]*)*", "dingtalk"),
    "qyapi.weixin.qq.com": (r"/cgi-bin/webhook/send\?key=([\w-]+)", "wecombot"),
    "open.feishu.cn": (r"/open-apis/bot/v2/hook/([\w-]+)", "feishu"),
    "open.larksuite.com": (r"/open-apis/bot/v2/hook/([\w-]+)", "lark"),
    "hooks.slack.com": (r"/services/(\w+/\w+/\w+)", "slack"),
}


def apprise_url(text: str) -> str:
    """Converts one webhook address of DingTalk, WeCom, Feishu, Lark or Slack. Returns any other text unchanged."""
    for host, (rest, scheme) in _WEBHOOKS.items():
        if match := re.fullmatch(rf"(?ai)(?:https?://)?{re.escape(host)}{rest}/?", pasted(text)):
            return f"{scheme}://{match[1]}"
    return text


def own_webhook(address: str) -> str:
    """Returns the URL with which Apprise posts JSON to this http(s) address.

    Returns an empty string for other text, and for an address of a chat service, which would refuse that JSON.
    """
    try:
        parts = urlsplit(address)
    except ValueError:
        return ""
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.hostname in _WEBHOOKS:
        return ""
    # Apprise passes on the parameters that begin with "-", and decodes them twice.
    query = "&".join(
        "-" + "=".join(quote(quote(part, safe="")) for part in pair)
        for pair in parse_qsl(parts.query, keep_blank_values=True)
    )
    url = f"{parts.scheme.replace('http', 'json')}://{parts.netloc}"
    if not query:
        return url + parts.path
    # Before a query, Apprise drops the path's last slash unless it is encoded.
    return f"{url}{re.sub(r'(?<=.)/$', '%2F', parts.path) or '/'}?{query}"
