"""Finds what an error text means: an exception, a stack trace, or lines of a server's log. Connects to nothing.

The entries are in ``pages/errors/``. One matches if the text has one of its ``codes`` as a word in capitals, or one of its
``texts`` in any case; there, * stands for a few words and ? for at most one character. Its ``expressions`` are regular
expressions for the text in lower case. Its ``words`` match only alone, because other programs print them too.
With ``network``, an address in the text can add a cause. If no entry
matches a text that is about Redis, their ``hints`` are tried: the words that every library uses for such an error.

No part of the text is returned, except an IP address and its port: the text can have passwords.
"""

from __future__ import annotations

import re
import tomllib
from functools import cache
from importlib.resources import files
from ipaddress import ip_address
from typing import Any

from redkeep.messages import tr
from redkeep.messages.translation import translated
from redkeep.model.advice import Run
from redkeep.model.network.privateranges import is_private
from redkeep.model.values import Value

MAX_BYTES = 1 << 20
#: An earlier file outranks a later one.
_FILES = (
    "files",
    "system",
    "refusals",
    "cluster",
    "commands",
    "replication",
    "libraries",
    "network",
    "connections",
    "general",
)
_MAX_OTHERS = 2
#: Matches within this number of characters are parts of one message.
_SAME_MESSAGE = 160
_ABOUT_REDIS = re.compile(r"[rj]edis|valkey|lettuce|sidekiq|bullmq|kombu|6379|replyerror|responseerror")
_COLOURS = re.compile(r"\x1b\[[0-9;]{0,20}m")
#: A log in JSON has its line breaks and quotes as escapes.
_ESCAPED_SPACE = re.compile(r"\\[nrt]")
_ESCAPED_SIGN = re.compile(r"""\\(?=['"/])""")
_APOSTROPHE = re.compile(r"[\u2018\u2019]|\\u0027|&#0?39;|&#x27;")
#: The frames of a stack trace have names such as connect and timeout, whatever the error is.
_FRAMES = re.compile(r'(?m)^[ \t]*(?:at .*|File ".*(?:\n {4}.*)?|#\d+ .*)')
#: redis-py takes ERR off the server's reply.
_PYTHON_REPLY = re.compile(r"""(?:ResponseError|pipeline caused error)(?:: |\(['"])(?=[a-z])""")
_SECRETS = re.compile(r"://\S{0,300}@|\b(?:password|passwd|pwd|auth)\W{1,4}\S{1,300}")
#: Go prints its own address first, as in 10.0.0.1:50000->10.0.0.2:6379.
_ADDRESS = re.compile(
    r"(?a)(?<![\w.])(\d{1,3}(?:\.\d{1,3}){3}|localhost|::1)\]?(?:/<unresolved>)?[: ](\d{2,5})\b(?!->)"
)
_DISCOVERS = re.compile(r"cluster|sentinel|redirect|moved|slot|[+][so]down")


class Explanation(Value):
    kind: str
    lang: str
    meaning: str
    #: the likeliest first
    causes: tuple[str, ...]
    #: the command that tells the causes apart
    next: Run
    pages: tuple[str, ...]
    #: the meanings of other errors in the text
    others: tuple[str, ...]


@cache
def entries() -> dict[str, dict[str, Any]]:
    folder = files("redkeep").joinpath("pages", "errors")
    documents = (
        tomllib.loads(folder.joinpath(f"{name}.toml").read_text(encoding="utf-8")) for name in _FILES
    )
    return {name: entry for document in documents for name, entry in document.items()}


