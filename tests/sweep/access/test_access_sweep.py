"""A fixed part of the sweep."""

from __future__ import annotations

import pytest

from tests.lab import why_unavailable

from . import table
from .runner import attempt
from .trial import Case

#: Each kind of port with and without TLS, and with and without the filter. Standalone has no further kind.
CASES = [
    Case("sentinel", tls=True, allow_from=True),
    Case("sentinel", tls=False, allow_from=False),
    Case("cluster", tls=True, allow_from=False),
    Case("cluster", tls=False, allow_from=True),
]


@pytest.mark.quick
def test_chinese_table_has_the_same_results():
    english, chinese = ([row[2:] for row in table.rows(page)[1:]] for page in ("access.md", "access.zh.md"))
    assert chinese == english


@pytest.mark.lab
@pytest.mark.live
@pytest.mark.timeout(900)
@pytest.mark.parametrize("case", [pytest.param(c, id=f"{c.mode}-{c}") for c in CASES])
def test_ports_admit_what_the_manual_says(case):
    if reason := why_unavailable():
        pytest.skip(reason)
    outcome, detail = attempt(case, "", print)
    assert outcome == "done", detail
