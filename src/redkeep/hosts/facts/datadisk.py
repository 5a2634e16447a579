"""Parses what ``hostscripts/facts/datadisk.sh`` prints."""

from __future__ import annotations

from collections import defaultdict

from redkeep.model.datafiles.datadisk import DataDir, DataPlace, Folder


def parse_places(lines: list[str]) -> dict[str, DataPlace]:
    rows = (line.split("\t") for line in lines)
    return {name: DataPlace(path, disk, mounted == "yes") for name, path, disk, mounted in rows}


def parse_data_dir(lines: list[str]) -> DataDir | None:
    if not lines:
        return None
    values: dict[str, list[str]] = defaultdict(list)
    for line in lines:
        key, _, value = line.partition("\t")
        values[key].append(value)
    folders = (row.rsplit("\t", 2) for row in values["folder"])
    return DataDir(
        root=values["root"][0],
        mount=values["mount"][0],
        folders=tuple(Folder(path, int(mode, 16), int(uid)) for path, mode, uid in folders),
        mounted_at_boot=tuple(values["atboot"]),
        used=frozenset(values["used"]),
    )
