"""Whether each host's package still has the series of the deployment. ``planning/updates/series.py`` has the rule."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.health import Advice, Condition
from redkeep.model.troubles import values
from redkeep.planning.derive import State
from redkeep.planning.updates.series import asks_for, running_series, series_changes


def series_conditions(applied: State, edited: State) -> Iterator[Condition]:
    """``edited`` is the state of the present file. If that asks for the new series, only ``apply`` is missing."""
    request, name = applied.observation.engine_request, tr("no host's package has changed its series")
    for change in series_changes(applied.observation, applied.observed):
        if asks_for(edited.observation.engine_request, change.installed):
            continue
        fact, cure = change.fact, change.cure
        # If the file has the former series, ``apply`` goes back without an edit.
        command = Run("apply") if asks_for(request, change.running) else ""
        # The former series might not load what these servers have saved, so ``apply`` would refuse to go back.
        if change.installed in running_series(request, applied.observed, change.host):
            fact = values.series_changed(change.host, change.running, change.installed, "started")
            command = ""
            cure = tr(
                'set engine.version to "{installed}" to upgrade all hosts, then run {apply}',
                installed=change.installed,
                apply=Run("apply").conditional,
            )
        yield Condition(
            "deployment", name, "no", "series-changed", fact, (Advice(cure),), command, not command
        )
