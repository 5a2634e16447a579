"""The command line, run as a process: its output and its exit status."""

from __future__ import annotations

import json
import os
import pty
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from redkeep.cli import commandline
from redkeep.cli.translatedhelp import paragraphs

pytestmark = pytest.mark.quick

COMMAND = "from redkeep.cli.main import main; main()"
#: A sample use case that emits events and asks for confirmation, run through the command line.
USE_CASE = """
import sys
from redkeep.errors import RefusedError
from redkeep.cli import main as cli
from redkeep.cli import commandline
from redkeep.cli import output
from redkeep.cli import running
from redkeep.model.events import Approval, Note, Progress, StageStarted, StepDone, StepStarted
from redkeep.model.plan import Step

async def work(approve, emit):
    step = Step("start", "start", "sz-1", "sz-1:6379")
    emit(StageStarted("start", (step,)))
    emit(StepStarted(step))
    emit(Progress("copying", 1, 12, "MiB"))
    emit(Progress("copying", 12, 12, "MiB"))
    emit(StepDone(step, 0.211))
    emit(Note("half way"))
    if KIND == "sleep":
        import asyncio
        emit(Note("sleeping"))
        await asyncio.sleep(60)
    detail = "It is far.\\nfrom here\\ngo elsewhere" if "--far" in sys.argv else "It is far."
    if not await approve(Approval(KIND, "Go on?", detail, "write accept_risk: true")):
        raise RefusedError("not approved")

@commandline.app.command(cls=commandline.Command)
def work_command(yes: bool = False, json: bool = False, far: bool = False):
    running.run(work, yes=yes)
    output.out("worked")

cli.main(["work-command", *sys.argv[1:]])
"""


def redkeep(*arguments: str, cwd: Path, code: str = COMMAND) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", code, *arguments],
        cwd=cwd,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=30,
    )


def run_use_case(kind: str, *arguments: str, cwd: Path) -> subprocess.CompletedProcess[str]:
    return redkeep(*arguments, cwd=cwd, code=f"KIND = {kind!r}\n{USE_CASE}")


@pytest.mark.parametrize("arguments", [(), ("--help",), ("-h",)])
def test_help_lists_the_commands(arguments: tuple[str, ...], tmp_path: Path) -> None:
    result = redkeep(*arguments, cwd=tmp_path)
    assert result.returncode == 0
    assert "init" in result.stdout
    assert result.stderr == ""


def test_version_is_printed(tmp_path: Path) -> None:
    assert redkeep("--version", cwd=tmp_path).stdout == "redkeep 0.7.0\n"


def test_help_imports_no_slow_library(tmp_path: Path) -> None:
    code = (
        "import sys\nfrom redkeep.cli.main import main\n"
        "try: main(['--help'])\n"
        "finally: print([m for m in ('asyncio', 'pydantic', 'rich', 'asyncssh', 'yaml', 'redis') if m in sys.modules],"
        " file=sys.stderr)"
    )
    assert redkeep(cwd=tmp_path, code=code).stderr == "[]\n"


def test_watch_reads_its_options_without_pydantic(tmp_path: Path) -> None:
    code = (
        "import sys\nfrom redkeep.cli.main import main\n"
        "try: main(['watch', '--page', '7777'])\n"
        "finally: print('pydantic' in sys.modules)"
    )
    result = redkeep(cwd=tmp_path, code=code)
    assert (result.stdout, "no redkeep.yaml" in result.stderr) == ("False\n", True)


def test_help_lists_each_command_with_its_own_first_sentence() -> None:
    for summaries in commandline.COMMANDS.values():
        for name, text in summaries.items():
            assert text == paragraphs(commandline._load_command(name).help)[0]


def test_init_overwrites_a_file_only_with_force(tmp_path: Path) -> None:
    result = redkeep("init", "--mode", "cluster", "--host", "local", cwd=tmp_path)
    assert (result.returncode, result.stderr) == (0, "")
    assert "hosts: [local]" in (tmp_path / "redkeep.yaml").read_text()
    again = redkeep("init", "--mode", "cluster", "--host", "local", cwd=tmp_path)
    assert (again.returncode, again.stdout) == (4, "")
    assert again.stderr.splitlines() == [
        "redkeep.yaml already exists",
        "redkeep.yaml",
        "choose another file name, or overwrite it with --force",
    ]
    assert redkeep("init", "--mode", "cluster", "--host", "local", "--force", cwd=tmp_path).returncode == 0


def test_init_prints_json(tmp_path: Path) -> None:
    result = redkeep("init", "--mode", "cluster", "--host", "local", "--json", cwd=tmp_path)
    assert json.loads(result.stdout) == {
        "file": "redkeep.yaml",
        "name": "main",
        "mode": "cluster",
        "hosts": ["local"],
    }


