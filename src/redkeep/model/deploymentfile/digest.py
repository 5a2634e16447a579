"""The digest of a deployment file. The hosts store it, and every release must compute the same one for the same file."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from itertools import combinations
from typing import Any

from pydantic import BaseModel

from redkeep.model.deploymentfile.affects import OPERATOR
from redkeep.model.deploymentfile.keypaths import affects
from redkeep.model.deploymentfile.spec import Spec

#: Section -> the keys that released records contain even with their default. Never add to this: any other key is
#: recorded only if it differs from its default, so a new key changes no record of a file that does not use it.
_ALWAYS_RECORDED = {
    "": "name mode engine shards replicas maxmemory persistence appendfsync eviction clients sentinels sentinel_port "
    "allow_from auth sentinel_auth crash_failover application suppress tls failover port drills accept_risk adopted "
    "passwords backup alerts settings hosts",
    "engine": "flavor source version path",
    "application": "allow deny",
    "accounts": "allow deny enabled read_only keys channels database password password_sha256",
    "suppress": "rule subject because",
    "passwords": "app admin replication",
    **dict.fromkeys(
        ("accounts.password", "passwords.app", "passwords.admin", "passwords.replication"), "env command"
    ),
    "backup": "to every keep environment",
    "backup.keep": "hourly daily weekly",
    "alerts": "to heartbeat language",
    "endpoint": "port hosts",
    "endpoint.hosts": "name ssh public fingerprint",
    "hosts": "name ssh private public zone network fingerprint",
}


def unrecorded(value: Any, path: str = "") -> dict[Any, Any]:
    """Returns the keys that a record leaves out, as the argument ``exclude`` of Pydantic's ``model_dump``."""
    if isinstance(value, BaseModel):
        always, fields = _ALWAYS_RECORDED.get(path, "").split(), type(value).model_fields
        found: dict[Any, Any] = {
            name: True
            if name not in always and inner == fields[name].get_default(call_default_factory=True)
            else unrecorded(inner, f"{path}.{name}".lstrip("."))
            for name, inner in value
        }
    elif isinstance(value, tuple | Mapping):
        items = value.items() if isinstance(value, Mapping) else enumerate(value)
        found = {place: unrecorded(inner, path) for place, inner in items}
    else:
        return {}
    return {place: inner for place, inner in found.items() if inner}


def digest(spec: Spec) -> str:
    return hashlib.sha256(spec.model_dump_json(exclude=unrecorded(spec)).encode()).hexdigest()


def digests_without_operator_keys(spec: Spec) -> Iterator[str]:
    """Yields the digests that the file had before some of the keys were added that concern only the operator."""
    defaults = {name: field.default for name, field in Spec.model_fields.items() if OPERATOR in affects(name)}
    if spec.hosts_alert:
        del defaults["alerts"]
    added = [(name, default) for name, default in defaults.items() if getattr(spec, name) != default]
    for count in range(1, len(added) + 1):
        for removed in combinations(added, count):
            yield digest(spec.model_copy(update=dict(removed)))
