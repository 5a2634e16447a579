"""Builds the manual into build/site with Zensical, once for each language. ``navigation.yaml`` lists the pages.

The pages link to each other all over the repository, so they are copied into a folder with the repository's layout.
"""

from __future__ import annotations

import json
import posixpath
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from fnmatch import fnmatch
from html.parser import HTMLParser
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

import yaml

LANGUAGES = {"en": "English", "zh": "中文"}
PICTURES = (".png", ".svg")
FRONT_PAGE = """<!doctype html><meta charset="utf-8"><title>Redkeep</title>
<script>location.replace(navigator.language.startsWith("zh") ? "zh/index.html" : "en/index.html")</script>
<a href="en/index.html">English</a> | <a href="zh/index.html">中文</a>
"""
#: The commands have long comments, and the tables many columns.
WIDE_CSS = ".md-grid { max-width: 80rem }\n.md-typeset pre > code { white-space: pre-wrap; overflow-wrap: anywhere }\n"
#: The pages of ``redkeep explain`` are written for any Redis.
EXPLAIN_NOTES = {
    "en": "> If Redkeep operates these servers, `redkeep check` prints the fix for them. Use `redkeep cli` in place of "
    "`redis-cli`. In place of `CONFIG SET`, [edit the deployment file](../../../../docs/edits.md).",
    "zh": "> 节点由 Redkeep 管理时，`redkeep check` 会给出对应的修复办法。请用 `redkeep cli` 代替 `redis-cli`，"
    "用[修改部署文件](../../../../docs/edits.zh.md)代替 `CONFIG SET`。",
}
FENCED = re.compile(r"(^ *```.*?^ *```$)", re.DOTALL | re.MULTILINE)
RELATIVE_LINK = re.compile(r"\]\((?!\w+:)([^)#\s]+)(#[^)]*)?\)")
#: A line of a paragraph, directly followed by a list.
BEFORE_LIST = re.compile(r"^(?!- |\d+\. )(\S.*\n)(?=- |1\. )", re.MULTILINE)


class SiteError(Exception):
    pass


