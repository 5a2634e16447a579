"""The kinds of steps. A decorator registers each, with the values that the generator may choose for its options."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal

Setup = Mapping[str, str]
Group = Literal["operation", "fault", "pause"]


@dataclass(frozen=True)
class Kind:
    name: str
    group: Group
    function: Callable[..., None]
    weight: float
    #: whether a history with this start can have the step
    fits: Callable[[Setup], object]
    choices: Mapping[str, Sequence[str]]
    #: the commands that it types
    commands: tuple[str, ...]


KINDS: dict[str, Kind] = {}


def _register(
    group: Group, commands: tuple[str, ...], weight: float, fits: Callable[[Setup], object], choices: Setup
) -> Callable[[Callable[..., None]], Callable[..., None]]:
    def decorate(function: Callable[..., None]) -> Callable[..., None]:
        name = function.__name__.strip("_").replace("_", "-")
        values = {option: words.split() for option, words in choices.items()}
        KINDS[name] = Kind(name, group, function, weight, fits, values, commands)
        return function

    return decorate


def operation(*commands: str, weight: float = 1, fits=bool, **choices: str):
    return _register("operation", commands, weight, fits, choices)


def fault(*, weight: float = 1, fits=bool, **choices: str):
    return _register("fault", (), weight, fits, choices)


def pause(*, weight: float = 1, fits=bool, **choices: str):
    """Time passes, faults end, or the operator follows the advice."""
    return _register("pause", (), weight, fits, choices)


def in_lab(setup: Setup) -> bool:
    return setup["place"] == "lab"


def is_poor(setup: Setup) -> bool:
    return setup.get("poor") == "yes"


def with_backups(setup: Setup) -> bool:
    return "backup" in setup


def with_replicas(setup: Setup) -> bool:
    return setup["mode"] != "standalone" or setup.get("replicas", "0") != "0"


def in_cluster(setup: Setup) -> bool:
    return setup["mode"] == "cluster"
