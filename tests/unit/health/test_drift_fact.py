from redkeep.model.plan import Step
from redkeep.planning.health.drift import drift_fact

ROLE = Step("replicate", "save-role", "a", "a:6379", "after a restart it would be a primary")
SETTING = Step("settings", "set-config", "b", "b:6379", "maxmemory 1 -> 2")


def test_a_role_that_a_full_disk_has_left_unsaved_is_no_difference_from_the_file():
    assert drift_fact([ROLE]) == "a repair is needed (1 step); a:6379: after a restart it would be a primary"


def test_a_difference_is_named():
    assert (
        drift_fact([ROLE, SETTING])
        == "the deployment differs from its file (2 steps); b:6379: maxmemory 1 -> 2"
    )
