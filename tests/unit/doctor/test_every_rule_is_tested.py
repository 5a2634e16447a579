"""Every rule has a test with real servers, in which its finding appears and is gone after the fix.

This is a heuristic on the source code: a test counts if it names the rule and asserts that something is absent.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from redkeep.doctor.rules import RULES
from redkeep.doctor.rules.notchecked import NOT_CHECKED

TESTS = Path(__file__).parents[2]
#: Helpers that assert the absence of Cluster findings.
ABSENCE_HELPERS = frozenset({"is_healthy"})


@cache
def covering_tests() -> dict[str, list[str]]:
    tests_by_string: dict[str, list[str]] = {}
    for path in sorted([*(TESTS / "live").rglob("test_*.py"), *(TESTS / "lab").glob("test_*.py")]):
        for test in _tests(ast.parse(path.read_text())):
            if any(map(_tests_for_absence, ast.walk(test))):
                for constant in {c.value for c in ast.walk(test) if isinstance(c, ast.Constant)}:
                    if isinstance(constant, str):
                        tests_by_string.setdefault(constant, []).append(f"{path.name}::{test.name}")
    return tests_by_string


def _tests(tree: ast.Module) -> Iterator[ast.FunctionDef]:
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef) and node.name.startswith("test_"):
            yield node


def _tests_for_absence(node: ast.AST) -> bool:
    """Matches ``not ...``, ``... not in ...``, ``== []``, and calls of the helpers in ``ABSENCE_HELPERS``."""
    if isinstance(node, ast.UnaryOp):
        return isinstance(node.op, ast.Not)
    if isinstance(node, ast.Compare):
        empty = any(isinstance(c, ast.List) and not c.elts for c in node.comparators)
        return empty or any(isinstance(op, ast.NotIn) for op in node.ops)
    return isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in ABSENCE_HELPERS


@pytest.mark.parametrize("rule", [*RULES, NOT_CHECKED])
def test_rule_is_tested(rule: str) -> None:
    assert covering_tests().get(rule), f"no test in tests/live or tests/lab causes and then fixes {rule}"
