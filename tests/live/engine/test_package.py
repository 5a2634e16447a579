"""The distribution's package on the local machine. tests/lab covers remote hosts."""

from __future__ import annotations

import shutil

import pytest

from redkeep.errors import EngineError
from redkeep.hosts.local import LocalHost
from redkeep.install import installers
from redkeep.model.engine.versions import EngineRequest
from tests.live.engine_help import facts_of

pytestmark = pytest.mark.live


@pytest.mark.skipif(not shutil.which("apt-get"), reason="needs apt")
async def test_error_shows_the_install_command_if_redkeep_has_no_root_access() -> None:
    host = LocalHost()
    facts = await facts_of(host, root=False)
    with pytest.raises(EngineError) as refused:
        await installers.install(host, facts, EngineRequest("redis", "package", version="1.2"), print)
    assert "gives Redkeep no root access" in refused.value.what
    assert "apt-get install -y redis-server redis-tools, then run redkeep apply again" in refused.value.next
