"""Suggested commands name the deployment or the servers of the command that prints them, and can be pasted."""

from __future__ import annotations

import ast
import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from tests.advice import COMMAND, command_of, lost_command, parse
from tests.cli import Redkeep

import redkeep
from redkeep.cli import output
from redkeep.cli.commandline import NAMES
from redkeep.cli.subject import subject_of
from redkeep.errors import RedkeepError
from redkeep.messages import joined, tr
from redkeep.messages.recognition import recognized
from redkeep.messages.text import Command, advised, commands_of
from redkeep.messages.translation import translated
from redkeep.model.advice import ACCESS_OPTIONS, SUBJECT, WITHOUT_FILE, Run, Subject, again
from redkeep.model.failover.remedy import Remedy
from redkeep.model.finding import Finding, fix_lines
from redkeep.model.health import Advice
from redkeep.model.state.requests import RestoreRequest
from redkeep.run.door import partner_texts
from redkeep.run.health.postponed import Postponing
from redkeep.run.jobs.records import error_as_json, error_from_json


@pytest.fixture
def typed(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("REDKEEP_PASSWORD", "REDISCLI_AUTH"):
        monkeypatch.delenv(name, raising=False)

    def type_(line, *more):
        command, words = command_of([*line.split(), *more])
        SUBJECT.set(subject_of(command.make_context(f"redkeep {command.name}", words)))

    yield type_
    SUBJECT.set(Subject())


@pytest.mark.parametrize(
    ("line", "words", "expected"),
    [
        ("status", "apply", "apply"),
        ("status -f ./redkeep.yaml", "apply", "apply"),
        ("status -f a/redkeep.yaml", "apply --lost b", "apply --lost b -f a/redkeep.yaml"),
        ("status -f s.yaml", "cli b:1 GET k", "cli -f s.yaml b:1 GET k"),
        ("status -f s.yaml", "check redis://b:1", "check redis://b:1"),
        ("status -f s.yaml", "explain gate", "explain gate -f s.yaml"),
        ("restore -f prod.yaml --into s.yaml", "apply", "apply -f s.yaml"),
        (
            "check a:1 b:1 --allow-clear-text --ssh u@a",
            "check --fix",
            "check a:1 b:1 --fix --allow-clear-text --ssh u@a",
        ),
        ("check a:1 b:1 --user u --ssh u@a", "top --once", "top a:1 --once --user u --ssh u@a"),
        ("check redis://u:se@cret@a:1", "check --fix", "check redis://a:1 --fix --user u --password-file -"),
        ("init --from redis://a:1 --allow-clear-text", "check", "check --allow-clear-text"),
        ("init --from redis://:secret@a:1 --allow-clear-text", "init --mode cluster", "init --mode cluster"),
        ("migrate redis://a:1 --user old -f n.yaml", "status", "status -f n.yaml"),
        (
            "migrate redis://a:1 --user old",
            "migrate redis://a:1 --copy",
            "migrate redis://a:1 --copy --user old",
        ),
        ("url --user admin", "check", "check"),
    ],
)
def test_advice_keeps_the_target_and_the_login(typed, line, words, expected):
    typed(line)
    run = Run(*words.split())
    assert run == f"redkeep {expected}"
    assert all(
        Path(value).is_absolute()
        for key, value in parse(run.argv).items()
        if value and key in ("file", "into")
    )


def test_another_backup_is_restored_in_the_same_way(typed):
    typed("restore --at 10:00 --keys cart:* --into s.yaml --yes")
    assert again("--at", "11:00") == "redkeep restore --at 11:00 --keys 'cart:*' --into s.yaml"


@pytest.mark.parametrize("name", ["my shop.yaml", "商店.yaml", "a'b$(c).yaml", "a\nb.yaml"])
def test_a_shell_reads_the_file_name(typed, name):
    typed("status -f", name)
    shell = subprocess.run(
        ["bash", "-c", 'redkeep() { printf %s "$3"; }; ' + Run("apply")], capture_output=True, text=True
    )
    assert shell.stdout == name


@pytest.mark.parametrize("language", ["en", "zh"])
def test_a_command_stays_on_one_line(typed, monkeypatch, language):
    typed("status -f", "my 商店 - x.yaml")
    monkeypatch.setattr(output, "language", lambda: language)
    run = Run("apply", *["--lost", "a-host"] * 6)
    for length in range(45):
        text = "字 " * length + "run " + run + " again,\x07 or (" + Run("plan") + ") " + run
        assert output.wrapped(text).count(run) == 2
        assert output.wrapped_lines("first\n  " + text).count(run) == 2
        assert output.bullets([text + "\n  true"]).count(run) == 2


def test_the_advice_of_a_job_names_the_deployment_of_its_reader(typed):
    hint = tr("{first} or {second}", first=Run("apply"), second=Run("restore", "--at", "10:00"))
    record = json.dumps(error_as_json(RedkeepError("failed", next=hint)))
    typed("restore --at 11:00 --keys a --into s.yaml")
    assert (
        error_from_json(json.loads(record)).next
        == "redkeep apply -f s.yaml or redkeep restore --at 10:00 --keys a --into s.yaml"
    )


def test_no_full_stop_joins_the_last_word_of_a_command(typed):
    assert output.wrapped("Run " + Run("apply") + ".") == "Run redkeep apply"


def test_data_that_looks_like_advice_is_not_edited(typed, capsys):
    typed("status -f s.yaml")
    Run("apply")
    output.out("job:redkeep apply")
    assert capsys.readouterr().out == "job:redkeep apply\n"


def json_of(error, capsys):
    output.show_error(error, as_json=True)
    return json.loads(capsys.readouterr().out)["error"]


def test_text_that_looks_like_advice_has_no_words(typed, capsys):
    text = f"the key is named {Run('destroy')}"
    assert "next_argv" not in json_of(RedkeepError("failed", next=text), capsys)
    assert lost_command(text, [Run("destroy")]) == "redkeep destroy"


def test_the_old_deployment_of_a_migration_does_not_advise_its_destruction(typed, capsys):
    what, hint = partner_texts(Path("old.yaml"), SimpleNamespace(takes_keys=True, name="new"))
    error = json_of(RedkeepError(what, next=hint), capsys)
    assert "has finished: redkeep destroy" in error["next"]
    assert "next_argv" not in error


def test_no_later_command_takes_the_place_of_a_conditional_one(typed):
    assert advised(Run("destroy").conditional + ", then " + Run("apply")) is None
    assert advised(Run("apply") + "; or " + Run("destroy").conditional) == "redkeep apply"


def test_the_command_follows_each_edit_of_the_advice(typed):
    error = RedkeepError("failed", next=Run("apply"))
    error.next += tr(", then {status}", status=Run("status"))
    assert error.run == "redkeep apply"
    error.next = tr("{second}, after {first}", first=error.next, second=Run("check"))
    assert error.run == "redkeep check"
    error.next = "wait"
    assert error.run is None
    finding = Finding("rule", "error", "a", "", "", fix_lines(["run:", Command(Run("plan") + " | less")]))
    assert finding.run == "redkeep plan"
    assert replace(finding, fix="wait").run is None


@pytest.mark.parametrize(
    "edit",
    [
        str,
        Command,
        lambda text: text[3:-1],
        lambda text: (" " + text + " ").strip(),
        lambda text: text.removeprefix("when").removesuffix("again"),
        lambda text: text.replace("servers", "hosts"),
        lambda text: text.partition(",")[0],
        lambda text: ("a\r\n" + text + "\nb").splitlines()[1],
        lambda text: ("a; " + text).split("; ")[1],
        lambda text: joined("; ", ["a", text]),
        lambda text: tr(
            "{count:,} {name!r} {{}} {error}", count=1000, name="a", error=RedkeepError("a", next=text)
        ),
        lambda text: str(Remedy("a", Advice(text, "b"))),
        lambda text: translated(text, "zh"),
        lambda text: translated("a: " + text + ".", "zh"),
        lambda text: translated(recognized(text[:], "zh"), "zh"),
    ],
)
def test_a_text_keeps_its_command(typed, edit):
    run = Run("status")
    text = edit(tr("when {status} reaches all servers, run the same command again", status=run))
    assert commands_of(text) == ((text.index(run), run),)
    assert advised(text) is run


def test_a_part_of_a_command_is_no_command(typed):
    assert advised(Run("apply", "--lost", "a")[:-2]) is None


def test_a_job_passes_on_which_command_is_conditional(typed):
    record = json.dumps(error_as_json(RedkeepError("failed", next="or " + Run("restore").conditional)))
    typed("status -f s.yaml")
    error = error_from_json(json.loads(record))
    assert (error.next, error.run) == ("or redkeep restore -f s.yaml", None)


def test_the_error_of_a_released_job_is_read(typed):
    typed("status -f s.yaml")
    record = {"kind": "HostError", "what": "failed", "where": "a", "next": "in 2 s, run redkeep apply"}
    assert error_from_json(record).next == record["next"]
    values = {"seconds": 2.2, "apply": "redkeep apply"}
    mark = {
        "text": record["next"],
        "template": "in {seconds:.0f} s, run {apply}",
        "context": "",
        "values": values,
    }
    error = error_from_json(
        record | {"marks": ["failed", "a", mark, {"commands": {"redkeep apply": ["apply"]}}]}
    )
    assert (error.next, error.run) == ("in 2 s, run redkeep apply -f s.yaml", "redkeep apply -f s.yaml")


def test_a_postponed_command_is_replaced_in_every_language(typed):
    postponing = Postponing({"restore": {"id": "a"}}, None, repairs=False)
    hint = tr("{apply}, then run the command again", apply=Run("drill")) + "; " + Run("status")
    for text in (hint, hint[:]):
        changed = postponing.text(text)
        assert changed == "drill (once the restore has ended), then run the command again; redkeep status"
        assert advised(changed) == "redkeep status"
    assert not any(word in translated(postponing.text(hint), "zh") for word in ("once", "again"))


def test_during_a_turn_in_the_window_no_change_is_advised(typed):
    postponing = Postponing({}, None, repairs=False, is_turn=True)
    for run in (Run("apply"), Run("cli", "a:1", "REPLICAOF", "b", "1")):
        assert postponing.text(run) == f"{run.command} (only if this outlasts the turn in the update window)"
    assert postponing.text(Run("log")) == "redkeep log"


def test_the_source_turns_no_command_into_a_plain_string():
    def is_run(node):
        return isinstance(node, ast.Call) and getattr(node.func, "id", "") in ("Run", "again")

    def dissolves(node):
        joins = isinstance(node, ast.Call) and getattr(node.func, "attr", "") == "join"
        return isinstance(node, ast.JoinedStr) or (joins and isinstance(node.func.value, ast.Constant))

    assert [
        f"{path.name}:{node.lineno}"
        for path in Path(redkeep.__file__).parent.rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if dissolves(node) and any(map(is_run, ast.walk(node)))
    ] == []


def test_a_released_record_of_a_restore_names_the_deployment_that_has_it(typed):
    typed("status -f ../staging/redkeep.yaml")
    record = {"id": "20260101-000000 -f ../prod/redkeep.yaml --into redkeep.yaml"}
    command = RestoreRequest.read(record, released="id").command()
    assert command == "redkeep restore 20260101-000000 --into ../staging/redkeep.yaml -f ../prod/redkeep.yaml"


@pytest.mark.parametrize("name", NAMES)
def test_the_tables_agree_with_the_parser(name):
    group, _ = command_of([name])
    for command in getattr(group, "commands", {"": group}).values():
        options = {option for param in command.params for option in param.opts}
        assert set(ACCESS_OPTIONS.get(name, ())) <= options
        assert name in WITHOUT_FILE or "-f" in options


def test_the_source_builds_only_real_commands_and_writes_none_by_hand():
    faults = []
    for path in Path(redkeep.__file__).parent.rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.keyword) and node.arg in ("next", "command"):
                texts = [
                    n.value
                    for n in ast.walk(node)
                    if isinstance(n, ast.Constant) and isinstance(n.value, str)
                ]
                names = [
                    match[0].split()[1]
                    for text in texts
                    for match in COMMAND.finditer(text)
                    if text[: match.start()][-2:] in ("", ": ", "n ")
                ]
                faults += [(path.name, name) for name in names if name not in WITHOUT_FILE]
            if (
                isinstance(node, ast.Call)
                and getattr(node.func, "id", "") == "Run"
                and isinstance(node.args[0], ast.Constant)
            ):
                command, _ = command_of(node.args[0].value.split())
                options = {"--help", *(option for param in command.params for option in param.opts)} - {
                    "-f",
                    "--file",
                }
                words = [str(arg.value) for arg in node.args if isinstance(arg, ast.Constant)]
                faults += [
                    (path.name, word) for word in words if word.startswith("-") and word not in options
                ]
    assert faults == []


