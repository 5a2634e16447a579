"""Selects the server version that each test file uses in `make test`."""

from __future__ import annotations

from collections import defaultdict
from typing import Any
from zlib import crc32

import pytest

from tests.live.resharding import ENGINES
from tests.live.servers import Binary


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """`make test` runs each test with one server: about half of the files use Redis, the others Valkey.

    The same tests with the other servers are marked `long`; `make test-all` and `pytest FILE` run them too.
    """
    variants: dict[Any, list[pytest.Item]] = defaultdict(list)
    for item in items:
        parameters = vars(item)["callspec"].params if "callspec" in vars(item) else {}
        servers = {name for name, v in parameters.items() if isinstance(v, Binary) or v in list(ENGINES)}
        others = tuple((name, str(v)) for name, v in sorted(parameters.items()) if name not in servers)
        if servers:
            variants[item.path, item.location[2].partition("[")[0], others].append(item)
    for (path, *_), tests in variants.items():
        chosen = crc32(path.name.encode()) % len(tests)
        for item in tests[:chosen] + tests[chosen + 1 :]:
            item.add_marker("long")
