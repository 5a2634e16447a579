"""The key ``updates``: when the hosts install fixes by themselves."""

from __future__ import annotations

from typing import Annotated, Any

from pydantic import BeforeValidator, Field, StrictBool, model_validator

from redkeep.messages import tr
from redkeep.model.deploymentfile.hosts import SpecModel
from redkeep.model.deploymentfile.pauses import PausedUntil
from redkeep.model.deploymentfile.problems import BadValue
from redkeep.model.window.hours import Window

WINDOW_FORM = tr('write it like "Sun 03:00-05:00 +08:00" or "Sat,Sun 2am-4am Europe/Berlin"')


def _validate_window(value: Any) -> str:
    """Returns the one spelling of the window, so that another spelling is no edit."""
    try:
        return str(Window.parse(value if isinstance(value, str) else ""))
    except ValueError as error:
        raise BadValue(error.args[0], WINDOW_FORM) from None


class UpdatesSpec(SpecModel):
    """When the hosts install fixes by themselves, one host at a time. Needs ``alerts.from: hosts``."""

    window: Annotated[str, BeforeValidator(_validate_window)] | None = Field(
        default=None,
        description='Days, hours and time zone: "Sun 03:00-05:00 +08:00". Default: nothing happens by itself.',
    )
    reboot: StrictBool = Field(
        default=False, description="true: also reboot a host whose system asks for it."
    )
    outage: StrictBool = Field(
        default=False,
        description="true: also restart servers that have no failover, and reboot their host if reboot allows it. "
        "Writes pause meanwhile.",
    )
    paused_until: PausedUntil | None = Field(
        default=None,
        description='The window stays closed until this time: "2027-01-10 06:00". A date alone includes that day. '
        "Without a time zone, that of the window counts.",
    )

    @model_validator(mode="before")
    @classmethod
    def _accept_plain_window(cls, data: Any) -> Any:
        return {"window": data} if isinstance(data, str) else data
