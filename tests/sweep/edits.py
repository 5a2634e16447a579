"""An edit of the deployment file, and batches of edits. ``keys.py`` and ``settings.py`` generate them."""

from __future__ import annotations

import copy
import itertools
import json
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.histories.setups import File

KeyPath = tuple[str | int, ...]
_BATCH_SIZE = 30
#: These decide from where a restarted server gets its data, so they could hide the fault of another key.
_SHAPE = ("shards", "replicas", "persistence")


@dataclass
class Edit:
    """Values can contain ``$NAME``, ``$DISK``, ``$STORE`` and other variables, which each deployment replaces."""

    path: KeyPath
    value: Any
    #: other lines that this one needs; each is added only if the file lacks it
    needs: dict[KeyPath, Any] = field(default_factory=dict)

    @property
    def key(self) -> str:
        return ".".join(map(str, self.path))

    def __str__(self) -> str:
        return f"{self.key}={json.dumps(self.value)}"

    @property
    def drops_persistence(self) -> bool:
        return (self.key, self.value) == ("persistence", "none")

    @property
    def changes_engine(self) -> bool:
        return self.key in ("engine.flavor", "engine.source", "engine.version", "engine.path")

    @property
    def grows(self) -> bool:
        """Whether it leads to a form that no new deployment can have."""
        return (self.key, self.value) == ("tls", "both") or self.needs.get(("shards",)) == 1

    def is_named_in(self, text: str) -> bool:
        return bool(re.search(rf"(?<![\w.-]){re.escape(self.key)}(?![\w-])", text))

    def conflicts_with(self, other: Edit) -> bool:
        """Edits with a rule of their own stay alone, so that the rule excuses no other edit."""
        if any(edit.drops_persistence or edit.changes_engine or edit.grows for edit in (self, other)):
            return True
        if "name" in (self.key, other.key):  # with other ports, the file would describe a second deployment
            return True
        if (self.path[0] in _SHAPE) != (other.path[0] in _SHAPE):
            return True
        alternatives = self.path[:-1] == other.path[:-1] and self.path[-1] in ("env", "command")
        return alternatives or all(a == b for a, b in zip(self.path, other.path, strict=False))


def value_at(file: Any, path: KeyPath) -> Any:
    """Returns ``None`` if the file lacks the key."""
    try:
        for part in path:
            file = file[part]
    except LookupError, TypeError:
        return None
    return file


def edited(file: File, edits: Sequence[Edit]) -> File:
    file = copy.deepcopy(file)
    for edit in edits:
        for path, value in edit.needs.items():
            if value_at(file, path) is None:
                _put(file, path, value)
        _put(file, edit.path, edit.value)
    return file


def _put(section: Any, path: KeyPath, value: Any) -> None:
    for part, following in itertools.pairwise(path):
        if value_at(section, (part,)) is None:
            section[part] = [{}] if following == 0 else {}
        section = section[part]
    section[path[-1]] = copy.deepcopy(value)


def batches(edits: Iterable[Edit]) -> list[list[Edit]]:
    """Puts each edit into the first batch that has room, and no conflict with it."""
    result: list[list[Edit]] = []
    for edit in edits:
        for batch in result:
            if len(batch) < _BATCH_SIZE and not any(map(edit.conflicts_with, batch)):
                batch.append(edit)
                break
        else:
            result.append([edit])
    return result
