"""The kinds that code decides by, so that no decision depends on the wording of a text.

A kind is set where its text is made. The kinds of errors are in ``errors.py``, and those of events in ``logs/serverlog.py``.
"""

from __future__ import annotations

from typing import Literal

#: What the clauses of a ``LogEvent`` say, beyond its kind.
Circumstance = Literal[
    "no-memory",  # the host refused an allocation
    "no-disk",  # it could not write to its disk
    "sent-signal",  # another process sent the fatal signal
    "in-command",  # it crashed while it ran a client's command
    "with-host",
    "as-replica",  # the process that vanished was a replica
    "by-drill",
    "by-systemd",
    "no-log",  # only the uptime shows this start
    "loaded-keys",
]

#: Why a server refuses the login of a replica.
LoginRefusalKind = Literal["wrong-password", "password-changed", "needs-none", "unfit-user"]
