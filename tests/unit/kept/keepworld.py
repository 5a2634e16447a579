"""Runs the real functions of ``keep`` in a real data folder. Only the other servers and the clocks come from the test."""

import os

from tests.bash import call
from tests.unit.gate.gateworld import NOW

WEEK = 7 * 86400
LINKS = "kept/current/files"

#: INFO is the reply of this server, and OTHER that of any other. Other commands go to the file "sent".
_WORLD = r"""
query() {
    case $1,$2 in
        127.0.0.1,*,INFO) printf '%s' "$OWN" ;;
        *,INFO) printf '%s' "$OTHER" ;;
        *) echo "${*:2}" >>sent ;;
    esac
}
has_script() { [[ " $VOUCHES " == *" ${2##* } "* ]]; }
own_server_listens() { :; }
sync() { :; }
load_state
"""
_SETTINGS = {"MODE": "standalone", "PERSISTENCE": "aof", "PORT": 6379, "PEERS": ""}
_SETTINGS |= {"OWN": "", "OTHER": "", "VOUCHES": "", "REDKEEP_TEST_NOW": NOW, "REDKEEP_TEST_UPTIME": 1000}


def write(folder, files):
    """``files`` is name -> content, or name -> (content, age in seconds)."""
    for name, entry in files.items():
        content, age = entry if isinstance(entry, tuple) else (entry, 100)
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        os.utime(path, (NOW - age, NOW - age))


def keep(folder, code, files=None, **variables):
    """Returns the exit status and the output. Variables such as K_ROLE are the remembered state."""
    state = "".join(f"{name[2:]} {value}\n" for name, value in variables.items() if name.startswith("K_"))
    write(folder, {"kept/current/state": state} | (files or {}))
    status, output = call("keep", _WORLD + code, folder=folder, **(_SETTINGS | variables))
    return status, output.strip()


def records(folder):
    files = sorted(folder.glob("kept/[0-9]*/record"))
    return [dict(line.split("=", 1) for line in file.read_text().splitlines() if line) for file in files]


def contents(folder):
    return {
        str(f.relative_to(folder)): f.read_bytes().decode("latin-1") for f in folder.rglob("*") if f.is_file()
    }
