"""Bytes that are not UTF-8: in names of files and keys, in passwords, and at prompts."""

from __future__ import annotations

import json
import os
import subprocess

import pytest

from tests.cli import Redkeep
from tests.live.servers import available, running
from tests.live.site import Site
from tests.terminal import at_terminal

pytestmark = pytest.mark.live

ORDER = "订单".encode("gbk")
#: Standard output as in an installed locale such as zh_CN.UTF-8.
STRICT = {"PYTHONIOENCODING": "utf-8:strict"}
#: 本 and Backspace. Without ``stty iutf8``, the terminal deletes only the last byte.
CORRECTED = "本\x7f"


def test_name_of_the_deployment_file(tmp_path):
    run, name = Redkeep(tmp_path), os.fsdecode(ORDER + b".yaml")
    command = run.argv("init", "--mode", "standalone", "--host", "local", "-f", name)

    def init(*more):
        done = subprocess.run([*command, *more], cwd=tmp_path, env=run.variables(STRICT), capture_output=True)
        return done.returncode, done.stdout.decode()

    status, text = init()
    assert status == 0
    assert text.startswith(r"wrote \xb6\xa9\xb5\xa5.yaml;")
    pasted = subprocess.check_output(["bash", "-c", "printf %s " + text.partition("redkeep apply -f ")[2]])
    assert pasted == ORDER + b".yaml"
    status, text = init("--json")
    assert status == 4
    assert name in " ".join(json.loads(text)["error"].values())


def test_backspace_over_a_chinese_character(tmp_path):
    run = Redkeep(tmp_path, environment=STRICT)
    with at_terminal(run, "init", "--mode", "standalone") as screen:
        screen.answer("Hosts:", CORRECTED + "local")
        assert screen.finish() == 0, screen.text
    assert "local" in run.file.read_text()


def test_password_in_gbk(tmp_path):
    with running(available()[-1], tmp_path / "server", "") as server:
        server.client().config_set("requirepass", "密码".encode("gbk"))
        run, address = Redkeep(tmp_path), f"127.0.0.1:{server.port}"
        (tmp_path / "password").write_bytes("密码\r\n".encode("gbk"))
        run("top", "--once", address, "--password-file", "password").ok()
        run("keys", f"redis://{address}", env={"REDKEEP_PASSWORD": "密码"}).ok()
        assert run("keys", f"redis://{address}", env={"REDKEEP_PASSWORD": "密马"}).status != 0


def test_restore_of_keys_with_names_in_gbk(tmp_path):
    site = Site(tmp_path, "standalone", 1)
    site.write(f"backup: {{to: {tmp_path}/store}}\n")
    site.apply()
    try:
        client, key = site.app(site.password()), ORDER + b":1"
        client.mset({key: "old", "other": "old"})
        site.run("backup", "now").ok()
        client.mset({key: "new", "other": "new"})
        printed = r"\xb6\xa9\xb5\xa5:*"
        assert printed in site.run("keys").ok().text
        site.run("restore", "--keys", printed, "--prefix", r"\xff[", "--here", "--yes").ok()
        assert client.mget(b"\xff[" + key, key) == [b"old", b"new"]
        site.run.environment = {**site.run.environment, **STRICT}
        with at_terminal(site.run, "restore", "--keys", os.fsdecode(ORDER + b":*")) as screen:
            screen.answer("yes/no", CORRECTED + "ｙｅｓ")
            assert screen.finish() == 0, screen.text
            assert printed in screen.text
        assert client.mget(key, "other") == [b"old", b"new"]
    finally:
        site.destroy()
