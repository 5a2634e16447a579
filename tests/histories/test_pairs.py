"""The choice of short histories."""

import random
from collections import Counter

from .catalogue import KINDS
from .pairs import Schedule, all_pairs, pairs_in


def record(history, **changed):
    passed = {"finished": len(history.steps), "pairs": pairs_in(history.steps), "broken": ""}
    return {"planned": str(history), **passed, **changed}


def test_every_pair_is_handed_out_once_on_a_deployment_that_can_have_it():
    schedule, rng, seen = Schedule("", []), random.Random(1), Counter()
    while history := schedule.next(rng):
        assert all(KINDS[step.name].fits(history.setup) for step in history.steps)
        seen.update(pairs_in(history.steps))
        schedule.add(record(history))
    assert seen == Counter(all_pairs())
    unused = {name for name, kind in KINDS.items() if kind.group != "pause"} - {n for p in seen for n in p}
    assert unused == {"upgrade-redkeep"}  # the faults of a release are known


def test_failure_in_settle_fails_its_pair_and_keeps_the_later_ones_to_run():
    schedule, rng = Schedule("", []), random.Random(1)
    history = next(h for h in iter(lambda: schedule.next(rng), None) if h.count("settle") > 3)
    second_settle = [i for i, step in enumerate(history.steps) if step.name == "settle"][1]
    continued = Schedule("", [record(history, finished=second_settle, broken="dead-end")])
    assert [continued.state(pair) for pair in pairs_in(history.steps)[:3]] == ["passed", "failed", "to run"]


def test_pair_whose_step_was_left_out_does_not_pass():
    history = Schedule("", []).next(random.Random(1))
    states = [Schedule("", [record(history, pairs=[])] * n).state(pairs_in(history.steps)[0]) for n in (1, 4)]
    assert states == ["to run", "left out"]
