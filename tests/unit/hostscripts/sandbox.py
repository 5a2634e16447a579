"""Runs a whole host script in a folder that replaces the host's root folder. ``rows.py`` is cheaper for single functions."""

import os
import re
import subprocess

from tests.unit.kept.keepworld import write

from redkeep.hostscripts import invocation, script

_SYSTEM_PATH = re.compile(r"(?<![\w/}.])(?=/(etc|proc|sys|opt|var|root|home|usr/bin|dev/tcp)\b)")
#: These programs only note their call. A test can give them other behaviour with a shell function.
_STAND_INS = ("systemctl", "rpm", "dpkg-query", "useradd", "chown", "setsid", "sync")
_START = r"""
say() { echo "$*" >>"$ROOT/done"; }
kill() { say "kill $*"; }
setpriv() { shift 3; "$@"; }
"""
#: For the order of syncs and renames.
NOTE_RENAMES = 'mv() { say mv; command mv "$@"; }; '


def run(root, name, *arguments, files=None, before="", code="", at="\n", stdin="", **variables):
    """Returns the exit status, the output, and the calls of the stand-ins, joined by "; ". Neither text has ``root``.

    The shell text ``before`` runs first. ``code`` runs at the last place where the script has the text ``at``.
    """
    write(root, {"done": "", "bin/note": '#!/bin/sh\necho "${0##*/} $*" >>"$ROOT/done"\n'} | (files or {}))
    (root / "bin/note").chmod(0o755)
    for program in _STAND_INS:
        if not (root / "bin" / program).exists():
            (root / "bin" / program).symlink_to("note")
    settings = invocation(
        name, *arguments, **{k: v if isinstance(v, list) else str(v) for k, v in variables.items()}
    )
    head, found, tail = _SYSTEM_PATH.sub(str(root), script(name)).rpartition(at)
    assert found
    write(
        root, {"script": f"{settings.removesuffix(script(name))}{_START}{before}\n{head}\n{code}{at}{tail}"}
    )
    done = subprocess.run(
        ["bash" if "bash" in script(name).partition("\n")[0] else "sh", root / "script"],
        cwd=root,
        input=stdin,
        capture_output=True,
        text=True,
        timeout=120,
        env=os.environ | {"ROOT": str(root), "PATH": f"{root}/bin:{os.environ['PATH']}"},
    )
    assert not re.search("unbound variable|parameter not set|not found", done.stderr), done.stderr
    calls = "; ".join(line.strip() for line in (root / "done").read_text().splitlines())
    return done.returncode, *(text.replace(f"{root}/", "").strip() for text in (done.stdout, calls))
