"""Which ``persistence`` commands count on before the first ``apply`` with the present default."""

import pytest

from redkeep.model.deploymentfile.load import load
from redkeep.planning.edits.newdefault import before_new_default

SCHEDULE = "backup: {to: /srv/backups, every: 1h}\n"


@pytest.mark.parametrize(
    ("more", "applied", "upgraded", "expected"),
    [
        ("", None, False, "rdb+aof"),  # a new deployment
        ("", {"persistence": "rdb"}, True, "rdb"),
        ("", {"persistence": "rdb"}, False, "rdb"),  # after an apply without one of the hosts
        ("", {"persistence": "rdb+aof"}, True, "rdb+aof"),
        ("", {"persistence": "none"}, True, "rdb+aof"),  # the owner has deleted the key
        ("persistence: rdb+aof\n", {"persistence": "rdb"}, True, "rdb+aof"),
        ("", None, True, "rdb"),
        (SCHEDULE, None, True, "rdb+aof"),
        ("persistence: aof\n", None, True, "aof"),
    ],
)
def test_persistence_until_the_next_apply(more, applied, upgraded, expected):
    spec = load(f"mode: standalone\nhosts: [local]\n{more}")
    assert before_new_default(spec, applied, upgraded=upgraded).persistence == expected
