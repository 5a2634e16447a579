"""The diagram in ARCHITECTURE.md matches the imports, and there are no import cycles."""

from __future__ import annotations

import re
from collections import defaultdict
from graphlib import TopologicalSorter
from pathlib import Path

import grimp
import pytest

PAGE = Path(__file__).parents[3] / "ARCHITECTURE.md"


@pytest.fixture(scope="module")
def imports() -> dict[str, set[str]]:
    """Maps each module to the modules that it imports, including imports in functions and for type checking."""
    graph = grimp.build_graph("redkeep", cache_dir=None)
    return {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}


def test_no_import_cycles(imports: dict[str, set[str]]) -> None:
    TopologicalSorter(imports).prepare()  # CycleError names the files


def test_the_diagram_shows_the_imports(imports: dict[str, set[str]]) -> None:
    arrows = defaultdict(set)
    for line in re.findall(r"^ +(.+ --> .+)$", PAGE.read_text(encoding="utf-8"), re.M):
        sources, targets = (part.split(" & ") for part in line.split(" --> "))
        for source in sources:
            arrows[source].update(targets)
    imported_folders = defaultdict(set)
    for module, imported in imports.items():
        for other in imported:
            folder, target = (f"{name}.".split(".")[1] for name in (module, other))
            if target and folder not in (target, "__main__"):
                imported_folders[folder].add(target)

    def reachable_from(folder: str) -> set[str]:
        return arrows[folder].union(*map(reachable_from, tuple(arrows[folder])))

    missing = {
        f"{folder} --> {target}"
        for folder in imported_folders
        for target in imported_folders[folder] - reachable_from(folder)
    }
    assert not missing, "add to ARCHITECTURE.md, or remove the import"
    unused = {
        f"{folder} --> {target}"
        for folder in tuple(arrows)
        for target in arrows[folder] - imported_folders[folder]
    }
    assert not unused, "remove from ARCHITECTURE.md"


def test_source_files_named_in_comments_and_documents_exist(root: Path) -> None:
    """A reference may leave out leading folders: ``steps/cluster.py`` matches ``src/redkeep/run/steps/cluster.py``."""
    files = [
        p for folder in ("src", "tests", "docs", "bench", "translations") for p in (root / folder).rglob("*")
    ]
    paths = "\n".join(f"/{p.relative_to(root)}" for p in files) + "\n"
    documents = [*root.glob("*.md"), *(p for p in files if p.suffix in (".md", ".py", ".sh"))]
    missing = {
        f"{document.relative_to(root)}: {name}"
        for document in documents
        for name in re.findall(r"`([a-z_][a-z_/]*\.(?:py|sh))`", document.read_text())
        if f"/{name}\n" not in paths
    }
    assert not missing, "\n".join(sorted(missing))


def test_each_command_has_a_row_that_leads_to_its_work(root: Path) -> None:
    table = PAGE.read_text(encoding="utf-8").partition("| command | its work |")[2].partition("\n\n")[0]
    rows = [row.split("|")[1:3] for row in table.splitlines() if "`" in row]
    places = {name: place for names, place in rows for name in re.findall(r"`(\w+)`", names)}
    assert set(places) == {file.stem for file in (root / "src/redkeep/cli/commands").glob("[!_]*")}
    for name, place in places.items():
        for path in re.findall(r"`(\S+)`", place):
            assert (root / "src/redkeep" / path.replace("NAME", name)).exists()


@pytest.mark.parametrize("layer", ["model", "planning", "hosts", "watch", "run"])
def test_the_list_of_a_folder_fits_one_screen(root: Path, layer: str) -> None:
    """If a folder is full, put the files of one subject into a folder with that name."""
    for package in (root / "src/redkeep" / layer).rglob("__init__.py"):
        assert len(list(package.parent.glob("[!_]*"))) <= 36, package.parent
