"""A takeover makes the old server save. The files from before that must survive."""

from __future__ import annotations

import re

import pytest

from tests.lab.workloads.handmade import APPLY, ENV, PASSWORD, HandMade

pytestmark = pytest.mark.safety


def test_snapshot_that_the_old_server_has_not_loaded_survives(fresh_lab, tmp_path):
    lab = fresh_lab({"a11": "bookworm"}, layers=["redis"])
    old, settings = HandMade.at(lab, tmp_path), f"dir /var/lib/redis\nrequirepass {PASSWORD}\n"
    old.put("a11", "/etc/redis/redis.conf", settings)
    lab.exec("a11", "systemctl enable redis-server && systemctl restart redis-server")
    old.wait_for("a11", 6379, "SET old only-copy", "OK")
    old.put("a11", "/etc/redis/redis.conf", settings + "appendonly yes\n")
    lab.exec("a11", "systemctl restart redis-server")
    old.wait_for("a11", 6379, "SET new 1", "OK")
    old.init(f"{lab['a11'].public}:6379")
    notes = old.notes()
    first = old.site.run("check", "--allow-clear-text", "--json", env=ENV).json["findings"][0]

    said = old.site.run(*APPLY, env=ENV).ok().transcript
    kept = lab.exec("a11", "grep -rl only-copy /var/lib/redis", check=False).stdout.strip()
    assert re.fullmatch(r"/var/lib/redis/before-takeover-[\w-]+/dump.rdb", kept)
    assert kept.removesuffix("/dump.rdb") in said
    assert kept.removesuffix("/dump.rdb") in notes
    assert first["rule"] == "data-not-loaded"
    assert f"ssh {lab['a11'].ssh} " in first["fix"]
    assert "copy them back" in first["fix"]
    assert "has not loaded /var/lib/redis/dump.rdb" in notes
    old.wait_for("a11", 6379, "GET new", "1")
