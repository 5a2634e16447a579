"""The Cluster bus is closed to strangers also with TLS, and without ``allow_from``."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import Site

pytestmark = [pytest.mark.lab, pytest.mark.live]


def test_bus_with_tls_is_filtered(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab(["a11", "a12", "a13"]), tmp_path)
    site.write("mode: cluster\nreplicas: 0\nclients: public\nengine: {source: package}\naccept_risk: true")
    site.apply()
    assert site.access()["common"]["ssl"]

    def connects(port: int) -> bool:
        command = ["timeout", "2", "bash", "-c", f"</dev/tcp/{site.lab['a11'].public}/{port}"]
        return site.lab.run(command).returncode == 0

    assert (connects(6379), connects(16379)) == (True, False)
    assert site.status()["state"] == "ok"
