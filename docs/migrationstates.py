"""Makes the table of states in migrate.md and migrate.zh.md, by asking the planner about an example of each state."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any, get_args

from redkeep.messages.translation import translated
from redkeep.planning.migrate.facts import Facts, Found
from redkeep.planning.migrate.next import Goal, Request, refusal
from redkeep.planning.migrate.record import Migration
from redkeep.planning.migrate.states import State, state_of
from redkeep.planning.migrate.texts import MEANINGS

#: page -> its language, and the words of its table
PAGES = {
    "migrate.md": ("en", "state", "meaning", "yes", "loss"),
    "migrate.zh.md": ("zh", "状态", "含义", "可以", "有损"),
}


def _examples() -> dict[State, Facts]:
    def example(phase: str, ending: Any = "", **facts: Any) -> Facts:
        return replace(Facts(Migration("", "", phase=phase, ending=ending), old="primary"), **facts)

    examples = (
        example("following", begun=False),
        example("following", new="replica"),
        example("following", new="replica", linked=True),
        example("following", new="replica", old="silent"),
        example("following", new="replica", old="replica"),
        example("cut-over", new="replica", old="replica"),
        example("back", new="replica", old="replica"),
        example("moved", old="replica"),
        example("moved", old="replica", no_way_back="too old"),
        example("moved", found=Found(late_writes="some")),
        example("moved", "finish", old="replica"),
        example("following", "cancel"),
        example("moved", "abandon"),
        example("moved", "abandoned", closed=True),
    )
    return {state_of(facts): facts for facts in examples}


def with_table(page: str, text: str) -> str:
    language, *heads, yes, loss = PAGES[page]
    goals, examples = get_args(Goal), _examples()
    rows = [[*heads, "`SOURCE`", *(f"`--{goal}`" for goal in goals[1:])], ["---"] * (len(goals) + 2)]
    for state in get_args(State):
        facts, meaning = examples[state], MEANINGS[state].format(source="SOURCE", node="NODE", primary="HOST")
        cells = [
            yes if not refusal(Request(g), facts) else "-" if refusal(Request(g, True), facts) else loss
            for g in goals
        ]
        rows.append([f"`{state}`", translated(meaning, language), *cells])
    table = "".join(f"| {' | '.join(row)} |\n" for row in rows)
    return re.sub(r"(?<=<!-- make docs writes this table -->\n\n)(\|.*\n)+", table, text)
