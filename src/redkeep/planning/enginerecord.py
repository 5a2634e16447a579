"""The record of the engine that a deployment uses, for the keys of ``engine`` that its file leaves out.

The identity on the hosts stores it. Without a record, the defaults of ``deploymentfile/spec.py`` apply.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import replace
from typing import Any

from redkeep.model.engine import EngineRequest, Flavor, Source
from redkeep.model.values import Value


class EngineRecord(Value):
    flavor: Flavor
    source: Source
    #: the release of an official archive, or the release series of a bundled server
    version: str | None = None

    @classmethod
    def of(cls, request: EngineRequest) -> EngineRecord | None:
        """A request with a path has no record, because only the deployment file can name a path."""
        if request.path:
            return None
        return cls(request.flavor, request.source, None if request.source == "package" else request.version)

    @classmethod
    def from_document(cls, data: Any) -> EngineRecord:
        """Raises one of ``MALFORMED`` (``model/formats.py``). The values become parts of paths and URLs."""
        flavor, source, version = data["flavor"], data["source"], data["version"]
        if flavor not in ("redis", "valkey") or source not in ("package", "bundled", "tarball"):
            raise ValueError(source)
        if version is not None and not re.fullmatch(r"[0-9][0-9A-Za-z.:~+_-]*", version):
            raise ValueError(version)
        return cls(flavor, source, version)


def completed(wanted: EngineRequest, given: Collection[str], record: EngineRecord | None) -> EngineRequest:
    """Fills in the file's request from the record. ``given`` are the keys that the file has under ``engine``.

    Only ``plan`` and ``apply`` look for another release or flavor (``usecases/apply/engine.py``).
    Until then, the record counts.
    """
    if record is None or wanted.path:
        return wanted
    if "source" in given and not (wanted.is_official and record.source == "tarball"):
        return wanted
    version = record.version if record.source == "tarball" else wanted.version or record.version
    return replace(wanted, flavor=record.flavor, source=record.source, version=version)