def test_no_command_about_a_deployment_is_made_at_import_time():
    program = """if True:
        import importlib, pkgutil, redkeep
        from redkeep.model.advice import Run
        make = Run.__new__
        Run.__new__ = lambda cls, command, *words: print(command.split()[0]) or make(cls, command, *words)
        for module in pkgutil.walk_packages(redkeep.__path__, "redkeep."):
            if ".programs." not in module.name and "__main__" not in module.name:
                importlib.import_module(module.name)
    """
    assert set(subprocess.check_output([sys.executable, "-c", program], text=True).split()) <= set(
        WITHOUT_FILE
    )


def test_through_the_command(tmp_path):
    run = Redkeep(tmp_path)
    assert "redkeep init -f shop.yaml" in run("plan", "-f", "shop.yaml").error(2)[2]
    error = run("plan", "--json").json["error"]
    assert error["next_argv"] == ["redkeep", "init", "-f", str(run.file)]
    assert (
        "redkeep backup now -f shop.yaml" in run("explain", "backup-overdue", "-f", "shop.yaml").ok().stdout
    )
    init = ("init", "--mode", "standalone", "--host", "local")
    assert run(*init, "-f", "shop.yaml").ok().text.endswith("redkeep apply -f shop.yaml")
    assert run(*init, "-f", "./redkeep.yaml").ok().text.endswith("redkeep apply")