class Manual:
    """The pages of a repository. Each is named by its path there."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.sections = yaml.safe_load((root / "docs/navigation.yaml").read_text("utf-8"))
        for section in self.sections:
            section["pages"] = [page for pattern in section["pages"] for page in self._find(pattern)]
        english = [page for section in self.sections for page in section["pages"]]
        #: language -> English page -> the page that the site of this language shows for it
        self.shown = {
            "en": {page: page for page in english},
            "zh": {page: self._in_chinese(page) for page in english},
        }
        required = {str(file.relative_to(root)) for file in (*root.glob("*.md"), *root.glob("docs/**/*.md"))}
        if unlisted := required - {*english, *self.shown["zh"].values()}:
            raise SiteError(f"Add to docs/navigation.yaml: {', '.join(sorted(unlisted))}")

    def _find(self, pattern: str) -> list[str]:
        found = sorted(str(file.relative_to(self.root)) for file in self.root.glob(pattern))
        if not found:
            raise SiteError(f"docs/navigation.yaml lists {pattern}, which does not exist")
        return found

    def _in_chinese(self, page: str) -> str:
        twins = (re.sub(r"\.md$", ".zh.md", page), page.replace("/pages/en/", "/pages/zh/"))
        return next((twin for twin in twins if twin != page and (self.root / twin).exists()), page)

    def copy(self, language: str, folder: Path) -> list[dict[str, Any]]:
        """Writes the pages of one language and their pictures into the folder. Returns their navigation."""
        navigation = []
        for section in self.sections:
            entries = []
            for english in section["pages"]:
                page = self.shown[language][english]
                text = self._markdown(page, language, folder)
                file = folder / copy_of(page)
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_text(text, "utf-8")
                heading = re.search(r"^# (.+)", text, re.MULTILINE)
                entries.append({heading[1].replace("`", "") if heading else page: copy_of(page)})
            navigation.append({section[language]: entries})
        return navigation

    def _markdown(self, page: str, language: str, folder: Path) -> str:
        path = self.root / page
        if path.suffix != ".md":
            text = f"# {path.name}\n"
            for file in sorted(path.iterdir()) if path.is_dir() else [path]:
                text += f"\n## {file.name}\n" if path.is_dir() else ""
                text += f"\n```{file.suffix[1:]}\n{file.read_text('utf-8')}```\n"
            return text
        # Above the title, the link to the other language would be a search result of its own.
        text = re.sub(r"\A(.*中文.*\n\n)(# .*\n\n)", r"\2\1", path.read_text("utf-8"))
        if "/pages/" in page and "CONFIG SET" in text:
            text = text.replace("\n## ", f"\n{EXPLAIN_NOTES[language]}\n\n## ", 1)
        parts = FENCED.split(text)
        parts[::2] = [
            RELATIVE_LINK.sub(lambda link: self._link(link, page, language, folder), as_python_markdown(part))
            for part in parts[::2]
        ]
        return "".join(parts)

    def _link(self, link: re.Match[str], page: str, language: str, folder: Path) -> str:
        target = posixpath.normpath(posixpath.join(posixpath.dirname(page), link[1]))
        anchor, shown = link[2] or "", self.shown[language]
        if target.endswith(PICTURES) and (self.root / target).is_file():
            (folder / target).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(self.root / target, folder / target)
            return link[0]
        if posixpath.dirname(target) in shown and (self.root / target).is_file():  # in a folder's listing
            target, anchor = posixpath.dirname(target), "#" + posixpath.basename(target).replace(".", "")
        if shown.get(page) == page and not anchor:  # an untranslated page leads back to translated ones
            target = shown.get(target, target)
        start = posixpath.dirname(f"/{language}/{copy_of(page)}")
        if target in shown.values():
            return f"]({posixpath.relpath(f'/{language}/{copy_of(target)}', start)}{anchor})"
        for other, pages in self.shown.items():
            if target in pages.values():
                html = copy_of(target).removesuffix(".md") + ".html"
                return f"]({posixpath.relpath(f'/{other}/{html}', start)}{anchor})"
        if (self.root / target).exists():
            raise SiteError(f"{page} links to {target}. Add that to docs/navigation.yaml, or remove the link")
        raise SiteError(f"{page} links to {target}, which does not exist")


def copy_of(page: str) -> str:
    """The path of a page among the generator's sources."""
    return re.sub(r"\bREADME(\.zh)?$", "index", page.removesuffix(".md")) + ".md"


def as_python_markdown(text: str) -> str:
    """The pages are written for GitHub. There, a list needs no empty line before it, and a table's code has ``\\|``."""
    text = BEFORE_LIST.sub(r"\1\n", text)
    return re.sub(
        r"^\|.*",
        lambda row: re.sub(r"`[^`]*`", lambda code: code[0].replace(r"\|", "|"), row[0]),
        text,
        flags=re.MULTILINE,
    )


def settings(language: str, navigation: list[dict[str, Any]]) -> dict[str, Any]:
    return {
        "site_name": "Redkeep",
        "nav": navigation,
        "use_directory_urls": False,  # so that links also work without a web server
        "validation": False,  # ``faults`` checks the links
        "extra_css": ["wide.css"],
        "theme": {
            "language": language,
            "font": False,  # web fonts would come from another site
            "features": ["content.code.copy", "navigation.prune", "search.highlight"],
            "palette": [
                {"media": "(prefers-color-scheme: light)", "scheme": "default"},
                {"media": "(prefers-color-scheme: dark)", "scheme": "slate"},
            ],
        },
        "extra": {
            "alternate": [
                {"name": name, "lang": code, "link": f"../{code}/index.html"}
                for code, name in LANGUAGES.items()
            ]
        },
        # Diagrams stay text, because the theme would load Mermaid from another site.
        "markdown_extensions": {
            "tables": {},
            "sane_lists": {},
            "pymdownx.highlight": {},
            "pymdownx.superfences": {},
            # The same anchors as on GitHub, also for Chinese headings.
            "toc": {
                "permalink": True,
                "slugify": {"object": "pymdownx.slugs.slugify", "kwds": {"case": "lower"}},
            },
        },
    }