def explain_error(text: str, lang: str, *, managed: bool) -> Explanation | None:
    """``managed`` is whether there is a deployment file, so that the suggested command needs no address."""
    lines = _APOSTROPHE.sub("'", _ESCAPED_SIGN.sub("", _ESCAPED_SPACE.sub("\n", _COLOURS.sub("", text))))
    text = _PYTHON_REPLY.sub(r"\g<0>ERR ", " ".join(lines.split()))
    lower = text.lower()
    found = [
        (name, entry, at)
        for name, entry in entries().items()
        if (at := _position(entry, text, lower)) is not None
    ]
    is_guess = not found
    if is_guess and _ABOUT_REDIS.search(lower):
        text = " ".join(_FRAMES.sub("", lines).split())
        lower = text.lower()
        hinted = ((n, e, _position({"texts": e.get("hints", ())}, text, lower)) for n, e in entries().items())
        found = [(name, entry, at) for name, entry, at in hinted if at is not None][:1]
    if not found:
        return None
    name, entry, at = found[0]
    causes, pages = list(entry[lang]["causes"]), list(entry["pages"])
    if entry.get("network") and (hint := _address_cause(name, lower, at)):
        place, cause, page = hint
        causes.insert(place, translated(cause, lang))
        pages.insert(place, page)
    others = [
        other[lang]["meaning"]
        for key, other, place in found[1:]
        if key != "cannot-connect" and abs(place - at) > _SAME_MESSAGE
    ]
    guess = translated(tr("Redkeep does not know this text, and goes by single words of it."), lang)
    words = [] if managed else ["redis://HOST:PORT"]
    command = entry["command"]
    if command == "ssh":
        command, words = "check", words and [*words, "--ssh", "root@HOST"]
    return Explanation(
        name,
        lang,
        f"{guess} " * is_guess + entry[lang]["meaning"],
        tuple(causes),
        Run(command, *words),
        tuple(dict.fromkeys(pages)),
        tuple(others[:_MAX_OTHERS]),
    )


def _position(entry: dict[str, Any], text: str, lower: str) -> int | None:
    codes = entry.get("codes", ())
    if lower.removeprefix("(error) ").strip("-") in map(str.lower, (*codes, *entry.get("words", ()))):
        return 0
    for code in codes:
        if code in text and (match := re.search(rf"(?a)\b{code}\b", text)):
            return match.start()
    for phrase in entry.get("texts", ()):
        parts, pattern = _pattern(phrase)
        if all(map(lower.__contains__, parts)) and (match := re.search(pattern, lower)):
            return match.start()
    matches = (re.search(expression, lower) for expression in entry.get("expressions", ()))
    return next((match.start() for match in matches if match), None)


@cache
def _pattern(phrase: str) -> tuple[list[str], str]:
    """Returns the literal parts of a phrase, which are quick to look for, and its regular expression."""
    pattern = re.escape(phrase.lower()).replace(r"\*", ".{1,80}?").replace(r"\?", ".?")
    if phrase.isupper():  # EPIPE is also a part of executePipeline
        pattern = rf"(?a)\b{pattern}\b"
    return re.split(r"[*?]", phrase.lower()), pattern


def _address_cause(name: str, lower: str, at: int) -> tuple[int, str, str] | None:
    """Returns a cause that the failing address suggests: its place among the causes, its text, and its page."""
    masked = _SECRETS.sub(lambda secret: " " * len(secret[0]), lower)
    match = min(_ADDRESS.finditer(masked), key=lambda each: abs(each.start() - at), default=None)
    if match is None:
        return None
    try:
        host = ip_address("127.0.0.1" if match[1] == "localhost" else match[1])
    except ValueError:
        return None
    address, discovers = f"{match[1]}:{match[2]}", bool(_DISCOVERS.search(lower))
    if host.is_loopback or host.is_unspecified:
        if match[1] != "localhost" and (discovers or match[2] != "6379"):
            cause = tr(
                "If you did not configure {address}, a node or Sentinel announces it. On another host, that "
                "address is the client itself.",
                address=address,
            )
            return 0, cause, "announce-loopback"
        cause = tr(
            "{address} is the client's own host or container. If the server is elsewhere, the client ignores "
            "your setting, or got this address from a node or Sentinel.",
            address=address,
        )
        return 0, cause, "announce-loopback"
    if is_private(str(host)) and (discovers or name != "refused"):
        cause = tr(
            "{address} is a private address, which works only inside its network. If you did not configure "
            "it, a node or Sentinel announces it.",
            address=address,
        )
        return int(not discovers), cause, "announce-unroutable"
    return None
