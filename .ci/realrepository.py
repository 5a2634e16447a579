"""Deploys from Valkey's real repository on this machine, which must be a disposable one with systemd. Run it as root."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from redkeep.model.engine.repository import PUBLISHED_KEYS

_FILE = "name: trial\nmode: standalone\nhosts: [local]\nengine: {source: repository}\n"


def main(folder: Path) -> list[str]:
    """Returns what is wrong with the repository. A command that fails raises an error."""

    def redkeep(*arguments: str) -> bytes:
        return subprocess.check_output([sys.executable, "-m", "redkeep", *arguments], cwd=folder)

    (folder / "redkeep.yaml").write_text(_FILE, "utf-8")
    engine = json.loads(redkeep("plan", "--json"))["engine"]
    print(json.dumps(engine, indent=2))
    redkeep("apply", "--yes")
    redkeep("cli", "set", "greeting", "hello")
    redkeep("update", "--yes")
    redkeep("destroy", "--yes")
    problems = [f"it lacks the fix of {flaw}" for flaw in engine["flaws"]]
    if engine["repository"]["fingerprints"] != [PUBLISHED_KEYS["GPG-KEY-valkey.asc"]]:
        problems.append("its key is not that of model/engine/repository.py")
    return problems + [f"destroy has left {file}" for file in Path("/etc/apt").rglob("*redkeep*")]


if __name__ == "__main__":
    with TemporaryDirectory() as scratch:
        sys.exit("\n".join(main(Path(scratch))) or None)
