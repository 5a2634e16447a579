"""The settings with which attacks make a server write a file of the system. The rule is in ``rules/intrusion.py``."""

from __future__ import annotations

import re
from collections.abc import Iterator

from redkeep.messages import tr
from redkeep.model.doctor.checkup import Node

#: A snapshot in one of these folders, or with one of these names, might be run as code or read as SSH keys.
_DANGEROUS_FOLDERS = re.compile(
    r"/(?:var/spool/cron(?:/.*)?|etc/cron(?:\.[a-z]+|tab)?(?:/.*)?|etc/(?:profile|init|rc\d?)\.d|(?:.*/)?\.ssh|etc"
    r"|usr/(?:local/)?(?:s?bin|lib(?:64)?)(?:/.*)?|s?bin|lib(?:64)?|var/www(?:/.*)?|etc/systemd(?:/.*)?)/?"
)
_DANGEROUS_FILES = re.compile(
    r"(?:authorized_keys\d?|crontab|root|.*\.so|ld\.so\.preload|.*\.(?:php|jsp|jspx|asp|aspx|sh|service))"
)


def signs_in_settings(node: Node) -> Iterator[str]:
    """Yields evidence that the server's next snapshot would be a file that the system runs or trusts."""
    folder, file = node.setting("dir") or "", node.setting("dbfilename") or ""
    program = node.info.get("executable", "")
    # the server was started by hand in the folder of its program, where a dump.rdb is harmless
    program_folder = program.rpartition("/")[0]
    harmless = program_folder != "" and program_folder == folder.rstrip("/") and file.endswith(".rdb")
    if _DANGEROUS_FOLDERS.fullmatch(folder) and not harmless:
        yield tr(
            "dir is {folder} (CONFIG GET), where the system may run or trust a snapshot file", folder=folder
        )
    if _DANGEROUS_FILES.fullmatch(file):
        yield tr("dbfilename is {file} (CONFIG GET), which is not a snapshot name", file=file)
