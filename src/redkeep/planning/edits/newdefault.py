"""A deployment whose file has no ``persistence`` can run with snapshots only, the default before 0.7.0.

Its next ``apply`` turns the append-only file on. Until then, other commands must not rely on that file.
"""

from __future__ import annotations

from redkeep.model.deploymentfile.edit import KeyChange
from redkeep.model.deploymentfile.keyvalues import KeyValues
from redkeep.model.deploymentfile.spec import Spec

_TO_DEFAULT = KeyChange("persistence", "rdb", "rdb+aof")


def is_new_default(change: KeyChange, spec: Spec) -> bool:
    """Whether the change needed no edit of the file."""
    return change == _TO_DEFAULT and "persistence" not in spec.model_fields_set


def before_new_default(spec: Spec, applied: KeyValues | None, *, upgraded: bool) -> Spec:
    """Returns ``spec`` with ``persistence: rdb`` if the servers still run with that former default.

    ``applied`` has the keys that the hosts recorded. Releases before 0.2.0 recorded none.
    """
    if applied is not None:
        running = applied.get("persistence")
    else:
        running = "rdb" if upgraded and not (spec.backup and spec.backup.every) else None
    if is_new_default(KeyChange("persistence", running, spec.persistence), spec):
        return spec.model_copy(update={"persistence": running})
    return spec
