"""An ``apply`` that adds a host ends while it prepares the hosts. The next one continues."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import NAME, Site

pytestmark = [pytest.mark.lab, pytest.mark.live]


def test_own_firewall_that_was_written_but_not_loaded_blocks_no_apply(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    site = Site.at(fresh_lab(["a11", "a12", "a13", "a14"]), tmp_path)
    text, old = (
        "mode: cluster\nreplicas: 0\nengine: {source: package}\naccept_risk: true\n",
        ["a11", "a12", "a13"],
    )
    site.write(text, only=old)
    site.apply()
    for host in old:  # the step fails after it has written the new rules
        site.lab.exec(
            host,
            "mv /usr/sbin/nft /usr/sbin/nft.real && chmod 755 /usr/sbin/nft.real && "
            """printf '#!/bin/sh\\ncase "$*" in *firewall.nft*) exit 1;; esac\\nexec nft.real "$@"\\n' >/usr/sbin/nft && """
            "chmod 755 /usr/sbin/nft",
        )
    site.write(text + "shards: 4")
    assert site.run("apply", "--yes").status == 1
    assert (site.lab.root_of("a14") / f"var/lib/redkeep/{NAME}/identity").exists()
    for host in old:
        site.lab.exec(host, "mv /usr/sbin/nft.real /usr/sbin/nft")
    site.apply()
    assert site.status()["state"] == "ok"
