"""A host that reports arm64, and runs the pinned Python for that processor under QEMU. Its other programs are x86."""

import platform
import shutil
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.lab.alerts.alerted import ALERTS, alerted
from tests.lab.site import unit
from tests.live.servers import downloaded

QEMU, LIBRARIES = Path("/usr/bin/qemu-aarch64-static"), Path("/usr/aarch64-linux-gnu/lib")
pytestmark = [
    pytest.mark.timeout(2400),
    pytest.mark.skipif(not (QEMU.exists() and LIBRARIES.exists()), reason="needs QEMU and libc for arm64"),
]


@contextmanager
def emulation():
    """The kernel starts QEMU for arm64 programs, while a private mount of binfmt_misc exists."""
    if tuple(map(int, platform.release().split(".")[:2])) < (6, 7):
        pytest.skip("before Linux 6.7, the rule would outlive its mount")
    rule = (
        Path("/usr/lib/binfmt.d/qemu-aarch64.conf")
        .read_text()
        .strip()
        .replace("qemu-aarch64", "lab-arm64", 1)
    )
    script = 'mount -t binfmt_misc none /mnt && printf %s "$0" >/mnt/register && echo ready && read -r _'
    script += "; echo -1 >/mnt/lab-arm64"
    with subprocess.Popen(["unshare", "--mount", "sh", "-c", script, rule], stdin=-1, stdout=-1) as holder:
        assert holder.stdout.readline() == b"ready\n"
        yield


def test_alerts_a_restore_and_a_migration_run_there(fresh_lab, tmp_path):
    downloaded("python", "aarch64")
    lab = fresh_lab(["a11", "a12"], layers=["redis"])
    root, old = lab.root_of("a11"), lab["a12"].private
    shutil.copytree(LIBRARIES, root / "usr/lib/aarch64-linux-gnu")
    shutil.copy(LIBRARIES / "ld-linux-aarch64.so.1", root / "usr/lib")
    shutil.copy(downloaded("rclone"), root / "usr/local/bin")
    (root / "usr/local/bin/uname").write_text('#!/bin/sh\n/usr/bin/uname "$@" | sed s/x86_64/aarch64/\n')
    (root / "usr/local/bin/uname").chmod(0o755)
    with emulation(), alerted(lab, tmp_path) as shop:
        site = shop.site
        site.run.environment, site.run.timeout = {**site.run.environment, **shop.urls}, 1200
        text = "mode: standalone\nport: 7000\naccept_risk: true\nengine: {flavor: redis, source: package}\n"
        site.write(text + ALERTS + "backup: {to: /srv/backups}", only=["a11"])
        site.apply()
        assert [text.splitlines()[0] for text in shop.news()] == ["shop: test message from a11"]
        machine = "/opt/redkeep/python-*/bin/python -c 'import os; print(os.uname().machine)'"
        assert lab.exec("a11", machine).stdout == "aarch64\n"

        lab.exec("a12", f"cd /tmp && redis-server --port 7000 --bind {old} --requirepass old --daemonize yes")
        fill = "for i = 1, 2000 do redis.call('HSET', 'key:' .. i, 'n', i) end"
        lab.exec("a12", f'until redis-cli -h {old} -p 7000 -a old EVAL "{fill}" 0; do sleep 0.1; done')
        options = ("--yes", "--applications-ready", "--json")
        copied = site.run("migrate", f"redis://:old@{old}:7000", "--copy", *options).ok()
        assert ("This work runs on a11" in copied.stderr, copied.json["keys"]) == (True, 2000)
        for step in ("--cut-over", "--finish"):
            site.run("migrate", step, *options).ok()

        backup = site.run("backup", "now", "--json").ok().json
        for words in ((), ("--keys", "key:*")):  # as a file, and key by key
            site.run("cli", "DEL", "key:7").ok()
            restored = site.run("restore", backup["id"], *words, "--yes").ok()
            assert "this computer," not in " ".join(restored.text.split()), restored.transcript
            assert "7" in site.run("cli", "HGET", "key:7", "n").ok().stdout

        lab.exec("a11", f"systemctl stop {unit(7000)}")
        assert any("a11:7000" in text for text in shop.await_news())