def test_init_without_a_terminal_names_the_missing_options(tmp_path: Path) -> None:
    result = redkeep("init", cwd=tmp_path)
    assert result.returncode == 2
    assert result.stderr.splitlines() == [
        "missing: --host and --mode; this is not an interactive terminal",
        "redkeep init",
        "redkeep init --mode sentinel --host root@10.0.0.1 --host root@10.0.0.2 ...",
    ]


def test_schema_lists_the_required_keys(tmp_path: Path) -> None:
    assert json.loads(redkeep("schema", cwd=tmp_path).stdout)["required"] == ["mode", "hosts"]


def test_unknown_option_is_a_usage_error(tmp_path: Path) -> None:
    result = redkeep("init", "--xyzzy", cwd=tmp_path)
    assert (result.returncode, result.stdout) == (2, "")
    assert result.stderr.splitlines() == [
        "No such option: --xyzzy",
        "redkeep init",
        "redkeep init --help",
    ]


def test_errors_are_printed_as_json_with_the_json_option(tmp_path: Path) -> None:
    result = redkeep("nonsense", "--json", cwd=tmp_path)
    assert (result.returncode, result.stderr) == (2, "")
    error = json.loads(result.stdout)["error"]
    assert set(error) == {"what", "where", "next", "next_argv", "kind"}
    assert "nonsense" in error["what"]


def test_traceback_is_shown_only_with_verbose(tmp_path: Path) -> None:
    code = (
        "from redkeep.cli import main as cli, commandline\n@commandline.app.command()\n"
        "def fail(v: bool = False): 1 / 0\ncli.main({})"
    )
    plain = redkeep(cwd=tmp_path, code=code.format(["fail"]))
    assert plain.returncode == 1
    assert "Traceback" not in plain.stderr
    assert "ZeroDivisionError" in plain.stderr
    assert "-v shows the traceback" in plain.stderr
    verbose = redkeep("init", "-v", "--mode", "x", "--host", "local", cwd=tmp_path)
    assert "Traceback" in verbose.stderr
    assert verbose.returncode == 2


def test_errors_in_the_deployment_file_name_their_location(tmp_path: Path) -> None:
    code = (
        "import sys\nfrom pathlib import Path\nfrom redkeep.cli import main as cli, commandline, output, inputs\n"
        "@commandline.app.command()\ndef show(): output.out(inputs.load_spec(Path('redkeep.yaml')).mode)\n"
        "cli.main(['show'])"
    )
    missing = redkeep(cwd=tmp_path, code=code)
    assert missing.returncode == 2
    assert missing.stderr.splitlines() == [
        "no redkeep.yaml here",
        str(tmp_path),
        "create the file with redkeep init, or choose a different one with -f FILE",
    ]
    file = tmp_path / "redkeep.yaml"
    file.write_text("mode: clutser\nhosts: [local]\n")
    assert redkeep(cwd=tmp_path, code=code).stderr.splitlines()[1] == "redkeep.yaml:1: mode"
    file.write_bytes(b"mode: cluster\nname: \xff\n")
    assert redkeep(cwd=tmp_path, code=code).stderr.splitlines()[1] == "redkeep.yaml:2"
    file.write_text("mode: cluster\nhosts: [local]\n", encoding="utf-8-sig")
    assert redkeep(cwd=tmp_path, code=code).stdout == "cluster\n"


def test_events_are_printed_as_lines(tmp_path: Path) -> None:
    assert run_use_case("ordinary", "--yes", cwd=tmp_path).stderr.splitlines() == [
        "start servers: sz-1:6379",
        "copying  12/12 MiB",
        "half way",
    ]
    result = run_use_case("ordinary", "--yes", "-v", cwd=tmp_path)
    assert (result.returncode, result.stdout) == (0, "worked\n")
    assert result.stderr.splitlines() == [
        "start servers: sz-1:6379",
        "copying  12/12 MiB",
        "done  sz-1  start  sz-1:6379  0.21 s",
        "half way",
    ]


@pytest.mark.parametrize(
    ("kind", "yes", "hint"),
    [
        ("ordinary", False, "run it with --yes, or at a terminal"),
        ("host-key", True, "write accept_risk: true"),
        ("risk", True, "write accept_risk: true"),
        ("clear-text", True, "write accept_risk: true"),
    ],
)
def test_confirmation_without_a_terminal_fails_with_a_hint(
    kind: str, yes: bool, hint: str, tmp_path: Path
) -> None:
    result = run_use_case(kind, *(["--yes"] if yes else []), cwd=tmp_path)
    assert result.returncode == 4
    assert result.stderr.splitlines()[-3:] == [
        "confirmation needed, but this is not an interactive terminal: Go on?",
        "It is far.",
        hint,
    ]


