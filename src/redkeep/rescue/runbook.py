"""``rescue runbook``: step-by-step instructions for a cloud, from the disk snapshot to deleting what costs money.

``runbooks/<language>.md`` has the text, and ``runbooks/<cloud>.toml`` has the commands. Both are Jinja2 templates.
The text consists of paragraphs with this syntax:

    ## id: title      begins a step
    $ name            inserts the commands that have this name in the TOML file
    = text            on the line after ``$ name``: describes the expected output
"""

from __future__ import annotations

import re
import shlex
import tomllib
from dataclasses import field
from importlib.resources import files
from typing import Any, Final

from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.messages.language import ENGLISH
from redkeep.messages.translation import translated
from redkeep.model.typed.sizes import human
from redkeep.model.values import Value
from redkeep.rescue.disk.layout import DiskLayout
from redkeep.templating import templates

CLOUDS: Final = {
    "tencent": {"en": "Tencent Cloud", "zh": "腾讯云"},
    "alibaba": {"en": "Alibaba Cloud", "zh": "阿里云"},
}
SECURITY_GROUP_SCRIPTS = [f"security-group-{cloud}.sh" for cloud in CLOUDS]
#: In these scripts: a comment, the error for a missing variable, or another error.
SCRIPT_SENTENCE = re.compile(r'(?<=^# ).+|(?<=:\?)[^}]+|(?<=echo ")[^"]+(?=" >&2)', re.MULTILINE)
_RESOURCE_ID = re.compile(r"[a-z][a-z0-9-]{1,60}", re.ASCII)
_UNKNOWN_DISK = DiskLayout()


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

    @property
    def text(self) -> str:
        return "\n\n".join(part.text for part in self.parts if part.text)

    def as_json(self) -> dict[str, Any]:
        commands = [part.as_dict("name", "run", "shows") for part in self.parts if part.run]
        return self.as_dict("id", "title", "parts", "text") | {"commands": commands}


class Runbook(Value):
    """``steps[0]`` is the introduction, and has no title. ``shows`` is the label that precedes each expected output."""

    cloud: str
    lang: str
    title: str
    shows: str
    steps: list[RunbookStep]
    disk: DiskLayout

    def as_json(self) -> dict[str, Any]:
        return super().as_json() | {"introduction": self.steps[0].text}


def runbook(
    cloud: str, lang: str, layout: DiskLayout = _UNKNOWN_DISK, partition: str = "", **ids: str
) -> Runbook:
    """Returns the instructions for one cloud in one language.

    ``ids`` identify the region, zone, instance and disk. An empty ID is replaced by a default from the TOML file.
    ``partition`` is passed on to the commands that read the disk.
    """
    if cloud not in CLOUDS:
        hint = tr("one of {choices}", choices=", ".join(CLOUDS))
        raise UsageError(tr("no runbook for {cloud!r}", cloud=cloud[:60]), where="--cloud", next=hint)
    for name, value in ids.items():
        if value and not _RESOURCE_ID.fullmatch(value):
            hint = tr("lower-case letters, digits and hyphens, as the console shows it")
            raise UsageError(
                tr("invalid {name}: {value}", name=name, value=value[:60]), where=f"--{name}", next=hint
            )
    commands: dict[str, str] = tomllib.loads(_read_runbook_file(f"{cloud}.toml"))
    placeholders = {
        name: ids.get(name) or commands[f"{name}-default"] for name in ("region", "zone", "instance", "disk")
    }
    placeholders["partition"] = f" --partition {shlex.quote(partition)}" if partition else ""
    environment = templates("runbooks")
    document = environment.get_template(f"{lang}.md").render(
        cloud=cloud,
        cloud_name=CLOUDS[cloud][lang],
        size=human(layout.size) if layout.size else "",
        work_gib=layout.work_gib,
        # These come from the disk. An empty line in them would begin a paragraph, which can be a step or a command.
        partitions=[line.replace("\n", " ") for line in layout.partitions],
    )
    header, *paragraphs = re.split(r"\n{2,}", document.strip())
    title, _, shows = header.removeprefix("# ").partition("\nshows: ")
    steps = [RunbookStep("", "")]
    for text in paragraphs:
        if text.startswith("## "):
            name, _, heading = text.removeprefix("## ").partition(": ")
            steps.append(RunbookStep(name, heading))
        elif text.startswith("$ "):
            name, _, expected = text.removeprefix("$ ").partition("\n= ")
            run = environment.from_string(commands[name].strip("\n")).render(placeholders)
            steps[-1].parts.append(RunbookPart(name=name, run=run, shows=expected))
        else:
            steps[-1].parts.append(RunbookPart(text))
    return Runbook(cloud, lang, title, shows, steps, layout)


def security_group_script(name: str, address: str, language: str = ENGLISH) -> str:
    """Returns the script ``name``, with comments and errors in this language.

    It allows SSH only from ``address``, or needs the variable SSH_FROM if no address is given.
    """
    text = SCRIPT_SENTENCE.sub(lambda match: translated(tr(match[0]), language), _read_runbook_file(name))
    return text.replace("set -eu\n", f"set -eu\nSSH_FROM={address}\n", 1) if address else text


def _read_runbook_file(name: str) -> str:
    return files("redkeep").joinpath("runbooks", name).read_text(encoding="utf-8")
