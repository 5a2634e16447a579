"""Makes a Debian host look like CentOS 7 to Redkeep. Its systemd stays new, but still supports the units for 219."""

from __future__ import annotations

import re
import shlex
import shutil
from pathlib import Path

from tests.lab import Lab
from tests.rescue.databases import install_from_conda

_TEXT = re.sub(r"(?m)^#.*\n", "", Path(__file__).with_name("systemd219.txt").read_text())
#: Section of a unit, or program -> its directives or options.
KNOWN = {
    name: set(words.split()) for name, _, words in (p.strip().partition(":") for p in _TEXT.split("\n\n"))
}

_WRAPPER = """#!/bin/sh
for word; do
    case {tool},$word in
        systemctl,--version) echo 'systemd 219'; exit ;;
        systemd-run,/*) break ;;
        *,--*) case ' {known} ' in *" ${{word%%=*}} "*) ;; *) echo "unrecognized option $word" >&2; exit 1 ;; esac ;;
    esac
done
case {tool},$1 in
    systemctl,show)
        case $* in *MainPID*.timer*.timer*) exit 1 ;; esac # it stops at the first unit that lacks a property
        /usr/bin/{tool} "$@" | sed /^InvocationID=/d ;;
    systemd-run,--help) echo '{known}' ;;
    *) exec /usr/bin/{tool} "$@" ;;
esac
"""


def make_old(lab: Lab, name: str) -> None:
    """Installs systemd's tools with only the options of 219, and the oldest bash of conda-forge. Removes Python."""
    root, bash = lab.root_of(name), install_from_conda("bash", "4.4")
    for tool in ("systemctl", "journalctl", "systemd-run"):
        wrapper = root / "usr/local/bin" / tool
        wrapper.write_text(_WRAPPER.format(tool=tool, known=shlex.join(sorted(KNOWN[tool]))))
        wrapper.chmod(0o755)
    (root / "opt/bash/bin").mkdir(parents=True)
    (root / "opt/bash/lib").mkdir()
    shutil.copy(bash / "bin/bash", root / "opt/bash/bin")
    for library in ("readline", "history", "tinfo", "ncurses"):
        for file in bash.glob(f"lib/lib{library}*.so.[0-9]"):
            shutil.copy(file, root / "opt/bash/lib")
    # systemd 219 does not tell ExecStopPost how the service ended.
    (root / "etc/systemd/system/service.d").mkdir()
    (root / "etc/systemd/system/service.d/old.conf").write_text(
        "[Service]\nUnsetEnvironment=SERVICE_RESULT EXIT_CODE EXIT_STATUS\n"
    )
    shown = lab.exec(
        name, "ln -s /opt/bash/bin/bash /usr/local/bin && rm /usr/bin/python3 && env bash --version"
    )
    assert "version 4.4" in shown.stdout
