"""With a Chinese locale, screens are Chinese and fit 80 columns, and JSON is the same as in English."""

from __future__ import annotations

import re
import subprocess
import sys
from dataclasses import replace

import pytest

from redkeep.messages.columns import width
from redkeep.messages.recognition import recognized
from redkeep.messages.translation import translated
from tests.cli import Redkeep
from tests.live.servers import until
from tests.live.site import Site
from tests.terminal import at_terminal

pytestmark = pytest.mark.live

CHINESE = {"LC_ALL": "zh_CN.UTF-8", "COLUMNS": "80"}
#: Words that English sentences have, and that commands, names and settings do not.
ENGLISH = re.compile(
    r"(?<![\w./=-])(the|is|are|was|of|to|and|not|has|have|with|this|that|for)(?![\w./=:-])", re.I
)
ALL_HELP = """
import typer
from redkeep.cli.commandline import NAMES, app, run
root = typer.main.get_command(app)
run(["--help"])
for name in NAMES:
    for words in [[], *([sub] for sub in getattr(root.get_command(None, name), "commands", ()))]:
        run([name, *words, "--help"])
"""


def assert_chinese(screen):
    assert re.search("[\u4e00-\u9fff]", screen), screen
    assert [line for line in screen.splitlines() if ENGLISH.search(line)] == [], screen
    # A command or a path is never broken.
    assert [
        line for line in screen.splitlines() if width(line) > 80 and not re.search("[ -~]{30}", line)
    ] == []


def screen_of(run, *arguments):
    result = run(*arguments, env=CHINESE)
    assert_chinese(result.stderr + result.stdout)
    return result


def test_all_help(tmp_path):
    variables = Redkeep(tmp_path).variables(CHINESE)
    screens = subprocess.check_output([sys.executable, "-c", ALL_HELP], env=variables, text=True)
    assert screens.count("用法：") > 40
    assert_chinese(screens)


@pytest.mark.parametrize(
    "environment", [{"LC_ALL": "zh_CN.GBK"}, {"REDKEEP_LANG": "zh", "PYTHONIOENCODING": "latin-1"}]
)
def test_a_terminal_without_utf_8_gets_english(tmp_path, environment):
    run = Redkeep(tmp_path)
    assert subprocess.check_output(run.argv("--help"), env=run.variables(environment)).startswith(b"Usage:")


@pytest.mark.parametrize(
    "text", ["mode: sentinal\nhosts: [local]\nmaxmemory: lots\n", "hosts: [\n", "mode: cluster\nhosts: []\n"]
)
def test_errors_about_the_file(tmp_path, text):
    run = Redkeep(tmp_path)
    run.write(text)
    result = run("plan", env=CHINESE)
    assert result.status == 2
    assert not ENGLISH.search(result.stderr), result.stderr
    assert run("plan", "--json", env=CHINESE).stdout == run("plan", "--json").stdout


@pytest.mark.parametrize(
    "arguments", ["log --hours x", "log --last 1.5", "init --port x", "url --user x", "completion"]
)
@pytest.mark.quick
def test_errors_about_options(tmp_path, arguments):
    result = screen_of(Redkeep(tmp_path), *arguments.split())
    assert result.status == 2


def test_from_the_plan_to_an_outage_and_a_restore(tmp_path):
    site = Site(tmp_path, "standalone", 1)
    site.write(f"backup: {{to: {tmp_path}/store}}\n")
    run = site.run
    try:
        screen_of(run, "plan").ok()
        screen_of(run, "apply", "--yes").ok()
        assert run("plan", "--json", env=CHINESE).stdout == run("plan", "--json").stdout
        run("cli", "set", "greeting", "this computer", env=CHINESE).ok()
        for command in (["status"], ["url"], ["backup", "now"], ["backup", "list"], ["restore", "--yes"]):
            screen_of(run, *command).ok()
        assert run("cli", "get", "greeting", env=CHINESE).stdout == "this computer\n"
        run("cli", "set", "问候", "你好").ok()
        in_chinese = replace(run, environment={**run.environment, **CHINESE})
        with at_terminal(in_chinese, "cli", "--raw", "get", "问候") as screen:
            assert (screen.finish(), screen.text) == (0, "你好")
        with at_terminal(in_chinese, "cli", "get", "问候") as screen:
            assert (screen.finish(), screen.text) == (0, '"你好"')
        assert run("cli", "get", "问候").stdout == "你好\n"
        with at_terminal(in_chinese, "destroy", "--delete-data") as screen:
            screen.answer("yes/no", "也是")  # what an input method makes of y, e, s
            screen.answer("yes/no", "不")
            assert screen.finish() == 4
            assert "redkeep destroy --delete-data" in screen.text
        site.admin(site.port).config_set("min-replicas-to-write", 1)
        until(lambda: run("status").status == 3)
        assert [screen_of(run, command).status for command in ("status", "check")] == [3, 3]
        for command in ("status", "check"):
            assert run(command, "--json", env=CHINESE).stdout.isascii()
        stored = [path for path in (tmp_path / ".redkeep").rglob("*") if path.suffix in (".json", ".jsonl")]
        assert stored
        assert [path for path in stored if re.search(r"[\u4e00-\u9fff]|\\u[4-9]", path.read_text())] == []
    finally:
        site.destroy()


def test_descriptions_in_tab_completion(tmp_path):
    for typed in ("redkeep re", "redkeep restore --k"):
        fish = {"_REDKEEP_COMPLETE": "complete_fish", "_TYPER_COMPLETE_FISH_ACTION": "get-args"}
        offered = Redkeep(tmp_path)(env=CHINESE | fish | {"_TYPER_COMPLETE_ARGS": typed}).ok().stdout
        assert "\t" in offered
        assert all(re.search("[\u4e00-\u9fff]", line) for line in offered.splitlines()), offered


def test_runbook(tmp_path):
    text = Redkeep(tmp_path)("rescue", "runbook", "--cloud", "tencent", env=CHINESE).ok().stdout
    assert_chinese(re.sub(r"(?s)```sh.*?```", "", text))
    assert_chinese("\n".join(re.findall("  # .*", text)))


@pytest.mark.quick
def test_the_holder_of_a_lock():
    holder = "root@vm since 2026-12-27 00:00:34 UTC (kept dismiss)"
    assert "since" not in translated(recognized(holder, "zh"), "zh")
