"""Stores the result of each drill (a fault that ``redkeep drill`` causes on purpose) in ``.redkeep/NAME/drills``.

Each file also has the time series that are needed to draw charts.
"""

from __future__ import annotations

import json
import re
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import Any

from redkeep.errors import DamagedRecord
from redkeep.messages import tr
from redkeep.model.drill import SLICE_MS, Drill
from redkeep.model.state.formats import Document, Format

_FOLDER = "drills"
_FILE_NAME = re.compile(r"\d{8}-\d{6}-.+\.json")
DRILL = Format(tr("the record of a drill"), tr("delete the file, or move it out of its folder"))


def save_drill(state_folder: Path, drill: Drill, began: datetime) -> Drill:
    """Saves the drill, and returns it with ``report`` set to the file's path. ``state_folder`` is ``.redkeep/NAME``."""
    folder = state_folder / _FOLDER
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    path = folder / f"{began:%Y%m%d-%H%M%S}-{drill.fault}.json"
    drill = replace(drill, report=str(path))
    document = drill.as_json()
    for run, entry in zip(drill.runs, document["runs"], strict=True):
        for impact, shard in zip(run.impacts, entry["shards"], strict=True):
            shard["series"] = impact.series
    document["slice_ms"] = SLICE_MS
    temporary = path.with_suffix(".part")
    temporary.write_text(json.dumps(DRILL.numbered(document), indent=1), encoding="utf-8")
    temporary.rename(path)
    return drill


def saved_drills(state_folder: Path) -> list[dict[str, Any]]:
    """Returns the saved drills, oldest first. Raises ``DamagedRecord`` or ``NewerRecord``.

    An invalid file is skipped only if Redkeep would not have given it its name.
    """
    drills = []
    for path in sorted((state_folder / _FOLDER).glob("*.json")):
        try:
            drills.append(DRILL.read(path.read_bytes(), str(path), _valid_drill))
        except DamagedRecord, OSError:
            if _FILE_NAME.fullmatch(path.name):
                raise
    return drills


def _valid_drill(document: Document) -> Document:
    """Raises ``TypeError`` unless the document has all fields that are needed to list the drill."""
    strings, numbers = ("began", "fault", "mode"), ("median_window_ms", "longest_window_ms", "lost")
    if not (
        isinstance(document.get("runs"), list)
        and all(isinstance(run, dict) for run in document["runs"])
        and all(isinstance(document.get(key), str) for key in strings)
        and all(isinstance(document.get(key), int | float) for key in numbers)
    ):
        raise TypeError
    return document
