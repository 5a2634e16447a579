"""``make site`` builds both languages, and fails for a page or a link that a reader could not reach."""

from __future__ import annotations

import runpy
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
SITE = runpy.run_path(str(ROOT / "docs/buildsite.py"))
PAGES = {
    "docs/navigation.yaml": "- {en: Start, zh: 入门, pages: [README.md, docs/down.md, docs/shop.yaml]}\n",
    "README.md": "# Redkeep\n\n[down](docs/down.md#the-host-is-off), [file](docs/shop.yaml)\n",
    "docs/down.md": "# Down\n\n[中文](down.zh.md#主机离线)\n\n## The `host` is off\n\nSteps:\n- [back](../README.md)\n",
    "docs/down.zh.md": "# 故障\n\n[English](down.md)\n\n## 主机离线\n\n| a |\n|---|\n| `b \\| c` |\n",
    "docs/search.yaml": "later: []\nwords:\n  zh: {down#主机离线: 宕机}\n  en:\n    down: outage\n",
    "docs/shop.yaml": "name: shop\n",
    "notes.txt": "",
}


def build(root: Path, added: dict[str, str]) -> Path:
    (root / "docs").mkdir()
    for name in PAGES | added:
        (root / name).write_text(PAGES.get(name, "") + added.get(name, ""), "utf-8")
    SITE["build"](root, root / "site")
    return root / "site"


def test_both_languages_are_built_and_link_to_each_other(tmp_path: Path) -> None:
    site = build(tmp_path, {})
    english = (site / "en/docs/down.html").read_text("utf-8")
    chinese = (site / "zh/docs/down.zh.html").read_text("utf-8")
    assert "zh/docs/down.zh.html#" in english
    assert '<li><a href="../index.html">back' in english
    assert "en/docs/down.html" in chinese
    assert "入门" in chinese
    assert "<code>b | c</code>" in chinese


@pytest.mark.parametrize(
    ("page", "text", "error"),
    [
        ("README.md", "[a](docs/gone.md)", "docs/gone.md, which does not exist"),
        ("README.md", "![a](docs/gone.png)", "docs/gone.png, which does not exist"),
        ("README.md", "[a](docs/down.md#gone)", "en/index.html has a broken link: docs/down.html#gone"),
        ("docs/down.zh.md", "\n[a](down.md#gone)", "broken link: .*#gone"),
        ("README.md", "[a](notes.txt)", "notes.txt. Add that to docs/navigation.yaml"),
        ("README.md", "![a](https://example.com/a.png)", "from another site"),
        ("docs/new.md", "# New", "Add to docs/navigation.yaml: docs/new.md"),
        ("docs/search.yaml", "    down#gone: lost", "sections that do not exist: down#gone"),
    ],
    ids=[
        "page",
        "picture",
        "anchor",
        "anchor-in-other-language",
        "no-page",
        "other-site",
        "unlisted",
        "words",
    ],
)
def test_a_fault_fails_the_build(page: str, text: str, error: str, tmp_path: Path) -> None:
    with pytest.raises(SITE["SiteError"], match=error):
        build(tmp_path, {page: text})


@pytest.mark.parametrize("language", SITE["LANGUAGES"])
def test_the_navigation_has_every_page_and_every_linked_file(language: str, tmp_path: Path) -> None:
    assert SITE["Manual"](ROOT).copy(language, tmp_path)
