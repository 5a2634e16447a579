"""The settings of a Sentinel that no command shows in full. They are read from the file that the Sentinel rewrites."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

PASSWORDS = ("auth-pass", "sentinel-pass")
#: Directive -> the number of words between it and its value. ``hostscripts/facts/host.sh`` prints the same directives.
_WORDS_BEFORE_VALUE = {
    **dict.fromkeys(("sentinel-user", "sentinel-pass", "announce-ip", "announce-port"), 0),
    "auth-user": 1,
    "auth-pass": 1,
    "rename-command": 2,
}


def saved_settings(lines: Iterable[str]) -> dict[str, str]:
    """Returns directive -> value. A key includes the primary's name and the command that is renamed, if there are any.

    A password is returned as the SHA-256 of its text in the file, where some versions quote it and others do not.
    """
    settings = {}
    for line in lines:
        word, _, rest = line.partition(" ")
        key, _, value = rest.partition(" ")
        if word != "sentinel" or key not in _WORDS_BEFORE_VALUE:
            continue
        *subjects, value = value.split(" ", _WORDS_BEFORE_VALUE[key])
        value = hashlib.sha256(value.encode()).hexdigest() if key in PASSWORDS else value.strip('"')
        settings[" ".join([key, *(subject.strip('"') for subject in subjects)])] = value
    return settings
