"""Each rule of ``check`` either has a condition of ``status`` for the same fault, or a reason why it has none.

``tests/advice.py`` holds the two together in every test that runs ``check`` on a deployment of Redkeep.
"""

from tests.knownfaults import NOT_IN_STATUS

from redkeep.doctor.rules import RULES
from redkeep.model.troubles import TROUBLES


def test_every_rule_belongs_to_a_kind_or_has_a_reason():
    of_kinds = {rule for row in TROUBLES.values() for rule in row.rules}
    others = [rule for rules in NOT_IN_STATUS.values() for rule in rules.split()]
    assert sorted([*of_kinds, *others]) == sorted(RULES), (
        "name the new rule in model/troubles/table.py, or say in tests/knownfaults.py why status can be ok"
    )


def test_the_table_names_only_rules_and_kinds_that_exist():
    for row in TROUBLES.values():
        assert {*row.explained_by} <= RULES.keys()
        assert {*row.follows, *filter(None, [row.after])} <= TROUBLES.keys()
