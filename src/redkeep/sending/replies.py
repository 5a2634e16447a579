"""What chat services accept, and what their replies mean. Several of them refuse a message with HTTP status 200.

DingTalk: https://open.dingtalk.com/document/orgapp/custom-robots-send-group-messages
WeCom: https://developer.work.weixin.qq.com/document/path/91770
Feishu and Lark: https://open.feishu.cn/document/client-docs/bot-v3/add-custom-bot
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import field
from typing import Any

from redkeep.messages import tr
from redkeep.model.values import Value

_COMPARE_URL = tr("compare the URL with https://github.com/caronc/apprise/wiki")
_COPY_URL = tr("copy the token from the robot's settings again, and check that the robot is enabled")
_WAIT = tr("the service is busy, or the robot has sent too many messages: try again in 10 minutes")
#: Characters of a reply that an error quotes.
_MAX_QUOTED = 200


class Failure(Value):
    """Why a message was not delivered."""

    reason: str
    #: whether the same message will be refused again until the user changes something
    lasting: bool = False
    advice: str = _COMPARE_URL
    #: seconds that the service asked us to wait
    wait_s: float = 0.0


class Service(Value):
    name: str = tr("the service")
    #: a regular expression for the start of its Apprise URLs
    urls: str = ""
    #: the keys that may hold the result code in a reply; empty if the format of the replies is not known
    code_keys: tuple[str, ...] = ()
    #: the maximum size of title and text together, in bytes of UTF-8
    max_bytes: int = 30000
    #: result codes that mean "busy" or "too many messages"
    passing: tuple[int, ...] = ()
    #: result code -> what the user can do
    advice: Mapping[int, str] = field(default_factory=dict)


# DingTalk and Feishu limit the whole request to 20,000 bytes. Apprise's JSON escapes make a text up to three times larger.
_SERVICES = (
    Service(
        "DingTalk",
        r"dingtalk://|\w+://oapi\.dingtalk\.com/",
        ("errcode",),
        6000,
        passing=(-1, 130101, 410100),
        advice={
            310000: tr(
                "in the robot's security settings, use the deployment's name as the keyword, or allow this "
                "machine's address. With a signature, use dingtalk://SECRET@TOKEN, and check this machine's clock"
            ),
            **dict.fromkeys((300001, 300005, 400101, 400102, 400106), _COPY_URL),
        },
    ),
    Service(
        "WeCom",
        r"wecombot://|\w+://qyapi\.weixin\.qq\.com/",
        ("errcode",),
        2048,
        passing=(-1, 45009, 45033),
        advice={93000: _COPY_URL},
    ),
    Service(
        "Feishu",
        r"(feishu|lark)://|\w+://open\.(feishu\.cn|larksuite\.com)/",
        ("code", "StatusCode"),
        6000,
        passing=(11232,),
        advice={
            19001: _COPY_URL,
            19021: tr(
                "in the robot's security settings, replace the signature with a keyword: the deployment's name"
            ),
            19022: tr("in the robot's security settings, allow this machine's address"),
            19024: tr("in the robot's security settings, use the deployment's name as the keyword"),
        },
    ),
    Service("ServerChan", r"schan://", ("code",)),
    Service("PushDeer", r"pushdeers?://", ("code",)),
)


def service_of(url: str) -> Service:
    return next((service for service in _SERVICES if re.match(service.urls, url, re.I)), Service())


def refusal(service: Service, status: int, body: str, retry_after: str = "") -> Failure | None:
    """Returns ``None`` if this HTTP reply says that the message was accepted."""
    reply = _json_object(body)
    quoted = next(
        (reply[key] for key in ("errmsg", "msg", "message", "error", "reason") if reply.get(key)), ""
    )
    quoted = " ".join(str(quoted or body).split())[:_MAX_QUOTED]
    code = next((str(reply[key]) for key in service.code_keys or ("errcode",) if key in reply), "")
    wait_s = min(float(retry_after), 3600) if retry_after.isdecimal() else 0.0
    if re.fullmatch(r"-?[1-9]\d{0,17}", code):
        passing = int(code) in service.passing or status == 429 or status >= 500
        advice = _WAIT if passing else service.advice.get(int(code), _COMPARE_URL)
        return Failure(
            tr(
                "{service} refused it: {quoted} (code {code})", service=service.name, quoted=quoted, code=code
            ),
            not passing,
            advice,
            wait_s,
        )
    if status >= 300:
        passing = status in (408, 429) or status >= 500
        reason = (
            tr("{service} answered with HTTP status {status}", service=service.name, status=status)
            if passing or status < 400
            else tr("{service} refused it with HTTP status {status}", service=service.name, status=status)
        ) + (f": {quoted}" if quoted else "")
        if status == 407:
            return Failure(
                tr("the HTTP proxy refuses the login"), True, tr("correct the proxy's user and password")
            )
        return Failure(reason, not passing, _WAIT if passing else _COMPARE_URL, wait_s)
    if service.code_keys and code != "0":
        return Failure(
            tr(
                "the reply is not one of {service}: {quoted}",
                service=service.name,
                quoted=quoted or tr("it is empty"),
            ),
            advice=tr("check whether a proxy or a firewall answers in place of the service"),
        )
    if reply.get("ok") is False or reply.get("success") is False:
        return Failure(
            tr("{service} refused it: {quoted}", service=service.name, quoted=quoted), lasting=True
        )
    return None


def heartbeat_refusal(body: str) -> str:
    """Returns the reason if the body of an HTTP 200 says that a heartbeat was not counted.

    healthchecks.io answers "OK (not found)" or "OK (rate limited)". Uptime Kuma answers ``{"ok": false, "msg": ...}``.
    The limit is five requests a minute, so it only means that other hosts' requests have arrived.
    """
    if body.startswith("OK (") and not body.startswith("OK (rate limited)"):
        return tr("the service answered {body}", body=body.strip()[:_MAX_QUOTED])
    failure = refusal(Service(), 200, body)
    return failure.reason if failure else ""


def _json_object(body: str) -> dict[str, Any]:
    try:
        document = json.loads(body)
    except ValueError, RecursionError:
        return {}
    return document if isinstance(document, dict) else {}
