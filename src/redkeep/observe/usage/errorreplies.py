"""Which error replies a server sends to applications now, from two readings of INFO errorstats (since 6.2).

The counters include the errors that Redkeep, exporters and the handshakes of client libraries get. INFO commandstats
tells these apart, because it counts the errors of each command.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from redkeep.model.doctor.checkup import Node
from redkeep.model.doctor.usage import Usage, counter
from redkeep.model.engine.commands import command_categories

#: Commands on keys with which Redkeep tests writes and samples keys. Another Redkeep command might be running.
_OWN_COMMANDS = frozenset(
    ("setrange", "strlen", "getrange", "memory", "object", "scan", "randomkey", "hotkeys")
)
#: Errors that client libraries expect and handle.
_HANDLED = ("MOVED", "ASK", "TRYAGAIN", "REDIRECT", "NOSCRIPT", "BUSYGROUP")


def _is_of_applications(command: str) -> bool:
    """The commands of modules have names like JSON.GET."""
    on_data = "." in command or command_categories().get(command, frozenset()) & {
        "read",
        "write",
        "scripting",
    }
    return bool(on_data or command == "select") and command.partition("|")[0] not in _OWN_COMMANDS


def has_failed_commands(info: Mapping[str, str]) -> bool:
    """Whether a command of an application has ever failed, so that a second reading can show if that goes on."""
    return any(
        (counter(info, field, "rejected_calls") or counter(info, field, "failed_calls"))
        and _is_of_applications(field.removeprefix("cmdstat_"))
        for field, counters in info.items()
        if field.startswith("cmdstat_") and not counters.endswith("rejected_calls=0,failed_calls=0")
    )


def failing_commands(usage: Usage) -> tuple[Mapping[str, int], int]:
    """Returns the errors of each command of applications, the most frequent first, and the number of other errors."""
    own, failing = 0, Counter[str]()
    for field in (name for name in usage.second if name.startswith("cmdstat_")):
        name = field.removeprefix("cmdstat_")
        if errors := int(usage.rise(field, "rejected_calls") + usage.rise(field, "failed_calls")):
            if _is_of_applications(name) and name.partition("|")[0] not in usage.own_commands:
                failing[name] = errors
            else:
                own += errors
    return dict(failing.most_common()), own


def rising(node: Node, code: str) -> int:
    """Returns how many commands of applications got this error between the two readings."""
    if not (usage := node.usage) or not (rise := int(usage.rise(f"errorstat_{code}"))):
        return 0
    failing, others = failing_commands(usage)
    handled = 0 if code in _HANDLED else sum(int(usage.rise(f"errorstat_{c}")) for c in _HANDLED)
    # Errors are counted by code and by command, but not by both. So the same number suggests the same errors.
    return 0 if rise == others else max(0, min(rise, sum(failing.values()) - handled))
