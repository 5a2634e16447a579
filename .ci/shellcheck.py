"""Runs shellcheck on each program of redkeep.hostscripts, joined as hosts get it.

python .ci/shellcheck.py          all programs, except those in shellcheck-exempt.txt
python .ci/shellcheck.py gate     these programs, exempt or not
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

from redkeep import hostscripts

FOLDER = Path(hostscripts.__file__).parent
EXEMPT = Path(__file__).with_name("shellcheck-exempt.txt")
INCLUDE = re.compile(r"^#include (\S+)$", re.MULTILINE)


def programs() -> dict[str, Path]:
    """Returns each file that no other file includes, by the name that ``hostscripts.script`` takes."""
    files = sorted(FOLDER.rglob("*.sh"))
    included = {FOLDER / path for file in files for path in INCLUDE.findall(file.read_text("utf-8"))}
    return {
        file.relative_to(FOLDER).with_suffix("").as_posix().removesuffix("/main"): file
        for file in files
        if file not in included
    }


def origins(file: Path, included: set[Path]) -> list[str]:
    """Returns FILE:LINE for each line of the joined program."""
    if file in included:
        return []
    included.add(file)
    found = []
    for number, line in enumerate(file.read_text("utf-8").split("\n")[:-1], 1):
        include = INCLUDE.match(line)
        found += origins(FOLDER / include[1], included) if include else [f"{file}:{number}"]
    return found


def problems(name: str, file: Path) -> list[str]:
    text = hostscripts.script(name)
    shellcheck = shutil.which("shellcheck", path=Path(sys.executable).parent) or "shellcheck"
    # A program that does not name its shell may be given to any sh.
    names_shell = text.startswith("#!") or re.search(r"^# shellcheck .*shell=", text, re.MULTILINE)
    command = [shellcheck, "--norc", "--format=json1", *([] if names_shell else ["--shell=sh"]), "-"]
    result = subprocess.run(command, input=text, stdout=subprocess.PIPE, encoding="utf-8", check=False)
    lines = origins(file, set())
    if text.startswith("#!"):  # script() has added the line that sets the locale
        lines.insert(text.split("\n").index("export LC_ALL=C"), f"{file}:1")
    return [
        f"{lines[min(each['line'], len(lines)) - 1]}: SC{each['code']} {each['message']} (in {name})"
        for each in json.loads(result.stdout)["comments"]
    ]


def main() -> int:
    known = programs()
    exempt = re.sub(r"#.*", "", EXEMPT.read_text("utf-8")).split()
    names = sys.argv[1:] or [name for name in known if name not in exempt]
    if unknown := [name for name in sys.argv[1:] or exempt if name not in known]:
        print(f"No such program: {', '.join(unknown)}. Check {EXEMPT.name}. Programs: {', '.join(known)}")
        return 2
    found = [problem for name in names for problem in problems(name, known[name])]
    print(*found, f"shellcheck: {len(names)} programs, {len(found)} problems", sep="\n")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