@pytest.mark.parametrize(
    ("kind", "error"),
    [
        (
            "risk",
            [
                "confirmation needed, but this is not an interactive terminal: It is far.",
                "from here",
                "go elsewhere",
            ],
        ),
        (
            "ordinary",
            [
                "confirmation needed, but this is not an interactive terminal: Go on?",
                "It is far. from here; go elsewhere",
                "run it with --yes, or at a terminal",
            ],
        ),
    ],
)
def test_question_of_several_lines_becomes_an_error_of_three_lines(
    kind: str, error: list[str], tmp_path: Path
) -> None:
    result = run_use_case(kind, "--far", cwd=tmp_path)
    assert result.returncode == 4
    lines = result.stderr.splitlines()
    assert lines[lines.index("half way") + 1 :] == error


@pytest.mark.parametrize(("answer", "status"), [("yes", 0), ("no", 4), ("", 4)])
def test_risk_needs_confirmation_at_a_terminal_even_with_yes(
    answer: str, status: int, tmp_path: Path
) -> None:
    keyboard, terminal = pty.openpty()
    process = subprocess.Popen(
        [sys.executable, "-c", f"KIND = 'risk'\n{USE_CASE}", "--yes"],
        cwd=tmp_path,
        stdin=terminal,
        stdout=subprocess.PIPE,
        stderr=terminal,
        env={**os.environ, "TERM": "xterm"},
    )
    os.close(terminal)
    try:
        output = _read_until(keyboard, "[yes/no]")
        assert "start servers: sz-1:6379" in output
        assert "It is far." in output
        os.write(keyboard, answer.encode() + b"\n")
        assert process.wait(60) == status
    finally:
        process.kill()
        process.communicate()
        os.close(keyboard)


def _read_until(descriptor: int, text: str) -> str:
    output = ""
    while text not in output:
        chunk = os.read(descriptor, 4096).decode()
        assert chunk, f"the output ended early: {output}"
        output += chunk
    return output


