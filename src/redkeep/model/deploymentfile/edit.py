"""How two deployment files differ, by what their keys affect (``affects.py``)."""

from __future__ import annotations

from redkeep.messages import tr
from redkeep.model.deploymentfile.affects import ALL_HOSTS, OPERATOR, Affects
from redkeep.model.deploymentfile.keypaths import affects
from redkeep.model.deploymentfile.keyvalues import KeyValues, as_typed
from redkeep.model.values import Value


class KeyChange(Value):
    key: str
    #: ``None`` if that file lacks the key
    old: str | None
    new: str | None

    @property
    def affects(self) -> Affects:
        return affects(self.key)

    @property
    def text(self) -> str:
        words = {None: tr("(not set)"), "": tr("(empty)"), "{}": tr("(set)")}
        old, new = (words.get(v) or as_typed(self.key, v or "") for v in (self.old, self.new))
        return f"{self.key}: " + old + " -> " + new


class Edit(Value):
    """The difference between the applied file and another one. ``Edit()`` is none."""

    changes: tuple[KeyChange, ...] = ()
    #: Whether hosts, accounts or settings have another order. The files on the hosts follow that order.
    reordered: bool = False
    #: whether the hosts have not recorded the keys of their file, so that any key might differ
    unknown: bool = False

    @property
    def of_hosts(self) -> tuple[KeyChange, ...]:
        return tuple(change for change in self.changes if OPERATOR not in change.affects)

    @property
    def waits(self) -> bool:
        """Whether the hosts need an ``apply`` for this edit, or might."""
        return self.unknown or self.reordered or bool(self.of_hosts)

    @property
    def needs_all_hosts(self) -> tuple[str, ...]:
        """The top-level keys whose edit cannot be applied while a host is off."""
        return tuple(dict.fromkeys(c.key.partition(".")[0] for c in self.changes if ALL_HOSTS in c.affects))

    def touches(self, *keys: str) -> bool:
        """Whether one of these keys or sections differs, or might."""
        return self.unknown or any(change.key.startswith(keys) for change in self.changes)


def compare(old: KeyValues, new: KeyValues) -> Edit:
    changes = (KeyChange(k, old.get(k), new.get(k)) for k in sorted({*old, *new}) if old.get(k) != new.get(k))
    old_order, new_order = (
        [key for key in keys if "." in key and key in old and key in new and OPERATOR not in affects(key)]
        for keys in (old, new)
    )
    return Edit(tuple(changes), reordered=old_order != new_order)
