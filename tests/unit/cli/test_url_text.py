"""The text of ``redkeep url``."""

import pytest

from redkeep.cli.commands.url import _text
from redkeep.model.topology import Address
from redkeep.usecases.url import Urls


@pytest.mark.parametrize("mode", ["standalone", "sentinel", "cluster"])
def test_what_follows_a_failover_comes_first(mode):
    sentinels = (Address("10.0.0.1", 26379),) if mode == "sentinel" else ()
    text = _text(
        Urls(
            "default", "p", False, mode, (Address("10.0.0.1", 6379),), ("primary",), sentinels, "shop", "/ca"
        )
    )
    before = text.partition("rediss://")[0]
    assert "redkeep client" in before
    assert (":26379" in before) == (mode == "sentinel")
    assert ("for Python" in text) == (mode == "standalone")
