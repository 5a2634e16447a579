"""Files crafted to keep a parser of ``rescue`` busy are skipped, and the other files are reported."""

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

FILE_BYTES = 200_000
HOSTILE_FILES = {
    "/srv/g/compose.yaml": "services: {a: {image: redis, command: '" + " --a" * (FILE_BYTES // 4) + "'}}\n",
    "/etc/udev/rules.d/a.rules": "RUN{" * (FILE_BYTES // 4) + "\n",
    "/etc/pam.d/a": "pam_exec" * (FILE_BYTES // 8) + "\n",
    "/srv/a/.env": "DB_HOST=" + "a" * FILE_BYTES,
    "/srv/b/.env": "DB_HOST=@" + " " * FILE_BYTES + "@",
    "/srv/c/application.yml": "\n" * 10_000 + "a: b\n",
    "/srv/d/application.yml": "a: @" + " " * FILE_BYTES + "b\n",
    "/srv/e/application.properties": "a=" + "\\\n" * FILE_BYTES,
    "/srv/f/config/database.php": "<?php " + "'a'=>env(" * (FILE_BYTES // 9),
    "/etc/systemd/system/a.service": "[Service]\n" + "\n" * FILE_BYTES,
    "/etc/my.cnf": "[mysqld]\n" + "\n" * FILE_BYTES,
    "/etc/redis/sentinel.conf": "\n" * FILE_BYTES,
    "/etc/letsencrypt/live/x/fullchain.pem": "-----BEGIN CERTIFICATE-----" * (FILE_BYTES // 27),
    "/etc/cron.d/a": "* * * * * root " + "curl|/" * (FILE_BYTES // 6) + "\n",
    "/home/app/.ssh/authorized_keys": "sk-" * (FILE_BYTES // 3),
    "/etc/nginx/conf.d/a.conf": "server { server_name " + "a" * FILE_BYTES + "; }\n",
}


@pytest.mark.parametrize("command", ["inspect", "plan", "extract"])
def test_rescue_finishes_despite_hostile_files(tmp_path: Path, command: str) -> None:
    root = olddisk.clean(tmp_path / "root")
    for path, text in HOSTILE_FILES.items():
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
    """Uses a regular expression that never finishes, as a parser with a bug might."""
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
