"""``min-replicas-to-write``: whether a primary has too few replicas to accept writes, and the fix."""

from __future__ import annotations

from collections.abc import Sequence

from redkeep.doctor.rulehelpers.commands import set_now, set_on_each
from redkeep.model.doctor.checkup import Checkup, Node, number


def required_replicas(node: Node) -> int:
    """Returns min-replicas-to-write. Without CONFIG GET, guesses 1 if INFO shows that the setting is on, else 0."""
    is_set = "min_slaves_good_slaves" in node.info
    return number(node.setting("min-replicas-to-write") or node.setting("min-slaves-to-write"), int(is_set))


def lacks_replicas(node: Node) -> bool:
    """Whether this primary refuses writes with NOREPLICAS."""
    wanted = required_replicas(node)
    return number(node.info.get("min_slaves_good_slaves"), wanted) < wanted


def fewer_replicas_fix(checkup: Checkup, nodes: Sequence[Node], count: int) -> tuple[str, ...]:
    """Returns commands that lower min-replicas-to-write. On nodes that Redkeep manages, the next apply undoes them."""
    if checkup.spec:
        return tuple(set_now(checkup, n, "min-replicas-to-write", str(count)) for n in nodes)
    return set_on_each(checkup, nodes, "min-replicas-to-write", str(count))
