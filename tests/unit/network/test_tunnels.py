"""The nodes stop before a tunnel between the hosts, or the plan says why they cannot."""

from dataclasses import replace

import pytest
from tests.unit.planning.simulate import bare, state_of
from tests.unit.replication.test_replication import setup_of

from redkeep.model.network.tunnel import parse_tunnels
from redkeep.planning.network.tunnels import tunnel_notes, tunnel_units

USED = "wg0 reaches 0.0.0.0/0"


@pytest.mark.parametrize(
    ("lines", "units", "note"),
    [
        ([], "", ""),
        ([USED, "wg0 unit wg-quick@wg0.service"], "wg-quick@wg0.service", ""),
        (["wg0 reaches 100.64.0.0/30", "wg0 unit other.service"], "", ""),
        (["- ordered tailscaled.service"], "tailscaled.service", ""),
        ([USED, "wg0 managed"], "", ""),
        ([USED], "", "finds no service for the tunnel wg0"),
        ([USED, "wg0 unit a%i.service"], "", "finds no service"),
        (
            [USED, "wg0 late vpn.service", "- ordered vpn.service"],
            "",
            "vpn.service takes the tunnel wg0 down",
        ),
    ],
)
def test_units_and_notes(lines, units, note):
    setup = setup_of("sentinel")
    state = state_of(setup, bare(setup))
    host, facts = next(iter(state.observed.facts.items()))
    facts = replace(facts, tunnels=parse_tunnels(lines))
    assert " ".join(tunnel_units(host, facts, state.addresses)) == units
    notes = list(tunnel_notes({host: facts}, state.addresses))
    assert [note in each for each in notes] == [True] * bool(note)
