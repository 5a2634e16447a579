"""Where the shards of a Cluster go that grows from one primary."""

from itertools import product

import pytest

from redkeep.model.deploymentfile.spec import Spec
from redkeep.planning.failover.survival import placement_risk
from redkeep.planning.placement.assignment import place
from redkeep.planning.placement.membership import ObservedRole, StoredMembership, plan_membership


def spec_of(hosts=3, **keys):
    return Spec.model_validate(
        {"hosts": [{"name": f"h{n}"} for n in range(hosts)], "mode": "cluster", **keys}
    )


def stored(nodes):
    return StoredMembership({node.name: (node.shard, node.initial_role) for node in nodes})


@pytest.mark.parametrize("before", [{"shards": 1}, {"shards": 1, "replicas": 2}, {"mode": "sentinel"}])
def test_new_primaries_avoid_the_host_of_the_current_one(before):
    old = place(spec_of(**before))
    for primary, hosts, replicas in product(old.servers, (3, 4, 6), (0, 1, 2)):
        roles = {
            n.name: ObservedRole("primary" if n == primary else "replica", 0, n == primary)
            for n in old.servers
        }
        spec = spec_of(hosts, replicas=replicas)
        grown = plan_membership(spec, stored(old.nodes), roles).placement
        primaries = [node for node in grown.servers if node.initial_role == "primary"]
        assert (primaries[0].name, len({node.host for node in primaries})) == (primary.name, 3)
        assert set(plan_membership(spec, stored(grown.nodes), roles).nodes) == set(grown.nodes)


@pytest.mark.parametrize("replicas", [1, 2])
def test_one_shard_is_a_step_if_the_hosts_for_three_are_there(replicas):
    enough, few = (spec_of(hosts, shards=1, replicas=replicas) for hosts in (3, 2))
    assert placement_risk(enough, place(enough)) is None
    assert "add hosts" in placement_risk(few, place(few)).next
