"""``rescue runbook``: step-by-step instructions for a cloud, from the disk snapshot to deleting what costs money.

``runbooks/<language>.md`` has the text, and ``runbooks/<cloud>.toml`` has the commands. The text consists of paragraphs
with this syntax:

    ## id: title      begins a step
    $ name            inserts the commands that have this name in the TOML file
    = text            on the line after ``$ name``: describes the expected output
    [cloud] ...       the paragraph applies only to that cloud
"""

from __future__ import annotations

import re
import tomllib
from dataclasses import field
from importlib.resources import files
from typing import Final

from redkeep.errors import UsageError
from redkeep.model.values import Value

CLOUDS: Final = {
    "tencent": {"en": "Tencent Cloud", "zh": "腾讯云"},
    "alibaba": {"en": "Alibaba Cloud", "zh": "阿里云"},
}
SECURITY_GROUP_SCRIPTS = [f"security-group-{cloud}.sh" for cloud in CLOUDS]
_RESOURCE_ID = re.compile(r"[a-z][a-z0-9-]{1,60}", re.ASCII)


class RunbookPart(Value):
    """Either a paragraph (``text``), or commands (``run``) with their ``name`` and expected output (``shows``)."""

    text: str = ""
    name: str = ""
    run: str = ""
    shows: str = ""


class RunbookStep(Value):
    id: str
    title: str
    parts: list[RunbookPart] = field(default_factory=list)


class Runbook(Value):
    """``steps[0]`` is the introduction, and has no title. ``shows`` is the label that precedes each expected output."""

    cloud: str
    lang: str
    title: str
    shows: str
    steps: list[RunbookStep]


def runbook(cloud: str, lang: str, **ids: str) -> Runbook:
    """Returns the instructions for one cloud in one language.

    ``ids`` identify the region, zone, instance and disk. An empty ID is replaced by a default from the TOML file.
    """
    if cloud not in CLOUDS:
        hint = f"one of {', '.join(CLOUDS)}"
        raise UsageError(f"no runbook for {cloud[:60]!r}", where="--cloud", next=hint)
    for name, value in ids.items():
        if value and not _RESOURCE_ID.fullmatch(value):
            hint = "lower-case letters, digits and hyphens, as the console shows it"
            raise UsageError(f"invalid {name}: {value[:60]}", where=f"--{name}", next=hint)
    commands: dict[str, str] = tomllib.loads(_read_runbook_file(f"{cloud}.toml"))
    placeholders = {name: value or commands[f"{name}-default"] for name, value in ids.items()}
    header, *paragraphs = re.split(r"\n{2,}", _read_runbook_file(f"{lang}.md").strip())
    title, _, shows = header.removeprefix("# ").partition("\nshows: ")
    steps = [RunbookStep("", "")]
    for paragraph in paragraphs:
        cloud_tag = re.match(r"\[(\w+)\]\s", paragraph)
        if cloud_tag and cloud_tag[1] != cloud:
            continue
        text = paragraph[cloud_tag.end() :] if cloud_tag else paragraph
        if text.startswith("## "):
            name, _, heading = text.removeprefix("## ").partition(": ")
            steps.append(RunbookStep(name, heading))
        elif text.startswith("$ "):
            name, _, expected = text.removeprefix("$ ").partition("\n= ")
            # Replace only known names, since commands contain many other braces.
            template = commands[name].strip("\n")
            run = re.sub(r"\{(\w+)\}", lambda match: placeholders.get(match[1], match[0]), template)
            steps[-1].parts.append(RunbookPart(name=name, run=run, shows=expected))
        else:
            steps[-1].parts.append(RunbookPart(text))
    return Runbook(cloud, lang, title.replace("{cloud}", CLOUDS[cloud][lang]), shows, steps)


def security_group_script(name: str, address: str) -> str:
    """Returns the script ``name``. It allows SSH only from ``address``, or asks for an address if none is given."""
    text = _read_runbook_file(name)
    return text.replace("set -eu\n", f"set -eu\nSSH_FROM={address}\n", 1) if address else text


def _read_runbook_file(name: str) -> str:
    return files("redkeep").joinpath("runbooks", name).read_text(encoding="utf-8")
