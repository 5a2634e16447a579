"""Files crafted to keep a reader busy are skipped, and the rest is reported."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from redkeep.rescue.disk.tree import directory_tree
from redkeep.rescue.inspect import try_section
from redkeep.rescue.inspection import timelimit
from redkeep.rescue.inspection.diskscan import DiskScan
from redkeep.rescue.inspection.index import Index
from tests.cli import Redkeep
from tests.rescue import olddisk

MANY = 200_000
HOSTILE = {
    "/srv/g/compose.yaml": "services: {a: {image: redis, command: '" + " --a" * (MANY // 4) + "'}}\n",
    "/etc/udev/rules.d/a.rules": "RUN{" * (MANY // 4) + "\n",
    "/etc/pam.d/a": "pam_exec" * (MANY // 8) + "\n",
    "/srv/a/.env": "DB_HOST=" + "a" * MANY,
    "/srv/b/.env": "DB_HOST=@" + " " * MANY + "@",
    "/srv/c/application.yml": "\n" * 10_000 + "a: b\n",
    "/srv/d/application.yml": "a: @" + " " * MANY + "b\n",
    "/srv/e/application.properties": "a=" + "\\\n" * MANY,
    "/srv/f/config/database.php": "<?php " + "'a'=>env(" * (MANY // 9),
    "/etc/systemd/system/a.service": "[Service]\n" + "\n" * MANY,
    "/etc/my.cnf": "[mysqld]\n" + "\n" * MANY,
    "/etc/redis/sentinel.conf": "\n" * MANY,
    "/etc/letsencrypt/live/x/fullchain.pem": "-----BEGIN CERTIFICATE-----" * (MANY // 27),
    "/etc/cron.d/a": "* * * * * root " + "curl|/" * (MANY // 6) + "\n",
    "/home/app/.ssh/authorized_keys": "sk-" * (MANY // 3),
    "/etc/nginx/conf.d/a.conf": "server { server_name " + "a" * MANY + "; }\n",
}


@pytest.mark.parametrize("command", ["inspect", "plan", "extract"])
def test_every_reader_ends_and_the_rest_is_reported(tmp_path: Path, command: str) -> None:
    root = olddisk.clean(tmp_path / "root")
    for path, text in HOSTILE.items():
        olddisk.put(root, path, text)
    run = Redkeep(tmp_path)
    arguments = ["rescue", command, str(root), *(["bundle"] if command == "extract" else []), "--json"]
    result = subprocess.run(
        list(run.argv(*arguments)),
        cwd=tmp_path,
        env=run.variables(),
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert result.returncode == 0, result.stdout[-2000:] + result.stderr[-2000:]
    for word in ("/var/lib/redis", "shop.example") if command != "extract" else ('"complete": true',):
        assert word in result.stdout


def test_a_file_that_takes_too_long_is_named_and_left_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Uses a regular expression that never finishes, as a future reader might."""
    monkeypatch.setattr(timelimit, "SKIP_SECONDS", 0.5)
    for name, text in {"a": "fine", "b": "a" * 60 + "!", "c": "fine"}.items():
        (tmp_path / name).write_text(text)
    scan = DiskScan(directory_tree(tmp_path), Index())

    def read(scan: DiskScan) -> list[str]:
        return [
            name
            for name in "abc"
            if (text := scan.text(f"/{name}".encode())) and not re.match(r"(a+)+$", text)
        ]

    assert try_section(scan, "files", read, None) == ["a", "c"]
    assert scan.not_finished == ["/b"]
    assert any(line.startswith("/b: ") for line in scan.not_looked_at)