def test_interrupt_tells_the_user_to_run_the_command_again(tmp_path: Path) -> None:
    process = subprocess.Popen(
        [sys.executable, "-c", f"KIND = 'sleep'\n{USE_CASE}"],
        cwd=tmp_path,
        stderr=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert process.stderr is not None
    while "sleeping" not in process.stderr.readline():
        time.sleep(0)
    process.send_signal(signal.SIGINT)
    stdout, stderr = process.communicate(timeout=60)
    assert process.returncode == 130
    assert stderr == "interrupted; run the same command again to finish\n"
    assert stdout == ""


@pytest.mark.parametrize("words", ["schema", "--help", "keys --help", "backup -h", "backup now -h"])
def test_closed_output_pipe_ends_the_command_silently(words: str, tmp_path: Path) -> None:
    read_end, write_end = os.pipe()
    os.close(read_end)
    try:
        result = subprocess.run(
            [sys.executable, "-c", COMMAND, *words.split()],
            cwd=tmp_path,
            stdout=write_end,
            stderr=subprocess.PIPE,
            timeout=30,
        )
    finally:
        os.close(write_end)
    assert (result.returncode, result.stderr) == (141, b"")


@pytest.mark.parametrize("arguments", [("schema",), ("schema", "--json"), ("--help",)])
def test_output_to_a_full_disk_is_an_error(arguments: tuple[str, ...], tmp_path: Path) -> None:
    with Path("/dev/full").open("w") as full:
        result = subprocess.run(
            [sys.executable, "-c", COMMAND, *arguments],
            cwd=tmp_path,
            stdout=full,
            stderr=subprocess.PIPE,
            text=True,
            timeout=30,
        )
    assert result.returncode == 1
    assert "No space left on device" in result.stderr
    assert len(result.stderr.splitlines()) == 3


def test_unicode_output_works_with_ascii_and_latin_1_encodings(tmp_path: Path) -> None:
    (tmp_path / "redkeep.yaml").write_text(
        "mode: \u201cstandalone\u201d\U0001f600\u00e9\nhosts: [local]\n", encoding="utf-8"
    )
    for encoding in ("ascii", "latin-1"):
        for arguments in (("plan",), ("plan", "--json"), ("explain", "--lang", "zh", "no-password")):
            result = subprocess.run(
                [sys.executable, "-c", COMMAND, *arguments],
                cwd=tmp_path,
                env={**os.environ, "PYTHONIOENCODING": encoding},
                capture_output=True,
                text=True,
                encoding=encoding,
                timeout=30,
            )
            assert "codec" not in result.stderr
            assert result.returncode == (2 if arguments[0] == "plan" else 0)
            if "--json" in arguments:
                assert "\u201cstandalone\u201d\U0001f600\u00e9" in json.loads(result.stdout)["error"]["what"]


@pytest.mark.parametrize("kind", ["file", "taken"])
def test_unusable_secrets_folder_is_named_in_the_error(kind: str, tmp_path: Path) -> None:
    (tmp_path / "redkeep.yaml").write_text("mode: standalone\nhosts: [local]\n")
    folder = tmp_path / ".redkeep"
    if kind == "file":
        folder.write_text("")
    else:
        (folder / "main/secrets.json").mkdir(parents=True)
    result = redkeep("status", cwd=tmp_path)
    assert result.returncode == 1
    what, where, next_step = result.stderr.splitlines()
    assert "system error on this computer" in what
    assert str(folder) in where
    assert "permissions" in next_step


def test_closed_standard_input_is_not_a_terminal(tmp_path: Path) -> None:
    script = f"exec {sys.executable} -c '{COMMAND}' init <&-"
    result = subprocess.run(["sh", "-c", script], cwd=tmp_path, capture_output=True, text=True, timeout=30)
    assert (result.returncode, result.stderr.splitlines()[0]) == (
        2,
        "missing: --host and --mode; this is not an interactive terminal",
    )


def test_deleted_working_directory_is_named_in_the_error(tmp_path: Path) -> None:
    gone = tmp_path / "gone"
    gone.mkdir()
    script = f"cd {gone} && rmdir {gone} && exec {sys.executable} -c '{COMMAND}' plan"
    result = subprocess.run(["sh", "-c", script], capture_output=True, text=True, timeout=30)
    assert result.returncode == 2
    assert result.stderr.splitlines()[:2] == [
        "no redkeep.yaml here",
        "the current folder, which was deleted",
    ]


def test_listing_client_libraries_needs_no_deployment_file(tmp_path: Path) -> None:
    result = redkeep("client", "--json", cwd=tmp_path)
    assert result.returncode == 0
    names = [library["name"] for library in json.loads(result.stdout)["libraries"]]
    assert {"lettuce", "spring-boot", "django", "go-redis", "ioredis", "stackexchange"} <= {*names}


def test_unknown_client_library_is_reported_before_the_missing_file(tmp_path: Path) -> None:
    result = redkeep("client", "letuce", cwd=tmp_path)
    assert (result.returncode, result.stdout) == (2, "")
    assert "did you mean lettuce?" in result.stderr


def test_client_command_suggests_apply_if_nothing_is_deployed(tmp_path: Path) -> None:
    (tmp_path / "redkeep.yaml").write_text("mode: standalone\nhosts: [local]\n")
    result = redkeep("client", "jedis", cwd=tmp_path)
    assert result.returncode == 2
    assert result.stderr.splitlines()[-1] == "redkeep apply"


def test_no_warning_of_a_library_reaches_the_user(tmp_path: Path) -> None:
    """Regression: importing asyncssh made cryptography print 20 lines before every command that uses SSH."""
    code = "import warnings; from redkeep.cli import commandline\n"
    code += "def run(arguments): import redkeep.hosts.ssh.host; warnings.warn('old', UserWarning); return 0\n"
    result = redkeep("status", cwd=tmp_path, code=code + "commandline.run = run\n" + COMMAND)
    assert (result.returncode, result.stderr) == (0, "")


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ("plan -f", "too long for a deployment file"),
        ("check 127.0.0.1:1 --password-file", "larger than 5 MB"),
        ("check rediss://127.0.0.1:1 --ca", "larger than 5 MB"),
    ],
)
def test_an_endless_file_is_refused(arguments: str, said: str, tmp_path: Path) -> None:
    command = ["prlimit", f"--as={1 << 30}", sys.executable, "-m", "redkeep", *arguments.split(), "/dev/zero"]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert said in result.stderr
    assert result.returncode == 2


@pytest.mark.parametrize(
    "moment",
    [
        "sys.addaudithook(lambda event, args: event == 'import' and args[0] == 'redkeep.errors' and press())",
        "atexit.register(press)",
    ],
    ids=["start", "end"],
)
def test_ctrl_c_outside_of_a_command_shows_no_traceback(moment: str) -> None:
    program = (
        "import atexit, runpy, signal, sys; signal.signal(signal.SIGINT, signal.default_int_handler); "
        f"press = lambda: signal.raise_signal(signal.SIGINT); {moment}; runpy.run_module('redkeep', run_name='__main__')"
    )
    result = subprocess.run([sys.executable, "-c", program, "--version"], capture_output=True, text=True)
    assert result.stderr == ""
    assert result.returncode in (130, -2)
