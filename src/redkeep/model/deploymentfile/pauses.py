"""The value of the keys ``updates.paused_until`` and ``alerts.paused_until``. ``model/window/pause.py`` reads it."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from typing import Annotated, Any

from pydantic import BeforeValidator

from redkeep.messages import tr
from redkeep.model.deploymentfile.problems import BadValue
from redkeep.model.window.hours import Window
from redkeep.model.window.pause import PauseEnd

PAUSE_FORM = tr('write it like "2027-01-10 06:00 +08:00", or "2027-01-10 Europe/Berlin" to include that day')


def _validate_pause(value: Any) -> str:
    """Returns the one spelling of the time, so that another spelling is no edit."""
    try:
        return str(PauseEnd.parse(str(value)))
    except ValueError as error:
        raise BadValue(error.args[0], PAUSE_FORM) from None


PausedUntil = Annotated[str, BeforeValidator(_validate_pause)]


def end_of_pause(paused_until: str | None, window: str | None) -> datetime | None:
    """A time without a zone has that of the window. ``None`` without the key, and for what ``checks.py`` refuses."""
    if not paused_until:
        return None
    end = PauseEnd.parse(paused_until)
    return (replace(end, zone=Window.parse(window).zone) if window and not end.zone else end).moment
