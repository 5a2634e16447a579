"""Turns the settings of a running server into keys of the deployment file, for ``init --from`` and ``migrate``."""

from __future__ import annotations

from redkeep.model.deploymentfile.managedsettings import key_for_setting


def persistence_of(save: str | None, appendonly: str | None) -> str:
    """Returns the value of the key ``persistence`` for these two settings."""
    enabled = {"rdb": save, "aof": appendonly == "yes"}
    return "+".join(kind for kind, is_on in enabled.items() if is_on) or "none"


def path_of(setting: str) -> tuple[str, ...]:
    """Returns where a setting stands in the deployment file: ``("eviction",)``, or ``("settings", "timeout")``."""
    key = key_for_setting(setting)
    return (key,) if key else ("settings", setting)
