"""A host's package has left the series that its servers run, such as 7.0. Only the owner decides on such a change."""

from __future__ import annotations

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.updates.packageversions import series_of
from redkeep.model.values import Value


class SeriesChange(Value):
    host: str
    #: such as 7.0 and 8.8
    running: str
    installed: str

    @classmethod
    def between(cls, host: str, running: str, installed: str) -> SeriesChange | None:
        """Takes the versions of a running server and of its package."""
        old, new = series_of(running), series_of(installed)
        return cls(host, old, new) if old and new and old != new else None

    @property
    def fact(self) -> str:
        return tr(
            "the package on {host} has changed from {running} to {installed}, which the next restart or reboot would start",
            **self.as_dict("host", "running", "installed"),
        )

    @property
    def cure(self) -> str:
        return tr(
            'set engine.version to "{running}" to go back, or to "{installed}" to upgrade all hosts, then run {apply}',
            **self.as_dict("running", "installed"),
            apply=Run("apply").conditional,
        )
