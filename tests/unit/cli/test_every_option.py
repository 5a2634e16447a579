"""Rules that hold for the options of all commands, so that a new option cannot escape them."""

import os
import re
import stat
from collections.abc import Iterator
from contextlib import nullcontext
from importlib.resources import files
from pathlib import Path

import pytest
import typer
from tests.cli import Redkeep

from redkeep.cli import commandline
from redkeep.cli.conversion import type_name
from redkeep.cli.outputfiles import OUTPUTS, refuse_other_files
from redkeep.errors import UsageError

#: Options that only read their path, in every command but those of ``OUTPUTS``.
READS = {
    *("--file", "--password-file", "--ca", "--cert", "--key", "--server", "--page-cert", "--page-key"),
    *("--import", "--yara", "restore --into", "migrate --into", "history --compare", "init --path"),
    # paths on the rescued disk, or on the new host
    *("--only", "--also", "--datadir", "--web-root"),
}
#: Options that name a folder, and why no file of another kind in it is overwritten.
FOLDERS = {
    "bench --into": "the files are named after the present second",
    "rescue plan --out": "a file that differs from the plan needs --force",
    **dict.fromkeys(
        ("rescue mysql --out", "rescue postgres --out", "rescue redis --work"),
        "lock_output refuses a folder that has other files",
    ),
}
PAGE = (files("redkeep.cli") / "reports/page.html").read_text().replace("{{lang}}", "en")
DEPLOYMENT = "name: shop\nmode: standalone\nhosts: [local]\n"


def options(command=None, words=()) -> Iterator[tuple[str, object]]:
    """Yields the command and each of its options that takes a value."""
    if command is None:
        command = typer.main.get_command(commandline.app)
        for name in (*commandline.NAMES, *commandline.HIDDEN_NAMES):
            command.get_command(None, name)
    for param in command.params:
        if param.param_type_name == "option" and not param.is_flag:
            yield " ".join(words), param
    for name, inner in getattr(command, "commands", {}).items():
        yield from options(inner, (*words, name))


def name_of(param) -> str:
    return max(param.opts, key=len)


@pytest.fixture
def parsed(monkeypatch) -> list[dict]:
    """No command runs: each leaves its parameters here."""
    found = []
    monkeypatch.setattr(commandline.TyperCommand, "invoke", lambda _, ctx: found.append(ctx.params))
    return found


def test_an_option_with_one_value_is_refused_if_it_is_repeated(parsed):
    for command, param in options():
        name = name_of(param)
        arguments = [*command.split(), name, "1", param.opts[0], "2"]
        if param.multiple:
            continue
        with pytest.raises(UsageError) as refused:
            commandline.run(arguments)
        assert refused.value.what == f"{name} takes one value, but was given more than once", arguments
    assert not parsed


@pytest.mark.parametrize("command", ["restore", "kept show --all", "kept restore --all"])
def test_several_patterns_of_keys_are_accepted(parsed, command):
    commandline.run([*command.split(), "--keys", "a:*", "--keys=b:*", "--json", "--json"])
    assert parsed[0]["keys"] == ["a:*", "b:*"]


def test_every_option_with_a_path_only_reads_or_is_guarded():
    paths = {
        f"{command} {name_of(param)}"
        for command, param in options()
        if type_name(param) == "path" or re.search("FILE|FOLDER|PATH", param.metavar or "")
    }
    assert paths >= OUTPUTS.keys() | FOLDERS.keys()
    unknown = paths - OUTPUTS.keys() - FOLDERS.keys() - READS
    assert {each for each in unknown if each.split()[-1] not in READS} == set()


@pytest.mark.parametrize("option", OUTPUTS)
def test_no_option_overwrites_a_file_of_another_kind(parsed, option: str, tmp_path: Path):
    arguments = [*option.split(), str(tmp_path / "given"), *["disk"] * option.startswith("rescue")]
    commandline.run(arguments)
    assert len(parsed) == 1, "a new file is accepted"
    for name in OUTPUTS[option]:
        file = tmp_path / "given" / name
        file.parent.mkdir(exist_ok=True)
        file.write_bytes(b"REDIS0011\xfa\tredis-ver")
        with pytest.raises(UsageError, match="overwrite"):
            commandline.run(arguments)
        file.unlink()
    assert len(parsed) == 1


@pytest.mark.parametrize(
    ("option", "name", "content", "is_replaced"),
    [
        ("drill --html", "", PAGE.encode(), True),
        ("drill --html", "", b"", True),
        ("keys --html", "", b"<!doctype html><html>my site</html>", False),
        ("drill --html", "", DEPLOYMENT.encode(), False),
        ("init --file", "", DEPLOYMENT.encode(), True),
        ("init --file", "", DEPLOYMENT.title().encode("utf-16"), True),
        ("init --file", "", b"services:\n  redis:\n    deploy:\n      mode: global\n", False),
        ("size --write", "", PAGE.encode(), False),
        ("restore --out", "", b"", False),
        ("watch --prometheus", "prometheus.yml", b"- job_name: redkeep\n- job_name: redis_exporter\n", True),
        ("watch --prometheus", "prometheus.yml", b"- job_name: redkeep\n- job_name: node\n", False),
        ("watch --prometheus", "redkeep-rules.yml", b"groups:\n- name: redkeep\n", True),
        ("watch --prometheus", "dashboard.json", b'{\n "uid": "redkeep"}', True),
        ("watch --prometheus", "dashboard.json", b'{\n "uid": "shop"}', False),
        ("watch --prometheus", "exporter.env", b"REDIS_USER=watch\nREDIS_PASSWORD=a\n", True),
        ("watch --prometheus", "exporter.env", b"REDIS_USER=watch\nDATA_SOURCE_NAME=a\n", False),
    ],
)
def test_which_files_are_of_the_kind(option, name, content, is_replaced, tmp_path: Path):
    file = tmp_path / "given" / name
    file.parent.mkdir(exist_ok=True)
    file.write_bytes(content)
    if is_replaced:
        refuse_other_files(option, tmp_path / "given")
    else:
        with pytest.raises(UsageError):
            refuse_other_files(option, tmp_path / "given")


def test_the_deployment_file_survives_a_slip(tmp_path: Path):
    run = Redkeep(tmp_path)
    run.write(DEPLOYMENT)
    run("drill", "sentinel-kill", "--yes", "--html", "redkeep.yaml").error(2, "another kind of file")
    assert run.file.read_text() == DEPLOYMENT
    run("restore", "--at", "1:00", "--at", "2:00").error(2, "--at takes one value")
    run("restore", "--keys", "").error(2, "the pattern of --keys is empty")


@pytest.mark.parametrize(
    ("mode", "is_refused"), [(stat.S_IFIFO, False), (stat.S_IFBLK, True), (stat.S_IFREG, True)]
)
def test_a_pipe_is_written_but_no_disk_and_no_file_that_cannot_be_read(
    monkeypatch, tmp_path, mode, is_refused
):
    with monkeypatch.context() as patch, pytest.raises(UsageError) if is_refused else nullcontext():
        patch.setattr(Path, "stat", lambda _: os.stat_result([mode, *[0] * 9]))
        refuse_other_files("drill --html", tmp_path / "absent")
