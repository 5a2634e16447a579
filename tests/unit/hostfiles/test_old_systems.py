"""Guards CentOS 7, which no test can boot, and SELinux, which the lab's kernel lacks. See docs/systems.md."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

import pytest
from tests.lab.machines.oldsystem import KNOWN

import redkeep
from redkeep.backup import timer
from redkeep.planning.hostfiles import iptables, units, window
from redkeep.planning.hostfiles.layout import Layout

LAYOUT = Layout("/var/lib/redkeep/shop", "shop")
SOURCE = Path(redkeep.__file__).parent


def all_units(system: units.HostSystem) -> list[str]:
    nodes = [
        units.node_unit(LAYOUT, LAYOUT.node(6379, sentinel=s), "/usr/bin/redis-server", "x", system=system)
        for s in (False, True)
    ]
    return [
        *nodes,
        units.released_unit(nodes[0], LAYOUT.node(6379, sentinel=False), restart_seconds=1),
        *units.keep_units(LAYOUT, system).values(),
        *(file.content.decode() for file in timer.units(LAYOUT, system=system)),
        *window.window_units(LAYOUT, system).values(),
        units.firewall_unit(LAYOUT),
        units.firewall_drop_in(LAYOUT),
        units.firewall_unit(replace(LAYOUT, packet_filter="iptables")),
        iptables.openings_unit(LAYOUT),
    ]


def code_lines(pattern: str) -> list[tuple[str, str]]:
    """Returns the place and the text of each line in the package that is no comment."""
    return [
        (f"{file.relative_to(SOURCE)}:{number}", line)
        for file in sorted(SOURCE.rglob(pattern))
        for number, line in enumerate(file.read_text().replace("\\\n", " ").splitlines(), 1)
        if not line.lstrip().startswith("#")
    ]


def test_systemd_219_knows_every_directive_of_its_units() -> None:
    for unit in all_units(units.HostSystem(219)):
        for section, body in re.findall(r"(?ms)^\[(\w+)\]$(.*?)(?=^\[|\Z)", unit):
            assert set(re.findall(r"(?m)^(\w+)=", body)) - KNOWN[section] == set()
        assert not re.search(
            r"(?m)^Exec\w+=-?[+!:]|=infinity$|^ProtectSystem=strict|^OnCalendar=(\*:\*|.* UTC)$", unit
        )
    assert "\nw /sys" in units.tmpfiles_file(units.HostSystem(219))


def test_commands_use_only_options_that_systemd_219_knows() -> None:
    unknown = []
    for place, line in code_lines("*.sh") + code_lines("*.py"):
        if place.startswith("hostscripts/asunit.sh:") and "systemd-run" in line:
            continue  # it tries the options first, and goes on without systemd-run
        if re.search(r"\|\| *(systemd-run|systemctl) ", line) and "--collect" in line:
            line = line.rpartition("||")[2]  # a second command for systems that reject the first
        for tool, words in re.findall(r"\b(systemctl|journalctl|systemd-run) ([^|;&)`]*)", line):
            options = set(re.findall(r"(?<!\S)--[a-z-]+", words.partition("redkeep ")[0])) - KNOWN[tool]
            if tool == "journalctl":
                options |= set(re.findall(r"-o ([a-z-]+)", words)) - KNOWN["journalctl-output"]
            unknown += [f"{place}: {tool} {option}" for option in options]
    assert unknown == []


#: From the NEWS files of bash (4.3 and later), coreutils (after 8.22) and util-linux (after 2.23), and from iproute2.
TOO_NEW = {
    "wait -n": r"\bwait +-[a-z]*[npf]",
    "name references": r"\b(local|declare|typeset) +-[a-zA-Z]*n|\blocal +-( |$)",
    "mapfile -d": r"\b(mapfile|readarray) .*-d",
    "${name@operator}": r"\$\{[\w@*\[\]]+@[A-Za-z]\}",
    "negative index in an assignment": r"\w\[-\d+\]\+?=|unset .*\[-\d",
    "-v of an array element": r"-v ['\"]?\w+\[[^]]*\]['\"]? \]\]",
    "printf %(...)T without a time": r"%\([^)]*\)T' *($|[;&|)])",
    "variables of bash 5": r"\$\{?(EPOCHSECONDS|EPOCHREALTIME|SRANDOM|BASH_ARGV0)\b(?!:-)",
    "shell options": r"\b(inherit_errexit|globasciiranges|localvar_inherit)\b",
    "sync with options": r"\bsync +-[df](?!.*\|\| sync)",
    "env -C, -S": r"\benv +-[CS]",
    "zero-terminated head, tail, cut": r"\b(head|tail|cut) +(-\w+ +)*-z",
    "setpriv options": r"--(init-groups|pdeathsig|reset-env|ambient-caps)\b",
    "a timeout that systemd 219 misreads": r"Sec=infinity",
    "a pattern without its opening parenthesis in $(... do case": r"\$\([^()]*\bdo case \S+ in [^(]",
    "ss without header": r"\bss +-[a-z]*H",
}


@pytest.mark.parametrize("construct", TOO_NEW)
def test_scripts_need_nothing_newer_than_centos_7(construct: str) -> None:
    pattern = re.compile(TOO_NEW[construct])
    assert [place for place, line in code_lines("*.sh") if pattern.search(line)] == []


def test_no_apostrophe_in_comments_of_process_substitutions() -> None:
    """bash 4.2 reads such an apostrophe as the beginning of a string."""
    found = []
    for file in SOURCE.rglob("*.sh"):
        for _, body in re.findall(r"(?ms)^( *)[^\n#]*[<>]\(\n(.*?)^\1\)", file.read_text()):
            found += [f"{file.name}: {line}" for line in re.findall(r"(?m)(?:^| )# .*'.*", body)]
    assert found == []


@pytest.mark.parametrize("version", [219, 252])
def test_systemd_runs_only_a_program_that_selinux_lets_it_run_unconfined(version: int) -> None:
    """In the targeted policy, /usr/bin/env is bin_t, and init_t runs bin_t as unconfined_service_t."""
    for unit in all_units(units.HostSystem(version)):
        assert set(re.findall(r"(?m)^Exec\w+=[-+]*(\S+)", unit)) <= {"/usr/bin/env"}
