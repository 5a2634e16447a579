"""``plan`` looks for every program that a host's scripts run."""

import re
import subprocess
from pathlib import Path

import pytest

from redkeep import hostscripts
from redkeep.hosts.tools import NEEDED

#: Why ``plan`` need not look for them -> the programs.
NOT_NEEDED = {
    "they run only if the host has that package manager": "apt-cache apt-get deb-systemd-helper dnf dpkg dpkg-query rpm",
    "they run only if the host uses them": "chcon firewall-cmd iptables restorecon semanage ufw",
    "the script works without them": """busctl cksum dmesg getconf hostname ionice ip ldd renice strip systemd-tmpfiles
        userdel""",
    "they run only where the host has a tunnel": "networkctl",
    "drill, bench and rescue look for them": "findmnt iperf3 sockperf unshare",
    "a host without them gets its programs with gzip": "python3 xz",
    "every login needs it": "sh",
    "they are words of a text that looks like a command": "answered d end repeat",
}
_NOT_CODE = re.compile(
    r"""(?<![^\s])#.*|<<-?'?(\w+)'?.*?\n(?s:.*?)\n\1$|\$?\(\(.*?\)\)|'[^']*'|"(?:[^"\\$]|\\.|\$(?!\())*"|\\\n""",
    re.MULTILINE,
)
_COMMAND = re.compile(
    r"(?:^|[|;&{!]|[$<]\(|\b(?:then|do|if|exec|else|until|while)\b|\$run_as|\$as\b|as_user \S+)[ \t]*"
    r"([a-z][\w-]*)(?=[ \t]+[-+$<>'\"/\d]|[ \t]+[a-z-]+[ \t]+[-$']|[ \t]*$)",
    re.MULTILINE,
)


def test_every_program_of_a_script_is_in_the_list():
    texts = {file: file.read_text() for file in Path(hostscripts.__file__).parent.rglob("*.sh")}
    known = {program for programs in NEEDED.values() for program in programs}
    known |= set(" ".join(NOT_NEEDED.values()).split())
    known |= set(re.findall(r"(\w+)\(\)", "\n".join(texts.values())))
    known |= set(subprocess.check_output(["bash", "-c", "compgen -bk"], text=True).split())
    used = {
        word: file.name
        for file, text in texts.items()
        for word in _COMMAND.findall(_NOT_CODE.sub("''", text))
    }
    assert {"cut", "flock", "gzip", "sysctl", "xargs"} <= used.keys()
    assert {word: file for word, file in used.items() if word not in known} == {}


@pytest.mark.parametrize(
    ("pattern", "owner"),
    [
        (r"date (?!.*-[df] ).*\+\S*%[sY]|T' -1|EPOCHREALTIME|-mmin|-mtime", "lib/clock.sh"),
        (r"appendonlydir|appendonly\.aof|\.incr\b|\.manifest| seq \S+ type ", "aof/layout.sh"),
    ],
)
def test_one_file_reads_the_clock_and_one_has_the_layout_of_an_append_only_file(pattern, owner):
    folder = Path(hostscripts.__file__).parent
    texts = {file: re.sub(r"(?m)(^| )#.*", "", file.read_text()) for file in folder.rglob("*.sh")}
    assert [str(file.relative_to(folder)) for file, text in texts.items() if re.search(pattern, text)] == [
        owner
    ]
