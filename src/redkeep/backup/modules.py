"""The modules that a backup records (``hostscripts/backup/modules.sh``), and the refusals that follow from them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.modules.installed import LoadedModule

#: A receipt has an underscore in place of each such byte of a name.
_UNSAFE = re.compile(rb"[^\w.-]")


def recorded_modules(receipt: Mapping[str, Any]) -> tuple[LoadedModule, ...]:
    """Raises one of ``MALFORMED`` (``model/state/formats.py``)."""
    pairs = (word.split("=") for word in receipt.get("modules", "").split())
    return tuple(LoadedModule(_as_recorded(name), int(version)) for name, version in pairs)


def _as_recorded(name: str) -> str:
    return _UNSAFE.sub(b"_", name.encode()).decode()


def newest_of(modules: Iterable[LoadedModule]) -> tuple[LoadedModule, ...]:
    """Returns the highest version of each module."""
    return tuple({each.name: each for each in sorted(modules, key=lambda m: (m.name, m.version))}.values())


def names_of(modules: Iterable[LoadedModule]) -> str:
    return ", ".join(each.name for each in newest_of(modules))


def modules_json(modules: Iterable[LoadedModule]) -> list[dict[str, Any]]:
    return [each.as_dict("name", "version") for each in modules]


def require_names(needed: Sequence[LoadedModule], names: Iterable[str], where: str) -> None:
    """Raises ``RefusedError`` if a module of the backup is not among ``names``."""
    present = set(map(_as_recorded, names))
    if missing := [each for each in needed if each.name not in present]:
        raise RefusedError(
            tr("the backup needs modules that the deployment lacks: {modules}", modules=names_of(missing)),
            where=where,
            next=tr("add them to `modules` in the deployment file, and run {apply}", apply=Run("apply")),
        )


def require_versions(
    needed: Sequence[LoadedModule], present: Iterable[LoadedModule], where: str, *, then: Run
) -> None:
    """Raises ``RefusedError`` for an older module, which might not read the data of a newer one."""
    versions = {each.name: each.version for each in needed}
    for each in present:
        if each.version < (version := versions.get(_as_recorded(each.name), each.version)):
            raise RefusedError(
                tr(
                    "the backup needs version {needed} of the module {module}, and the deployment has {present}",
                    needed=version,
                    module=each.name,
                    present=each.version,
                ),
                where=where,
                next=tr("install that version or a later one on every host, and run {command}", command=then),
            )


def refuse_on_this_computer(needed: Sequence[LoadedModule], backup: str, *, next: str) -> None:
    """Raises ``RefusedError`` if the backup has modules. Their files are on the hosts, and are never run elsewhere."""
    if needed:
        raise RefusedError(
            tr(
                "this computer cannot load the backup, which needs modules: {modules}",
                modules=names_of(needed),
            ),
            where=tr("backup {backup}", backup=backup),
            next=next,
        )
