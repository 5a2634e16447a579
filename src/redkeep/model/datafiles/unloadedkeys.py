"""Finds the files in a server's folder whose keys it has not loaded, for ``check`` and for the plan of a takeover.

A server loads either its append-only file or its snapshot, and starts empty if that file is missing. Fewer keys than on
disk prove nothing, because keys are deleted and expire. So the evidence is how the server began, and which file is newer.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from redkeep.model.doctor.usage import counter
from redkeep.model.engine.process import DataFile, ProcessFacts
from redkeep.model.grouping import by_key
from redkeep.model.topology import NodeView
from redkeep.model.values import Value

_PART_OF_AOF = re.compile(r"\.\d+\.(base|incr)\.(rdb|aof)$")
#: A server that finds no append-only file has made one this long after its start.
_CREATION_S = 5
#: Without other evidence, a file is suspect if it has this many times the keys with which the server began.
_MANY_MORE = 10
#: The counters of INFO that rise when a key without an expiry disappears.
_REMOVALS = ("rdb_changes_since_last_save", "evicted_keys", "expired_subkeys", "expired_fields")


class Unloaded(Value):
    #: the snapshot, append-only file or manifest, relative to the server's folder
    name: str
    #: Unix time of its newest data
    written: float
    #: false if the keys might have been deleted on purpose
    is_certain: bool


def aof_name(view: NodeView, process: ProcessFacts) -> str:
    in_file = (process.settings or {}).get("appendfilename", ("appendonly.aof",))[-1]
    return view.config.get("appendfilename", in_file)  # CONFIG GET of old versions lacks it


def unloaded_files(view: NodeView, process: ProcessFacts) -> list[Unloaded]:
    """Returns them with the newest first. A replica has the data of its primary, whatever it has loaded."""
    folder = process.data_folder
    if not folder or view.role != "primary" or view.info.get("loading") == "1":
        return []
    now = counter(view.info, "server_time_usec") // 1e6 or folder.listed
    started = now - counter(view.info, "uptime_in_seconds") + 1  # the end of that second
    groups = by_key(
        (_PART_OF_AOF.sub("", f.name) + ".manifest" if "/" in f.name else f.name, f) for f in folder.files
    )
    snapshot, aof = view.config.get("dbfilename", ""), aof_name(view, process)
    if aof_folder := view.config.get("appenddirname"):
        aof = f"{aof_folder}/{aof}.manifest"
    uses_aof = view.config.get("appendonly") == "yes"
    own = groups.pop(aof if uses_aof else snapshot, [])
    found = []
    for name, files in groups.items():
        # In a shared folder, other names belong to other servers.
        is_foreign = folder.is_shared and name != snapshot
        if is_foreign or all(f.keys == 0 for f in files) or any(f.changed >= started for f in files):
            continue
        if uses_aof:
            certain = _missing_from_aof(view, own, files, started, is_own_snapshot=name == snapshot)
        else:
            certain = _missing_from_snapshot(view, own, files, started)
        if certain and name == aof and view.keys:
            # CONFIG SET might have turned the append-only file off after the server had loaded it.
            if (process.settings or {}).get("appendonly", ("no",))[-1] == "yes":
                continue
            certain = (process.file_changed or 0) < started
        if certain is not None:
            found.append(Unloaded(name, _written(files), certain))
    return sorted(found, key=lambda file: (not file.is_certain, -file.written))


def _written(files: Sequence[DataFile]) -> float:
    """A copy of a snapshot is as old as the original."""
    return max(f.saved if f.saved and f.name.endswith(".rdb") else f.changed for f in files)


def _loaded_keys(view: NodeView) -> float | None:
    """The keys of the snapshot, or of the append-only file's base, that the server has read. Unknown before 7.0."""
    if "rdb_last_load_keys_loaded" not in view.info:
        return None
    return sum(counter(view.info, f"rdb_last_load_keys_{kind}") for kind in ("loaded", "expired"))


def _missing_from_aof(
    view: NodeView,
    own: Sequence[DataFile],
    files: Sequence[DataFile],
    started: float,
    *,
    is_own_snapshot: bool,
) -> bool | None:
    """Returns true if the append-only file ``own`` lacks the keys of ``files``, and ``None`` without a sign of that."""
    base = next((f for f in own if ".incr." not in f.name), None)
    if base is None:
        return None
    changed, loaded = max(f.changed for f in files), _loaded_keys(view)
    if ".1.base." in base.name and base.keys == 0:
        began_empty = base.changed
    elif loaded is None and view.info.get("aof_base_size") == "0":
        began_empty = base.created or started
    elif loaded is None and not base.saved and view.config.get("aof-use-rdb-preamble") == "yes":
        began_empty = base.created  # a rewritten file would begin with a snapshot
    elif loaded == 0 and base.created >= started - 1 and ".1.base." not in base.name:
        began_empty = base.created  # made at this start, and rewritten since
    else:
        began_empty = 0
    if changed <= began_empty < started + _CREATION_S:
        return True
    # An outdated append-only file. The counter of changes includes those that the server has replayed after the base.
    # In a Cluster, the keys of a moved hash slot might not be counted.
    rewritten = base.changed if "/" in base.name else base.saved or base.changed
    if is_own_snapshot and rewritten < changed and not (view.cluster or counter(view.info, "rdb_saves")):
        removable = sum(counter(view.info, name) for name in _REMOVALS)
        if (files[0].keys or 0) - files[0].expiring > view.keys + removable:
            return True
    return None


def _missing_from_snapshot(
    view: NodeView, own: Sequence[DataFile], files: Sequence[DataFile], started: float
) -> bool | None:
    """The same for a server without an append-only file. False means that it is only likely."""
    loaded, keys = _loaded_keys(view), sum(f.keys or 0 for f in files)
    if (
        own and own[0].changed < started and not counter(view.info, "rdb_saves")
    ):  # it has loaded this very file
        is_copy = [f.size for f in files] == [own[0].size]
        if _written(files) > own[0].changed and not is_copy:
            return True
        loaded = own[0].keys if loaded is None else loaded
    elif loaded == 0 or (
        not own and loaded is None and view.keys <= counter(view.info, "rdb_changes_since_last_save")
    ):
        return True
    return False if loaded == 0 or keys > _MANY_MORE * max(loaded or 0, view.keys) else None
