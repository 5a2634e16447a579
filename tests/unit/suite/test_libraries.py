"""Users install the newest libraries that pyproject.toml allows, and any release can change what is not documented."""

from __future__ import annotations

import ast
import importlib
import re
import sys
import tomllib
from collections.abc import Iterator
from types import ModuleType

import pytest
from packaging.requirements import Requirement
from tests.conftest import ROOT

from redkeep.hosts.ssh import library as sshlibrary  # noqa: F401  imports asyncssh without its warnings

#: Modules whose public names are in their library's documentation.
DOCUMENTED = {
    *("apprise", "asyncssh", "bcrypt", "crossplane", "dateparser", "hiredis", "jinja2", "pymysql", "typer"),
    *("uvicorn", "yaml", "yaml.events", "yara", "pydantic", "pydantic.fields", "rattler", "rattler.package_streaming"),
    *("cryptography", "cryptography.exceptions", "cryptography.x509", "cryptography.x509.oid"),
    *(f"cryptography.hazmat.primitives{part}" for part in ("", ".hashes", ".serialization", ".asymmetric")),
    "cryptography.hazmat.primitives.asymmetric.ec",
    *(f"redis{part}" for part in ("", ".backoff", ".cluster", ".sentinel")),
    *(f"redis.asyncio{part}" for part in ("", ".cluster", ".retry", ".sentinel")),
    *(f"rich.{part}" for part in ("console", "status", "text")),
    *(f"starlette.{part}" for part in ("applications", "requests", "responses")),
    *(f"starlette.middleware.{part}" for part in ("base", "trustedhost")),
}  # fmt: skip

#: Library -> what Redkeep uses although it is not documented. ``uses`` finds modules, private names and base classes;
#: a text with spaces is a use that it cannot find.
UNDOCUMENTED = {
    "apprise": {"apprise.cli", "sends with requests.Session"},
    "asyncssh": {
        *("asyncssh.config", "_make_global_request", "class(SSHClientConfig)", "class(asyncssh.SSHKeyPair)"),
        "attributes of keys and certificates",
    },
    "hiredis": {"the function pack_command"},
    "pyyaml": {"class(yaml.BaseLoader)", "the index of a mark"},
    "typer": {
        *(
            "typer._click.formatting",
            "typer._coercion",
            "typer._completion_shared",
            "typer.core",
            "typer.main",
        ),
        "the type_descriptor and the _runtime_param of a parameter",
        "the order of parameters from make_parser",
        *("class(TyperCommand)", "class(TyperGroup)", "class(HelpFormatter)"),
    },
    "uvicorn": {"the sockets of Server.serve"},
}
#: Classes that their library documents as base classes.
BASE_CLASSES = {"class(BaseModel)", "class(asyncssh.SSHClient)"}


def uses(sources: list[str]) -> Iterator[str]:
    """Yields the libraries' modules that these files use, their private names, and the classes that are extended."""
    trees = [list(ast.walk(ast.parse(source))) for source in sources]
    own = set()
    for node in (node for nodes in trees for node in nodes):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            own.add(node.name)
        elif isinstance(node, ast.Name | ast.Attribute) and isinstance(node.ctx, ast.Store):
            own.add(node.id if isinstance(node, ast.Name) else node.attr)
    own |= {"_replace", "_asdict", "_fields", "_make", "_exit", "_getframe"}  # of the standard library
    for nodes in trees:
        imported = {}
        for node in nodes:
            if isinstance(node, ast.Import):
                names = {alias.asname or alias.name: alias.name for alias in node.names}
                yield from filter(_is_library, names.values())
            elif isinstance(node, ast.ImportFrom) and node.module == "redkeep.hosts.ssh.library":
                names = {alias.name: "asyncssh" for alias in node.names}
            elif isinstance(node, ast.ImportFrom) and not node.level and _is_library(node.module):
                names = {alias.asname or alias.name: f"{node.module}.{alias.name}" for alias in node.names}
                yield node.module
                yield from (name for name in names.values() if "._" in name.removeprefix(node.module))
                yield from filter(_is_module, names.values())
            else:
                continue
            imported |= {name: origin for name, origin in names.items() if _is_library(origin)}
        for node in nodes:
            if isinstance(node, ast.Attribute):
                if re.match("_[^_]", node.attr) and node.attr not in own:
                    yield node.attr
                elif isinstance(node.value, ast.Name) and node.value.id in imported:
                    yield from filter(_is_module, [f"{imported[node.value.id]}.{node.attr}"])
            elif isinstance(node, ast.ClassDef):
                bases = map(ast.unparse, node.bases)
                yield from (f"class({base})" for base in bases if base.partition(".")[0] in imported)


def _is_library(module: str) -> bool:
    return module.partition(".")[0] not in {"redkeep", *sys.stdlib_module_names}


def _is_module(name: str) -> bool:
    parent, _, last = name.rpartition(".")
    try:
        return isinstance(getattr(importlib.import_module(parent), last, None), ModuleType)
    except ModuleNotFoundError:  # the parent is a class
        return False


def test_each_undocumented_use_is_listed() -> None:
    # These programs stand for applications, and run with the user's own client library.
    files = [file for file in (ROOT / "src").rglob("*.py") if "clients/programs" not in str(file)]
    found = set(uses([file.read_text() for file in files])) - DOCUMENTED - BASE_CLASSES
    assert found == {use for listed in UNDOCUMENTED.values() for use in listed if " " not in use}


@pytest.mark.parametrize("library", UNDOCUMENTED)
def test_no_future_version_is_allowed_of_a_library_with_undocumented_uses(library: str) -> None:
    """``<2.27`` would allow a future 2.26.1."""
    dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    (allowed,) = (r.specifier for r in map(Requirement, dependencies) if r.name == library)
    assert any(limit.operator in ("==", "<=") and "*" not in limit.version for limit in allowed)
    assert re.search(rf"^{library}==(\S+)", (ROOT / "requirements.txt").read_text(), re.M)[1] in allowed


@pytest.mark.parametrize(
    ("source", "use"),
    [
        ("from rich.cells import cell_len", "rich.cells"),
        ("from rich.text import _re_whitespace", "rich.text._re_whitespace"),
        ("from pymysql import converters", "pymysql.converters"),
        ("import pymysql\npymysql.converters.encoders", "pymysql.converters"),
        ("from redkeep.hosts.ssh.library import asyncssh\nasyncssh.kex.get_kex_algs()", "asyncssh.kex"),
        ("connection._force_close()", "_force_close"),
        ("import yaml\nclass Mine(yaml.SafeLoader): ...", "class(yaml.SafeLoader)"),
    ],
)
def test_each_kind_of_use_is_found(source: str, use: str) -> None:
    assert use in set(uses([source]))
