"""Fixtures that choose the engine. A test file may override ``binary`` to run with one engine only."""

from __future__ import annotations

import pytest

from tests.live.servers import Binary, available


@pytest.fixture(params=available(), ids=str)
def binary(request: pytest.FixtureRequest) -> Binary:
    """Each available engine in turn."""
    assert isinstance(request.param, Binary)
    return request.param


@pytest.fixture
def any_binary() -> Binary:
    """The first available engine, for tests that do not depend on the engine."""
    return available()[0]
