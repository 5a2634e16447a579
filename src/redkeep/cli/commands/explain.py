"""``redkeep explain``"""

from __future__ import annotations

import re
import sys
import textwrap
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import typer

from redkeep.cli.inputs import default_file, load_spec, with_adopted_password
from redkeep.cli.options import (
    FROM_OPTIONS,
    JsonOption,
    LanguageOption,
    OptionalFileOption,
    with_login_options,
)
from redkeep.cli.output import WIDTH, clean, out_json, out_verbatim
from redkeep.cli.running import run
from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.messages.columns import wrap_wide
from redkeep.messages.translation import translated
from redkeep.model.advice import Run

if TYPE_CHECKING:
    from redkeep.doctor.explain.explain import Page
    from redkeep.doctor.explain.figures import Figures
    from redkeep.model.typed.targets import Access

#: A command of a page that has only plain words: on a line of its own, or in backquotes.
_PAGE_COMMAND = re.compile(r"(?am)(?:^|(?<=`))redkeep ((?!.* -f )[\w:/@-]+(?: [\w:/@-]+)*)(?=$| +#|`)")
#: No page has a longer name.
_MAX_NAME = 60
_FOOTER = tr(
    "redkeep explain NAME shows a page. Before you use its commands, set REDISCLI_AUTH\n"
    "to the password. Add --user and --tls if your servers need them.\n"
    "With valkey-cli, the variable is VALKEYCLI_AUTH."
)


@with_login_options()
def explain(
    rule: str | None = typer.Argument(
        None,
        metavar="[RULE|TEXT]",
        help="Page to show: the name of a finding of 'redkeep check', or a topic such as slots. "
        "Or an error text in quotes; - reads it from standard input.",
    ),
    about: str | None = typer.Argument(
        None,
        metavar="[FILE|ADDRESS]",
        help="Deployment for which the page computes numbers: a deployment file, or the URL of a server. Only for the "
        "pages slots, gossip, election, quorum, consistency and consistent-hashing. Default: "
        "redkeep.yaml, if it exists.",
    ),
    file: OptionalFileOption = None,
    lang: LanguageOption = None,
    access: Access = FROM_OPTIONS,
    json: JsonOption = False,
) -> None:
    """Explain an error, a finding, or how Redis works.

    Example: redkeep explain weak-password

    Without RULE, the command lists all pages. Some pages show numbers from your own deployment.
    """
    from redkeep.doctor.explain.explain import language, page, pages
    from redkeep.doctor.explain.figures import TOPICS

    page_language = language(lang)
    if rule is None:
        all_pages = pages(page_language)
        document = {
            "lang": page_language,
            "topics": [{"topic": p.topic, "summary": p.summary} for p in all_pages],
        }
        width = max(len(p.topic) for p in all_pages) + 2
        rows = [_wrap(p.summary, p.topic.ljust(width)) for p in all_pages]
        if json:
            out_json(document)
        else:
            out_verbatim("\n".join([*rows, "", translated(_FOOTER, page_language)]))
        return
    try:
        topic_page = page(rule[:_MAX_NAME], page_language)
    except UsageError:
        if _explain_error(rule, page_language, managed=bool(file) or default_file().exists(), json=json):
            return
        raise
    figures = None
    if file is not None:
        topic_page = replace(
            topic_page, text=_PAGE_COMMAND.sub(lambda line: Run(*line[1].split()), topic_page.text)
        )
    if about is not None or topic_page.topic in TOPICS:
        figures = _figures(topic_page.topic, about, file, access, page_language)
    if json:
        out_json(topic_page.as_json() | ({"computed": figures.as_json()} if figures else {}))
    elif sys.stdout.isatty():
        _print_styled(topic_page, _figures_text(figures))
    else:
        page_text = f"{topic_page.note}\n\n{topic_page.text}" if topic_page.note else topic_page.text
        out_verbatim(page_text + (f"\n{_figures_text(figures)}" if figures else ""))


def _explain_error(argument: str, lang: str, *, managed: bool, json: bool) -> bool:
    """Returns false for what looks like the mistyped name of a page."""
    from redkeep.cli.errortext import explanation_text, read_text, unknown_text
    from redkeep.doctor.explain.errors import explain_error

    answer = explain_error(read_text(argument), lang, managed=managed)
    if answer is None:
        if len(argument) < _MAX_NAME and re.fullmatch(r"[a-z][a-z_-]*", argument):
            return False
        raise unknown_text() from None
    if json:
        out_json(answer.as_json())
    else:
        out_verbatim(explanation_text(answer))
    return True


def _figures(topic: str, target: str | None, file: Path | None, access: Access, lang: str) -> Figures:
    """Computes the numbers that a page shows about a deployment.

    If the user gave no address or file, uses redkeep.yaml. If that file does not exist, uses an example deployment.
    """
    from redkeep.doctor.check import parse_targets
    from redkeep.doctor.explain import figures

    figures.check_topic(topic)
    if target is not None and file is not None:
        where = f"{target}, -f {file}"
        raise UsageError(tr("two deployments were given"), where=where, next=tr("remove one of them"))
    if target is not None and not _is_path(target):
        targets = parse_targets([target])
        return run(lambda approve, emit: figures.of_targets(topic, targets, access, lang, approve))
    given_file = file or (Path(target) if target else None)
    if given_file is None and not default_file().exists():
        return figures.of_example(topic, lang)
    path = given_file or default_file()
    spec = load_spec(path)
    access = with_adopted_password(access, spec, path)
    return run(lambda approve, emit: figures.of_file(topic, spec, path, access, approve, lang))


def _is_path(target: str) -> bool:
    """Whether the argument looks like a file path, and not like a URL or HOST:PORT. The file need not exist."""
    if not target or "://" in target:
        return False
    return target.endswith((".yaml", ".yml")) or "/" in target or Path(target).exists()


def _figures_text(figures: Figures | None) -> str:
    """Formats the figures as a Markdown section, wrapped at 80 columns."""
    if figures is None:
        return ""
    lines = [f"## {figures.heading}", _wrap(clean(figures.about)), ""]
    for _, text in figures.lines:
        lines.append(_wrap(clean(text.removeprefix("- ")), "  - " if text.startswith("- ") else "- "))
    return "\n".join(lines)


def _wrap(text: str, prefix: str = "") -> str:
    """Wraps text. ``prefix`` starts the first line, and the others are indented. Chinese characters count double."""
    if text.isascii():
        return textwrap.fill(
            text,
            WIDTH,
            initial_indent=prefix,
            subsequent_indent=" " * len(prefix),
            break_long_words=False,
            break_on_hyphens=False,
        )
    return "\n".join(wrap_wide(text, WIDTH, prefix, " " * len(prefix)))


def _print_styled(page: Page, figures: str) -> None:
    """Prints a page with bold headings and indented code. Pages are already wrapped at 80 columns."""
    from rich.console import Console
    from rich.text import Text

    console = Console(highlight=False)
    if page.note:
        console.print(Text(page.note, "italic"))
    in_code = False
    for line in [*page.text.splitlines(), "", *figures.splitlines()]:
        if line.startswith("```"):
            in_code = not in_code
        elif in_code:
            console.print(Text(f"    {line}", "cyan"), soft_wrap=True)
        elif line.startswith("#"):
            console.print(Text(line.lstrip("# "), "bold"), soft_wrap=True)
        else:
            console.print(Text(line), soft_wrap=True)
