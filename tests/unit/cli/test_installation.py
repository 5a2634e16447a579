"""What depends on how and where Redkeep is installed: missing libraries, Windows, and shell completion."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from redkeep import libraries
from redkeep.errors import RedkeepError


def redkeep_after(code: str, *arguments: str, cwd: Path) -> subprocess.CompletedProcess[str]:
    program = f"import sys; from redkeep.cli.main import main; {code}; main()"
    return subprocess.run(
        [sys.executable, "-c", program, *arguments], capture_output=True, text=True, cwd=cwd
    )


def test_a_missing_library_is_named_and_is_no_bug(tmp_path: Path) -> None:
    (tmp_path / "redkeep.yaml").write_text("mode: standalone\nhosts: [local]\n")
    result = redkeep_after("sys.modules['yaml'] = None", "plan", cwd=tmp_path)
    assert result.returncode == 1
    assert "needs the Python library pyyaml, which is not installed" in result.stderr
    assert result.stderr.endswith(" pyyaml\n")


def test_an_unknown_module_gets_no_install_command() -> None:
    assert libraries.explain_import_error(ModuleNotFoundError(name="redkeep.gone")) is None


def test_pipx_environments_get_a_pipx_command(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "redkeep").mkdir()
    (tmp_path / "redkeep/pipx_metadata.json").write_text("{}")
    monkeypatch.setattr(sys, "prefix", str(tmp_path / "redkeep"))
    monkeypatch.setitem(sys.modules, "apprise", None)
    with pytest.raises(RedkeepError, match="mail needs the Python library apprise") as caught:
        libraries.require("apprise", "mail")
    assert caught.value.next == "pipx inject redkeep apprise"


def test_windows_is_pointed_to_wsl(tmp_path: Path) -> None:
    result = redkeep_after("sys.platform = 'win32'", "demo", cwd=tmp_path)
    assert result.returncode == 1
    assert "run it in WSL" in result.stderr
    assert "bug" not in result.stderr


ASK_FOR_COMPLETIONS = {
    "bash": 'eval "$(redkeep completion bash)"; COMP_WORDS=({line}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1)); '
    '_redkeep_completion redkeep; echo "${{COMPREPLY[@]}}"',
    "zsh": 'compdef() {{ }}; _arguments() {{ echo "$@" }}; eval "$(redkeep completion zsh)"; words=({line}); '
    "CURRENT=$#words; _redkeep_completion",
    "fish": "redkeep completion fish | source; complete --do-complete '{line}'",
}


@pytest.mark.parametrize("shell", ASK_FOR_COMPLETIONS)
@pytest.mark.parametrize(
    ("line", "word"), [("redkeep swi", "switchover"), ("redkeep backup now --js", "--json")]
)
def test_shells_complete_commands_and_options(shell: str, line: str, word: str, tmp_path: Path) -> None:
    if not shutil.which(shell):
        pytest.skip(f"{shell} is not installed")
    environment = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "HOME": str(tmp_path)}
    script = ASK_FOR_COMPLETIONS[shell].format(line=line)
    result = subprocess.run(
        [shell, "-c", script], capture_output=True, text=True, env=environment, cwd=tmp_path
    )
    assert word in result.stdout, result.stderr


def test_no_text_asks_an_index_for_redkeep(root: Path) -> None:
    by_name = re.compile(
        r"(pip3?|pipx|uv tool|uv) (install|run|add) +(-\S+ +)*['\"]?redkeep\b(?!-| ?@)|uvx redkeep"
    )
    files = [*root.glob("*.md"), *(root / "docs").rglob("*.md"), *(root / "src").rglob("*.*")]
    assert not [
        f for f in files if f.suffix in (".py", ".md", ".toml") and by_name.search(f.read_text("utf-8"))
    ]
