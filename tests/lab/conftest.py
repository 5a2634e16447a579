"""Fixtures that start a lab: simulated hosts on this machine. They skip the test if a lab cannot run here."""

from __future__ import annotations

import gc
import warnings
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Protocol

import pytest

from tests.lab.images.bases import is_prepared

from . import DEFAULT_HOSTS, Lab, LabError, LabUnavailable, why_unavailable

_HERE = Path(__file__).parent


class LabFactory(Protocol):
    """Starts a lab that ends with the fixture's scope."""

    def __call__(
        self,
        hosts: Mapping[str, str] | Iterable[str] = DEFAULT_HOSTS,
        *,
        layers: Sequence[str] = (),
        shared: str = "",
    ) -> Lab: ...


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    first_run = not is_prepared()
    for item in items:
        if _HERE in item.path.parents:
            item.add_marker(pytest.mark.lab)
            # After a server is interrupted, client libraries leave their sockets to the garbage collector.
            item.add_marker(pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"))
            if first_run:  # whichever test comes first builds the images
                item.add_marker(pytest.mark.timeout(1800))


def pytest_sessionfinish() -> None:
    """Garbage-collects unclosed sockets now. Otherwise pytest would collect them and warn about each."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", ResourceWarning)
        gc.collect()


@pytest.fixture(scope="module")
def lab_factory() -> Iterator[LabFactory]:
    """Starts labs that last for one test file, for tests that change nothing or clean up."""
    yield from _factory()


@pytest.fixture
def fresh_lab() -> Iterator[LabFactory]:
    """Starts labs that last for one test: `lab = fresh_lab(["a11", "a12"])`."""
    yield from _factory()


@pytest.fixture(scope="module")
def lab(lab_factory: LabFactory) -> Lab:
    """The standard lab of seven hosts, shared by the tests of one file. Each test must undo its changes."""
    return lab_factory()


def _factory() -> Iterator[LabFactory]:
    reason = why_unavailable()
    if reason is not None:
        pytest.skip(reason)
    with ExitStack() as stack:

        def start(
            hosts: Mapping[str, str] | Iterable[str] = DEFAULT_HOSTS,
            *,
            layers: Sequence[str] = (),
            shared: str = "",
            **hardware,
        ) -> Lab:
            try:
                try:
                    return stack.enter_context(Lab(hosts, layers=layers, shared=shared, **hardware))
                except LabError:  # booting seven hosts can fail on a busy machine: retry once
                    return stack.enter_context(Lab(hosts, layers=layers, shared=shared, **hardware))
            except LabUnavailable as reason:
                pytest.skip(str(reason))

        yield start
