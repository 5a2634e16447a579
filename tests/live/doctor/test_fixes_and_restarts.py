"""A server starts again after each fix that saves something, also if it gets options on its command line."""

import shutil
import subprocess
from contextlib import contextmanager

import pytest
import redis

from tests.cli import Redkeep
from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import commands, run_lines
from tests.live.servers import free_port, until
from tests.live.site import Site
from tests.modules import built
from tests.pairing import paired

pytestmark = [pytest.mark.live, pytest.mark.skipif(not shutil.which("gcc"), reason="needs gcc")]

USER = "app on >a4f09c1be77d4c55b12f8e02d9c3a6e1 ~* +@all"
#: Each way to start: the last line of the file, the options, and whether the file may be rewritten.
STARTS = {
    "plain": ("", "", True),
    "module in the file": ("loadmodule {module} root-too", "", True),
    "user in the file": (f"user {USER}", "", True),
    "module as an option": ("", "--loadmodule {module} root-too", False),
    "user as an option": ("", f"--user {USER}", False),
    "included module": ("include {folder}/module.conf", "", False),
    "included user": ("include {folder}/user.conf", "", False),
}


@contextmanager
def started(binary, folder, port, options, password=None):
    command = [binary.path, folder / "server.conf", *options.split()]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        try:
            until(lambda: process.poll() is not None or redis.Redis(port=port, password=password).info())
            assert process.poll() is None, process.stdout.read() + (folder / "log").read_bytes()
            yield
        finally:
            process.kill()


def write_files(folder, start):
    """Returns the port and the options."""
    module, port = folder / "note.so", free_port()
    module.write_bytes(built())
    module.chmod(0o755)
    (folder / "module.conf").write_text(f"loadmodule {module} root-too\n")
    (folder / "user.conf").write_text(f"user {USER}\n")
    line, options = (text.format(module=module, folder=folder) for text in STARTS[start][:2])
    faults = "tcp-keepalive 0\ntimeout 5\nmaxmemory 0\n"
    head = f"port {port}\nbind 127.0.0.1\ndir {folder}\nlogfile {folder}/log\n"
    (folder / "server.conf").write_text(f"{head}{faults}{line}\n")
    return port, options


@pytest.mark.parametrize(("start", "way"), paired(STARTS, ["pasted", "--fix"]))
def test_the_server_starts_again(binary, tmp_path, start, way):
    port, options = write_files(tmp_path, start)
    with started(binary, tmp_path, port, options):
        diagnosis = doctor(f"127.0.0.1:{port}")
        if way == "pasted":
            lines = [line for finding in diagnosis.findings for line in commands(finding)]
            run_lines([line for line in lines if line.startswith("redis-cli") and " CONFIG " in line])
        else:
            Redkeep(tmp_path)("check", f"127.0.0.1:{port}", "--fix", "--yes")
        assert redis.Redis(port=port).config_get("tcp-keepalive") != {"tcp-keepalive": "0"}
    is_saved = STARTS[start][2]
    assert ("write `tcp-keepalive" in diagnosis.only("keepalive-off").fix) is not is_saved
    with started(binary, tmp_path, port, options):
        assert (redis.Redis(port=port).config_get("tcp-keepalive") != {"tcp-keepalive": "0"}) is is_saved


def test_a_fix_that_the_command_line_has_undone_names_the_command_line(binary, tmp_path):
    port, _ = write_files(tmp_path, "plain")
    with started(binary, tmp_path, port, "--tcp-keepalive 0"):
        Redkeep(tmp_path)("check", f"127.0.0.1:{port}", "--fix", "--yes")
    with started(binary, tmp_path, port, "--tcp-keepalive 0"):
        diagnosis = doctor(f"127.0.0.1:{port}")
    assert "gets --tcp-keepalive on its command line" in diagnosis.only("keepalive-off").fix
    assert "REWRITE" not in diagnosis.only("keepalive-off").fix
    assert "its command line" in diagnosis.only("config-drift").evidence


def test_a_password_on_the_command_line_is_changed_there(binary, tmp_path):
    port, options = write_files(tmp_path, "module as an option")
    with started(binary, tmp_path, port, f"{options} --requirepass secret", password="secret"):
        fix = doctor(f"redis://:secret@127.0.0.1:{port}").only("weak-password").fix
    assert "gets --requirepass on its command line" in fix
    assert "write `requirepass" not in fix


def test_a_requirepass_that_the_user_default_overrides_is_not_weak(binary, tmp_path):
    port, _ = write_files(tmp_path, "plain")
    strong = USER.split()[2].lstrip(">")
    with (tmp_path / "server.conf").open("a") as file:
        file.write(USER.replace("app", "user default") + "\n")
    with started(binary, tmp_path, port, "--requirepass secret", password=strong):
        assert not doctor(f"redis://:{strong}@127.0.0.1:{port}").of("weak-password")


def test_a_changed_user_is_saved_as_its_whole_line(binary, tmp_path):
    port, options = write_files(tmp_path, "module as an option")
    with started(binary, tmp_path, port, options):
        finding = doctor(f"127.0.0.1:{port}").only("dangerous-commands")
        assert "whole line of ACL LIST" in finding.fix
        run_lines(commands(finding))
        with (tmp_path / "server.conf").open("a") as file:
            file.write(redis.Redis(port=port).acl_list()[0] + "\n")
    with started(binary, tmp_path, port, options):
        assert not doctor(f"127.0.0.1:{port}").of("dangerous-commands")


@pytest.mark.parametrize(
    ("start", "options"),
    [("user as an option", ()), ("user as an option", ("--copy",)), ("plain", ())],
    ids=["replication", "copy", "plain"],
)
def test_the_old_server_starts_again_after_a_cut_over(any_binary, tmp_path, start, options):
    (tmp_path / "new").mkdir()
    site = Site(tmp_path / "new", "standalone", 1, engine=any_binary)
    site.write()
    port, words = write_files(tmp_path, start)
    try:
        site.apply()
        with started(any_binary, tmp_path, port, words):
            site.run("migrate", f"redis://127.0.0.1:{port}", *options, "--yes").ok()
            cut = site.run("migrate", "--cut-over", "--yes", "--applications-ready").ok()
        assert ("accept" in " ".join(cut.stderr.split()).partition("restart")[2]) is not STARTS[start][2]
        with started(any_binary, tmp_path, port, words):
            assert ("Generated by CONFIG REWRITE" in (tmp_path / "server.conf").read_text()) is STARTS[start][
                2
            ]
    finally:
        site.run("migrate", "--finish", "--yes", "--applications-ready", "--accept-loss")
        site.destroy()
