"""Computes the figures on ``redkeep explain`` pages for a running, planned or example deployment.

A figure is a sentence with numbers of that deployment. The sentences are in ``pages/<language>/figures.txt``: each
has a key in brackets, and a text with ``{placeholders}``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from importlib.resources import files
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from redkeep.doctor.explain.figures.failures import consistency, election, gossip, quorum
from redkeep.doctor.explain.figures.keys import hashing, slots
from redkeep.doctor.explain.figures.shape import (
    DeploymentShape,
    Figure,
    ShapeSource,
    example,
    observed_shape,
    planned_shape,
)
from redkeep.errors import RedkeepError, UsageError
from redkeep.messages import tr
from redkeep.messages.translation import translated
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Node
from redkeep.model.topology import Unreachable
from redkeep.model.values import Value
from redkeep.planning.hostfiles.events import is_watched
from redkeep.planning.placement.assignment import place
from redkeep.run.targethosts import refuse_all, target_hosts

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec
    from redkeep.model.doctor.checkup import Checkup
    from redkeep.model.events import Approve
    from redkeep.model.typed.targets import Access, Target

_FIGURES_BY_PAGE: Final[Mapping[str, Callable[[DeploymentShape], Iterator[Figure]]]] = {
    "slots": slots,
    "consistent-hashing": hashing,
    "gossip": gossip,
    "election": election,
    "quorum": quorum,
}
#: The pages that have figures.
TOPICS: Final = (*_FIGURES_BY_PAGE, "consistency")


def figures(
    topic: str, shape: DeploymentShape, drills: Sequence[Mapping[str, Any]] = ()
) -> tuple[Figure, ...]:
    """Returns the figures of a page. Raises ``KeyError`` for a page without figures."""
    return tuple(consistency(shape, drills) if topic == "consistency" else _FIGURES_BY_PAGE[topic](shape))


class Figures(Value):
    """The figures of one page. ``about`` says which deployment they describe. ``lines`` has each figure with its text."""

    source: ShapeSource
    heading: str
    about: str
    lines: tuple[tuple[Figure, str], ...]

    def as_json(self) -> dict[str, Any]:
        lines = [{"figure": item.key, "values": dict(item.values), "text": text} for item, text in self.lines]
        return {"source": self.source, "about": self.about, "figures": lines}


def check_topic(topic: str) -> None:
    """Raises ``UsageError`` for a page that has nothing to compute."""
    if topic not in TOPICS:
        raise UsageError(
            tr("the page {topic!r} has no figures", topic=topic),
            where="redkeep explain",
            next=tr(
                "{explain}; pages with figures: {topics}",
                topics=", ".join(TOPICS),
                explain=Run("explain", topic),
            ),
        )


def of_example(topic: str, lang: str) -> Figures:
    return _render(topic, example(), lang)


async def of_targets(
    topic: str, targets: Sequence[Target], access: Access, lang: str, approve: Approve = refuse_all
) -> Figures:
    """Returns the figures for the deployment at these addresses. Raises the same errors as ``check``."""
    from redkeep.doctor.check import examine

    async with target_hosts(targets, access, approve) as points:
        checkup, _ = await examine(targets, access, points)
    return _render(topic, _shape_of(checkup, checkup.target), lang)


async def of_file(topic: str, spec: Spec, file: Path, access: Access, approve: Approve, lang: str) -> Figures:
    """Returns the figures for the running deployment. If it is unreachable, computes them from the deployment file."""
    from redkeep.run import drillrecord
    from redkeep.state.localstate import LocalState

    drills = drillrecord.saved_drills(LocalState(file, spec.name).folder)
    if spec.adopted:
        from redkeep.doctor.check import examine_adopted

        checkup, _ = await examine_adopted(spec, file, access)
        return _render(topic, _shape_of(checkup, spec.name), lang, drills)
    try:
        shape, why = await _observe_managed(spec, file, approve), tr("not set up yet")
    except UsageError:
        raise
    except RedkeepError as error:
        shape, why = None, error.what
    return _render(topic, shape or planned_shape(spec, place(spec)), lang, drills, why)


async def _observe_managed(spec: Spec, file: Path, approve: Approve) -> DeploymentShape | None:
    from redkeep.run.observing import current_state
    from redkeep.run.opening import open_deployment

    async with open_deployment(spec, file, save_state=False, as_running=True, approve=approve) as deployment:
        state = await current_state(deployment)
        views, no_view = state.observed.nodes, Unreachable("not asked")
        nodes = [
            Node(n.name, n.announced, n.host, views.get(n.name, no_view)) for n in state.desired.all_nodes
        ]
        shape = observed_shape(spec.name, nodes, crash_failover=spec.crash_failover)
        limit = spec.timing.loss_limit_s if is_watched(spec) else 0
        return shape and replace(shape, mode=spec.mode, loss_limit_s=limit)


def _shape_of(checkup: Checkup, name: str) -> DeploymentShape:
    shape = observed_shape(name, checkup.nodes)
    if shape is None:
        what = tr("no server answered, so the figures cannot be computed")
        raise RedkeepError(what, where=name, next=tr("{check} shows why", check=Run("check")))
    return shape


def _render(
    topic: str, shape: DeploymentShape, lang: str, drills: Sequence[Mapping[str, Any]] = (), why: str = ""
) -> Figures:
    """``why`` is the reason why the deployment could not be observed. It is shown only for a planned deployment."""
    texts = sentences(lang)
    lines = tuple((item, texts[item.key].format(**item.values)) for item in figures(topic, shape, drills))
    about = texts[f"about.{shape.source}"].format(name=shape.name, why=translated(why, lang), topic=topic)
    return Figures(shape.source, texts["heading"], about, lines)


def sentences(lang: str) -> dict[str, str]:
    """Returns key -> sentence for a language. Falls back to English."""
    entry = files("redkeep").joinpath("pages", lang, "figures.txt")
    if not entry.is_file():
        entry = files("redkeep").joinpath("pages", "en", "figures.txt")
    texts, key = {}, ""
    for line in entry.read_text(encoding="utf-8").splitlines():
        if line.startswith("[") and line.endswith("]"):
            key = line[1:-1]
        elif line and key:
            texts[key] = line
    return texts
