"""``rescue runbook`` for both clouds and languages, checked against the clouds' API models."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from redkeep.rescue.runbook import CLOUDS, SECURITY_GROUP_SCRIPTS, runbook, security_group_script
from tests.cli import Redkeep
from tests.rescue import olddisk

API: Any = json.loads((olddisk.DATA / "cloud-api.json").read_text())
#: Options of ``tccli`` and ``aliyun`` that are valid for any action.
GLOBAL_OPTIONS = {
    "tencent": {"region", "filter", "output", "waiter"},
    "alibaba": {"region", "output", "waiter"},
}
IDS = {"region": "ap-guangzhou", "zone": "ap-guangzhou-3", "instance": "ins-1", "disk": "disk-1"}
STEP_ORDER = [
    "",
    "prepare",
    "look",
    "snapshot",
    "isolate",
    "stop",
    "copy",
    "image",
    "helper",
    "disk",
    "attach",
    "read",
    "reinstall",
    "finish",
    "rotate",
]


@pytest.fixture
def run(tmp_path: Path) -> Redkeep:
    return Redkeep(tmp_path, environment={"LC_ALL": "C.UTF-8"})


@pytest.mark.parametrize("cloud", CLOUDS)
def test_both_languages_have_the_same_steps_and_commands(cloud: str) -> None:
    english, chinese = (runbook(cloud, lang, **IDS) for lang in ("en", "zh"))
    assert [step.id for step in english.steps] == STEP_ORDER
    for english_step, chinese_step in zip(english.steps, chinese.steps, strict=True):
        assert [(p.name, p.run) for p in english_step.parts] == [
            (p.name, p.run) for p in chinese_step.parts
        ], english_step.id
        assert [bool(p.shows) for p in english_step.parts] == [bool(p.shows) for p in chinese_step.parts], (
            english_step.id
        )
    assert CLOUDS[cloud]["zh"] in chinese.title
    assert not re.search(r"\{(?:region|instance|disk|zone|cloud)\}", json.dumps(chinese.as_json()))


@pytest.mark.parametrize("cloud", CLOUDS)
def test_every_command_is_valid_shell(cloud: str) -> None:
    commands = [p.run for step in runbook(cloud, "en", **IDS).steps for p in step.parts if p.run]
    assert len(commands) == 24
    for run in [
        *commands,
        "\n".join(commands),
        *(security_group_script(name, "") for name in SECURITY_GROUP_SCRIPTS),
    ]:
        result = subprocess.run(["sh", "-n"], input=run, text=True, capture_output=True)
        assert result.returncode == 0, f"{run}\n{result.stderr}"


def api_calls(text: str, tool: str) -> Iterator[tuple[str, list[tuple[str, list[str]]]]]:
    """Yields the service and action of each call of the tool, and its options with their values."""
    joined = text.replace("\\\n", " ")
    for line in joined.splitlines():
        for match in re.finditer(rf"{tool} (\w+) ([A-Z]\w+)([^\n]*)", line):
            rest = re.split(r" \| |; done|; \}", match[3])[0]
            # Treat "$(date ...)" as one word, and ignore the closing bracket of $(tool ...).
            rest = re.sub(r"\$\(date [^)]*\)", "DATE", rest).rstrip()
            if f"$({tool}" in line[: match.start() + 2] and rest.endswith(")"):
                rest = rest[:-1]
            words = shlex.split(rest)
            options: list[tuple[str, list[str]]] = []
            for word in words:
                if word.startswith("--"):
                    options.append((word[2:], []))
                elif options:
                    options[-1][1].append(word)
            yield f"{match[1]} {match[2]}", options


def all_commands(cloud: str) -> str:
    runs = [p.run for step in runbook(cloud, "en", **IDS).steps for p in step.parts if p.run]
    return "\n".join([*runs, security_group_script(f"security-group-{cloud}.sh", "")])


def test_every_action_and_parameter_is_in_tencents_api() -> None:
    actions = set()
    for action, options in api_calls(all_commands("tencent"), "tccli"):
        actions.add(action)
        known = API["tencent"][action]
        for name, words in options:
            assert name in known or name in GLOBAL_OPTIONS["tencent"], f"{action} --{name}"
            if name in known:
                assert len(words) == 1, f"{action} --{name} {words}"
                _assert_known_fields(known[name], words[0], f"{action} --{name}")
        missing = {n for n, p in known.items() if p["required"]} - {name for name, _ in options}
        assert not missing, f"{action} lacks {missing}"
    assert actions == set(API["tencent"])


def _assert_known_fields(known: Any, word: str, where: str) -> None:
    """Asserts that JSON objects have only fields that the API model names."""
    if word[:1] not in "{[":
        return
    parsed = json.loads(word)

    def check(value: Any, model: Any) -> None:
        if isinstance(value, list):
            for item in value:
                check(item, model)
        elif isinstance(value, dict):
            for key, child in value.items():
                assert key in model.get("fields", {}), f"{where}: {key}"
                check(child, model["fields"][key])

    check(parsed, known)


def test_every_action_and_parameter_is_in_alibabas_api() -> None:
    actions = set()
    for action, options in api_calls(all_commands("alibaba"), "aliyun"):
        actions.add(action)
        for name, _ in options:
            assert (
                re.sub(r"\.\d+", ".N", name) in API["alibaba"][action] or name in GLOBAL_OPTIONS["alibaba"]
            ), f"{action} --{name}"
    assert actions == set(API["alibaba"])


def test_the_last_steps_destroy_what_is_billed() -> None:
    for cloud, words in {
        "tencent": ("TerminateInstances", "TerminateDisks", "DeleteSnapshots", "DeleteImages"),
        "alibaba": ("DeleteInstance", "DeleteDisk", "DeleteSnapshot", "DeleteImage"),
    }.items():
        book = runbook(cloud, "en", **IDS)
        finish = next(step for step in book.steps if step.id == "finish")
        text = "\n".join(part.run for part in finish.parts)
        assert all(word in text for word in words)
        for variable in ("HELPER", "EVIDENCE", "FIRST", "SNAPSHOT", "IMAGE", "GROUP", "NOTHING"):
            assert f'"${variable}"' in text or f'\\"${variable}\\"' in text, variable


def test_ids_go_into_the_commands_and_shell_code_is_refused(run: Redkeep) -> None:
    result = run(
        "rescue", "runbook", "--cloud", "tencent", "--region", "ap-beijing", "--instance", "ins-0a1b"
    ).ok()
    assert "REGION=ap-beijing\nINSTANCE=ins-0a1b\n" in result.stdout
    chinese = run("rescue", "runbook", "--cloud", "tencent", env={"LC_ALL": "zh_CN.UTF-8"}).ok()
    assert chinese.stdout.startswith("# 腾讯云")
    for option in ("--region", "--zone", "--instance", "--disk"):
        run("rescue", "runbook", "--cloud", "tencent", option, "x; rm -rf /").error(2, option)


def test_invalid_arguments_are_refused(run: Redkeep) -> None:
    run("rescue", "runbook").error(2, "--cloud", "tencent, alibaba")
    run("rescue", "runbook", "--cloud", "aws").error(2, "aws")
    run("rescue", "runbook", "--cloud", "tencent", "--lang", "fr").error(2, "fr")
