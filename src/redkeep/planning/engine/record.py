"""The record of the engine that a deployment uses, for the keys of ``engine`` that its file leaves out.

The identity on the hosts stores it. Without a record, the defaults of ``deploymentfile/spec.py`` apply.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import replace
from typing import Any

from redkeep.model.engine import pgpkey
from redkeep.model.engine.endoflife import maintained_series
from redkeep.model.engine.versions import EngineRequest, Flavor, Source
from redkeep.model.updates.packageversions import series_of, version_matches
from redkeep.model.values import Value


class EngineRecord(Value):
    flavor: Flavor
    source: Source
    #: the release of an official archive, or the release series of a bundled server or a repository
    version: str | None = None
    #: as in ``Repository``
    keys: tuple[tuple[str, str], ...] = ()
    flat: tuple[str, ...] = ()

    @classmethod
    def of(cls, request: EngineRequest) -> EngineRecord | None:
        """A request with a path has no record, because only the deployment file can name a path."""
        if request.path:
            return None
        if request.source == "repository":
            repository = request.repository
            return cls(request.flavor, request.source, repository.series, repository.keys, repository.flat)
        return cls(request.flavor, request.source, None if request.source == "package" else request.version)

    @classmethod
    def from_document(cls, data: Any) -> EngineRecord:
        """Raises one of ``MALFORMED`` (``model/state/formats.py``). The values become parts of paths and URLs."""
        flavor, source, version = data["flavor"], data["source"], data["version"]
        if flavor not in ("redis", "valkey") or source not in ("package", "bundled", "tarball", "repository"):
            raise ValueError(source)
        if version is not None and not re.fullmatch(r"[0-9][0-9A-Za-z.:~+_-]*", version):
            raise ValueError(version)
        if source != "repository":
            return cls(flavor, source, version)
        keys = tuple((str(name), key["packets"]) for name, key in data["keys"].items())
        if series_of(version) != version or any(
            [*pgpkey.fingerprints(key["packets"])] != key["fingerprints"] for key in data["keys"].values()
        ):
            raise ValueError(version)
        return cls(flavor, source, version, keys, tuple(map(str, data["flat"])))

    def as_json(self) -> dict[str, Any]:
        record = self.as_dict("flavor", "source", "version")
        if self.source != "repository":
            return record
        keys = {
            name: {"fingerprints": [*pgpkey.fingerprints(key)], "packets": key} for name, key in self.keys
        }
        return {**record, "keys": keys, "flat": [*self.flat]}


def completed(wanted: EngineRequest, given: Collection[str], record: EngineRecord | None) -> EngineRequest:
    """Fills in the file's request from the record. ``given`` are the keys that the file has under ``engine``.

    Only ``plan`` and ``apply`` look for another release or flavor (``usecases/apply/engine.py``).
    Until then, the record counts.
    """
    source = wanted.source if "source" in given or record is None else record.source
    if source == "repository" and not wanted.path:
        flavor = (
            record.flavor
            if record and ("source" not in given or ("flavor" not in given and record.source == source))
            else wanted.flavor
        )
        return from_repository(replace(wanted, flavor=flavor), record)
    if record is None or wanted.path:
        return wanted
    if "source" in given and not (wanted.is_official and record.source == "tarball"):
        return wanted
    version = record.version if record.source == "tarball" else wanted.version or record.version
    return replace(wanted, flavor=record.flavor, source=record.source, version=version)


def from_repository(wanted: EngineRequest, record: EngineRecord | None) -> EngineRequest:
    """The series is that of the file, else that of the record, else the newest that the tests run."""
    record = record if record and record.flavor == wanted.flavor else None
    known = (series_of(record.version or "") if record else "", *maintained_series(wanted.flavor))
    series = series_of(wanted.version or "") or next(
        (each for each in known if each and version_matches(wanted.version or each, each)),
        f"{wanted.version}.0",
    )
    keys, flat = (record.keys, record.flat) if record else ((), ())
    repository = replace(wanted.repository, series=series, keys=keys, flat=flat)
    return replace(wanted, source="repository", repository=repository)
