"""Background work yields to the owner's programs. bench/neighbour.py measures how much."""

import re

import pytest
from tests.bash import call

from redkeep.backup.timer import units
from redkeep.hostscripts import script
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.hostfiles.units import LOW_CPU_WEIGHT, HostSystem, keep_units

LAYOUT = Layout("/var/lib/redkeep/shop", "shop", "redkeep-shop")


@pytest.mark.parametrize(
    ("groups", "has_v2", "moves"),
    [
        ("0::/user.slice/user-0.slice/session-4.scope", True, True),
        ("0::/system.slice/redkeep-shop-window.service", True, True),
        ("0::/system.slice/redkeep-db-backup-window.service", True, True),
        ("0::/redkeep-shop-backup.service", True, False),
        ("0::/redkeep-shop-backup-writes.service", True, False),
        ("0::/redkeep-work-77.scope", True, False),
        ("4:cpu,cpuacct:/user.slice\n1:name=systemd:/user.slice/session-4.scope", False, True),
        ("4:cpu,cpuacct:/\n3:cpuset:/x\n1:name=systemd:/user.slice/session-4.scope", False, False),
    ],
)
def test_work_gets_a_scope_where_nice_is_not_enough(tmp_path, groups, has_v2, moves):
    (tmp_path / "groups").write_text(f"{groups}\n")
    status, _ = call("lib/priority", f"needs_scope groups {'groups' if has_v2 else 'none'}", folder=tmp_path)
    assert (status == 0) == moves


def test_timers_and_scripts_have_one_weight_and_the_alerts_have_none():
    assert f"\nLOW_CPU_WEIGHT={LOW_CPU_WEIGHT}\n" in script("lib/priority")
    services = [file.content.decode() for file in units(LAYOUT) if file.path.endswith(".service")]
    assert [f"Slice=-.slice\nCPUWeight={LOW_CPU_WEIGHT}\n" in text for text in services] == [True, True]
    assert not re.search("Nice|CPUWeight", "".join(keep_units(LAYOUT, alerts=True).values()))
    assert "CPUWeight" not in HostSystem(239).background_lines
