"""All shell that runs on hosts. ``script`` joins a program's files, so that a host gets one file to replace atomically.

- ``gate/``, the start gate, runs before each start of a server, and delays it while that start could lose data.
- ``switchover/`` does a switchover before a primary stops.
- ``resume/`` lets a server with an append-only file restart without a full sync.
- ``bar/`` applies the rule for who may confirm writes, and who may be elected. ``events.sh`` and ``notify.sh`` start it.
- ``crashed.sh`` requests a failover after a crash.
- ``outdated.sh`` keeps servers that have missed a restore from being promoted.
- ``supervise.sh`` replaces systemd where there is none.
- ``keep/`` keeps a server's files before they are replaced, and ``kept/`` lists them.
- ``salvage.sh`` makes damaged data files loadable.
- ``aof/`` has the layout of an append-only file, and finds failed writes, holes and torn transactions in it.
- ``alerts/`` looks for trouble every minute, if the hosts send alerts.
- ``window.sh`` starts the program that installs fixes, while the window of the key ``updates`` is open.
- ``asunit.sh`` runs a proof with the environment and sandbox of a unit.
- ``proxylogin.sh`` asks an HTTP proxy whether it accepts a login.
- ``socketrelay.sh`` reaches a Unix socket that the SSH user may not open.
- ``lock.sh`` holds the operator's lock.
- ``facts/`` and ``logs/`` read the state of a host and its servers. They change nothing.
- ``files/`` writes files, ``install/`` installs an engine, and ``setup/`` prepares a host for its nodes.
- ``nodes/`` starts and stops nodes, ``removal/`` removes them, and ``takeover/`` replaces servers that were set up by hand.
- ``backup/``, ``bench/``, ``drill/``, ``migrate/`` and ``rescue/`` belong to the commands of these names.
- ``sftpstore/`` tries the login to a backup store over SFTP, and prepares its machine.
- ``endpoint/`` reads, starts and removes the proxy on an application host.
- ``jobs/`` starts, reads and stops the long work that Redkeep runs on a host.
- ``firewall/`` reads the firewall of a host's owner, and opens and closes ports in it.
- ``lib/`` has the functions that several programs use.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from functools import cache
from importlib.resources import files

_FOLDER = files(__name__)
_INCLUDE = re.compile(r"^#include ([\w/]+)\.sh\n", re.MULTILINE)
#: These are sent without comments and indentation, so no text in them may depend on either.
_SENT_OFTEN = ("facts/host", "facts/packages", "install/identify", "install/whole")

#: Every command of a unit starts through this program, for SELinux's targeted policy. There, systemd may not run files
#: in /var/lib. It would confine the packaged server to the package's folders and ports, and nft to the files in /etc.
#: A program in /usr/bin runs as unconfined_service_t, and so does everything that it starts.
LAUNCHER = "/usr/bin/env"


@cache
def script(name: str) -> str:
    """Returns ``NAME.sh`` or ``NAME/main.sh``, with each ``#include PATH`` line replaced by that file, once.

    A program sets its locale after its opening comment, because units and timers pass on the locale of the system.
    """
    return re.sub(r"\A#!.*\n(?:#.*\n)*", r"\g<0>export LC_ALL=C\n", _joined(name, set()))


@cache
def _without_comments(name: str) -> str:
    return re.sub(r"(?m)^ *(?:#.*\n|\n)|^ +", "", script(name))


def _joined(name: str, included: set[str]) -> str:
    if name in included:
        return ""
    included.add(name)
    file = _FOLDER.joinpath(f"{name}.sh")
    if not file.is_file():
        file = _FOLDER.joinpath(name, "main.sh")
    return _INCLUDE.sub(lambda include: _joined(include[1], included), file.read_text(encoding="utf-8"))


def invocation(name: str, /, *arguments: str | int, **variables: str | int | Sequence[str]) -> str:
    """Returns shell text that runs ``script(name)`` with these arguments and variables, for ``Host.run``.

    True is ``yes`` and false is empty. A list is a variable of quoted words, which the script reads with
    ``eval "set -- $NAME"``. Pass no secrets: other users of the host can see the text in the process list.
    """
    lines = [f"# {name}.sh"]  # errors show the first line
    for variable, value in variables.items():
        if isinstance(value, bool):
            text = "yes" if value else ""
        else:
            text = str(value) if isinstance(value, str | int) else shlex.join(value)
        lines.append(f"{variable}={shlex.quote(text)}")
    lines.append(shlex.join(["set", "--", *map(str, arguments)]))
    return "\n".join([*lines, _without_comments(name) if name in _SENT_OFTEN else script(name)])