class Html(HTMLParser):
    """The anchors of a built page, its links, and the files that a browser loads with it."""

    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors: set[str] = {""}
        self.links: set[str] = set()
        self.loads: set[str] = set()
        self.feed(file.read_text("utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if name == "id":
                self.anchors.add(value or "")
            elif name in ("href", "src"):
                (self.links if tag == "a" else self.loads).add(value or "")


def faults(site: Path) -> Iterator[str]:
    """Checks the built pages, because Zensical sees one language at a time, and not the links between the two."""
    pages = {str(file.relative_to(site)): Html(file) for file in sorted(site.rglob("*.html"))}
    for name, page in pages.items():
        for link in sorted(page.links | page.loads):
            url = urlsplit(link)
            if url.scheme or url.netloc:
                if link in page.loads:
                    yield f"{name} loads {link} from another site"
                continue
            target = posixpath.normpath(posixpath.join(name, "..", unquote(url.path))) if url.path else name
            if not (
                unquote(url.fragment) in pages[target].anchors
                if target in pages
                else (site / target).exists()
            ):
                yield f"{name} has a broken link: {unquote(link)}"


def order_search(manual: Manual, language: str, site: Path) -> None:
    """Adds the ranks and words of ``search.yaml`` to the index of one language, and puts ``search.js`` in charge."""
    wishes = yaml.safe_load((manual.root / "docs/search.yaml").read_text("utf-8"))
    index = json.loads((site / "search.json").read_text("utf-8"))
    pages = {copy_of(page).removesuffix(".md"): english for english, page in manual.shown[language].items()}
    words = wishes["words"][language]
    for section in index["items"]:
        path, _, anchor = unquote(section["location"]).partition(".html")
        groups = enumerate(wishes["later"], 1)
        section["rank"] = max(
            (n for n, group in groups for each in group if fnmatch(pages[path], each)), default=0
        )
        section["words"] = words.pop(path.removeprefix("docs/").removesuffix(".zh") + anchor, "")
    if words:
        raise SiteError(f"docs/search.yaml has words for sections that do not exist: {', '.join(words)}")
    (site / "search.json").write_text(json.dumps(index, ensure_ascii=False), "utf-8")
    (worker,) = site.glob("assets/javascripts/workers/search.*.js")
    worker.rename(worker.with_name("engine.js"))
    shutil.copy(Path(__file__).with_name("search.js"), worker)


def build(root: Path, site: Path) -> None:
    manual = Manual(root)
    shutil.rmtree(site, ignore_errors=True)
    for language in LANGUAGES:
        with tempfile.TemporaryDirectory() as temporary:
            project = Path(temporary)
            navigation = manual.copy(language, project / "docs")
            (project / "docs/wide.css").write_text(WIDE_CSS)
            (project / "mkdocs.yml").write_text(
                json.dumps(settings(language, navigation), ensure_ascii=False), "utf-8"
            )
            command = [sys.executable, "-m", "zensical", "build", "--strict"]
            done = subprocess.run(command, cwd=project, capture_output=True, text=True, check=False)
            if done.returncode:
                raise SiteError(done.stdout + done.stderr)
            # The links of this page need the site's address, which is not known.
            (project / "site/404.html").unlink(missing_ok=True)
            order_search(manual, language, project / "site")
            shutil.copytree(project / "site", site / language)
    (site / "index.html").write_text(FRONT_PAGE, "utf-8")
    if found := list(faults(site)):
        raise SiteError("\n".join(found))


if __name__ == "__main__":
    repository = Path(__file__).resolve().parents[1]
    try:
        build(repository, repository / "build/site")
    except SiteError as error:
        sys.exit(str(error))
