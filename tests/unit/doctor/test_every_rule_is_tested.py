"""Every rule has a test with real servers, in which its finding appears and is gone after the fix.

This reads the source code: tests that are not skipped must name the rule both outside and inside a negation.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path

import pytest

from redkeep.doctor.rules import RULES
from redkeep.doctor.rules.notchecked import NOT_CHECKED

TESTS = Path(__file__).parents[2]
#: Asserts the absence of all Cluster findings.
NO_FINDINGS = "is_healthy"
#: Expects a finding, runs its fix, and expects that it is gone.
CURE = "cure"
#: No server that the tests have is free of known flaws.
ALWAYS_FOUND = "version-end-of-life"


@cache
def covered() -> set[str]:
    paths = [*(TESTS / "live").rglob("test_*.py"), *(TESTS / "lab").rglob("test_*.py")]
    return covered_by(path.read_text() for path in paths)


def covered_by(sources: Iterable[str]) -> set[str]:
    present, absent = set(), {ast.Constant(ALWAYS_FOUND)}
    for test in (node for source in sources for node in ast.walk(ast.parse(source)) if _runs(node)):
        if not (named := _rules_in([test])):
            continue
        negations = list(filter(_tests_for_absence, ast.walk(test)))
        present |= named - _rules_in(negations)
        absent |= _rules_in([*negations, *_definitions(test, _names_in(negations)), *_calls(test, CURE)])
        absent |= named if _calls(test, NO_FINDINGS) else set()
    return {each.value for each in present} & {each.value for each in absent}


def _runs(node: ast.AST) -> bool:
    if not (isinstance(node, ast.FunctionDef) and node.name.startswith("test_")):
        return False
    return not any(re.search(r"mark\.(skip|xfail)\b", ast.unparse(each)) for each in node.decorator_list)


def _names_in(nodes: Iterable[ast.AST]) -> set[str]:
    return {each.id for node in nodes for each in ast.walk(node) if isinstance(each, ast.Name)}


def _definitions(test: ast.AST, names: set[str]) -> Iterator[ast.AST]:
    """Yields the values of the loop variable ``rule``, and of a variable or function ``findings``."""
    names &= {"rule", "findings"}
    for node in ast.walk(test):
        if isinstance(node, ast.For) and names & _names_in([node.target]):
            yield node.iter
        elif (isinstance(node, ast.Assign) and names & _names_in(node.targets)) or (
            isinstance(node, ast.FunctionDef) and node.name in names
        ):
            yield node


def _rules_in(nodes: Iterable[ast.AST]) -> set[ast.Constant]:
    constants = (each for node in nodes for each in ast.walk(node) if isinstance(each, ast.Constant))
    return {each for each in constants if each.value in RULES or each.value == NOT_CHECKED}


def _calls(test: ast.AST, name: str) -> list[ast.Call]:
    return [n for n in ast.walk(test) if isinstance(n, ast.Call) and getattr(n.func, "id", "") == name]


def _tests_for_absence(node: ast.AST) -> bool:
    """Matches ``not ...``, ``... not in ...`` and ``== []``."""
    if isinstance(node, ast.UnaryOp):
        return isinstance(node.op, ast.Not)
    if isinstance(node, ast.Compare):
        empty = any(isinstance(c, ast.List) and not c.elts for c in node.comparators)
        return empty or any(isinstance(op, ast.NotIn) for op in node.ops)
    return False


@pytest.mark.parametrize("rule", [*RULES, NOT_CHECKED])
def test_rule_is_tested(rule: str) -> None:
    assert rule in covered(), f"no test in tests/live or tests/lab causes and then fixes {rule}"


@pytest.mark.parametrize(
    "source",
    [
        'def test_a(): assert of("cannot-load"); assert not other',
        'def test_a(): assert not of("cannot-load")',
        '@pytest.mark.skip\ndef test_a(): assert of("cannot-load"); assert not of("cannot-load")',
    ],
)
def test_half_a_test_does_not_count(source: str) -> None:
    assert not covered_by([source])
