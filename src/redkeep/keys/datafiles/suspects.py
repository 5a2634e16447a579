"""Recognizes values that an intruder may have written into an unprotected Redis.

A match is only a suspicion, because applications store such texts as well.
"""

from __future__ import annotations

import re
from typing import Literal, NamedTuple

from redkeep.keys.datafiles.content import text_of

Kind = Literal["file to plant", "ransom note", "text"]

#: Matches a cron line, a download piped to a shell, a reverse shell, or an SSH key.
_ATTACK_LINE = re.compile(
    rb"^[ \t]*+(?:\*/\d++|\*)(?:[ \t]++\S++){4}[ \t]++[^\n]{0,200}(?:curl|wget|bash|/bin/sh|python|base64|lwp-download|cd1)"
    rb"|(?:curl|wget)\b[^\n]{0,200}\|\s*+(?:ba)?sh\b"
    rb"|/dev/tcp/\d"
    rb"|\bssh-(?:rsa|ed25519)\s+AAAA[^\n]{20,}",
    re.IGNORECASE | re.MULTILINE,
)
_RANSOM_NOTE = re.compile(
    rb"\byour\s++(?:\w++\s++){0,2}(?:data|databases?|db|files|server)\b[^\0]{0,80}?\b(?:btc|bitcoins?|monero|xmr)\b"
    rb"|\b(?:btc|bitcoins?|monero|xmr)\b[^\0]{0,80}?\byour\s++(?:\w++\s++){0,2}(?:data|databases?|db|files|server)\b",
    re.IGNORECASE,
)
#: A line of a crontab, with or without a user name (crontab(5)).
_CRON_LINE = re.compile(
    rb"(?:@[a-z]+|(?:[\d*][\d*/,-]*+[ \t]++){3}(?:[\w*][\w*/,-]*+[ \t]++)[\w*][\w*/,-]*+)[ \t]++\S.*"
)
#: A line of an authorized_keys file (sshd(8)).
_SSH_KEY_LINE = re.compile(
    rb"(?:\S.*[ \t])?(?:ssh-\w+|ecdsa-sha2-\S+)[ \t]+AAAA[A-Za-z0-9+/=]{20,}(?:[ \t].*)?"
)
#: A longer value is not a "file to plant" (see ``Suspect``). Even an SSH key of 16,384 bits has only 2,800 characters.
_MAX_PLANTED_BYTES = 4096
#: Once the list has ``_MAX_SUSPECTS`` entries, only the kind "file to plant" is added, up to ``_MAX_PLANTED`` entries.
_MAX_SUSPECTS, _MAX_PLANTED = 50, 1000


class Suspect(NamedTuple):
    """A suspicious value.

    The kind ``file to plant`` is a value that an intruder wants Redis to save as a crontab or authorized_keys file.
    Such a value consists only of cron or sshd lines, surrounded by line breaks.
    """

    database: int
    key: bytes
    line: str
    kind: Kind


def payload_in(data: bytes) -> str:
    """Returns the suspicious line in the data, or ""."""
    match = _ATTACK_LINE.search(data) or _RANSOM_NOTE.search(data)
    return _first_line(data[match.start() :]) if match else ""


def _first_line(data: bytes) -> str:
    return text_of(re.split(rb"[\n\0]", data[:160].lstrip())[0])


def classify_value(value: bytes, *, is_string: bool = True) -> tuple[str, Kind] | None:
    """Returns the suspicious line in a value and the line's kind, or None if the value looks harmless.

    ``is_string`` means that ``value`` is the whole value of a string key. Only such a value can be a "file to plant".
    """
    if len(value) <= 12:  # too short for a useful attack
        return None
    if is_string and _is_file_to_plant(value):
        return _first_line(value.lstrip()), "file to plant"
    if line := payload_in(value):
        return line, "ransom note" if _RANSOM_NOTE.search(value) else "text"
    return None


def _is_file_to_plant(value: bytes) -> bool:
    """Whether the value consists of cron lines or SSH keys, with line breaks before and after them.

    An intruder needs these line breaks to separate the lines from the rest of the RDB file. cron and sshd skip that rest.
    """
    if len(value) > _MAX_PLANTED_BYTES:
        return False
    content = value.strip()
    before, _, after = value.partition(content)
    if not content or b"\n" not in before or b"\n" not in after:
        return False
    lines = [line.strip() for line in content.splitlines() if line.strip()]
    return any(all(pattern.fullmatch(line) for line in lines) for pattern in (_CRON_LINE, _SSH_KEY_LINE))


def add_suspect(
    suspects: list[Suspect], database: int, key: bytes, value: bytes, is_string: bool = True
) -> None:
    """Adds the value to ``suspects`` if the value is suspicious.

    The kind "file to plant" has a higher limit, so that values of other kinds cannot fill the list.
    """
    match = classify_value(value, is_string=is_string) if len(suspects) < _MAX_PLANTED else None
    if match and (match[1] == "file to plant" or len(suspects) < _MAX_SUSPECTS):
        suspects.append(Suspect(database, key, *match))
