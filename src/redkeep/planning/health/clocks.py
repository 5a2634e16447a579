"""Hosts whose clock is so wrong that the times of backups, and the seconds of ``restore --at``, mislead."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import Run
from redkeep.model.health import Advice, Condition
from redkeep.model.topology import HostFacts, Observed
from redkeep.model.typed.sizes import duration

#: A clock counts as right within this number of seconds. The rule clock-skew of ``check`` is stricter.
MAX_CLOCK_ERROR_S = 60


def wrong_by(facts: HostFacts) -> int:
    """Returns the seconds by which the host's clock is ahead of this computer's, or 0 if it is about right."""
    is_wrong = abs(facts.clock_offset) - facts.clock_uncertainty > MAX_CLOCK_ERROR_S
    return round(facts.clock_offset) if is_wrong else 0


def clock_conditions(observed: Observed) -> Iterator[Condition]:
    wrong = {name: seconds for name, facts in observed.facts.items() if (seconds := wrong_by(facts))}
    if not wrong:
        return
    differences = (
        (tr("{host} is {time} ahead") if seconds > 0 else tr("{host} is {time} behind")).format(
            host=name, time=duration(abs(seconds))
        )
        for name, seconds in wrong.items()
    )
    fact = tr(
        "clocks differ from that of this computer ({differences}), so backups can get wrong times",
        differences=listed(differences, 3),
    )
    # If no host agrees with this computer, its own clock might be the wrong one.
    is_certain = len(wrong) < len(observed.facts)
    advice = Advice(tr("Where the clock is wrong, run"), Command("timedatectl set-ntp true"))
    yield Condition(
        "backups",
        tr("the clocks are right"),
        "no" if is_certain else "unknown",
        "clock-wrong",
        fact,
        (advice,),
        Run("check"),
        by_hand=True,
    )
