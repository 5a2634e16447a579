"""A session and a request are frozen, and the parts of a session change only through their own methods."""

from __future__ import annotations

import ast
import re
from dataclasses import FrozenInstanceError

import pytest
from tests.conftest import ROOT

from redkeep.planning.request import Request
from redkeep.run.session import Session


def test_fields_cannot_be_assigned() -> None:
    with pytest.raises(FrozenInstanceError):
        Session(*[None] * 8).spec = None
    with pytest.raises(FrozenInstanceError):
        Request().lost = frozenset({"a"})


def test_no_file_assigns_to_a_part_of_a_session() -> None:
    part = re.compile(r"\b(deployment|session)\.(keyring|fleet|proxies|unfinished)\.\w+$")
    found = [
        f"{path.name}:{node.lineno}"
        for path in (ROOT / "src/redkeep").rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Attribute)
        and isinstance(node.ctx, ast.Store)
        and part.search(ast.unparse(node))
    ]
    assert found == []
