"""A host's record of where its messages go. Only root can read it."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import field

from redkeep.messages import tr
from redkeep.model.state.formats import Document, Format
from redkeep.model.values import Value

RECIPIENTS = Format(
    tr("the record of the recipients of alerts"),
    tr("delete that file, then run {command}"),
    repair_command="apply",
)


class Recipients(Value):
    #: variable of the deployment file -> its URLs
    urls: Mapping[str, str] = field(default_factory=dict, repr=False)
    #: the variable, if any, that is the heartbeat
    heartbeat: str = ""
    language: str = "en"
    #: the variables whose test has failed on this host
    unproved: Sequence[str] = ()
    #: the Unix time on the operator's computer
    stored_at: float = field(default=0.0, compare=False)

    @property
    def to(self) -> dict[str, str]:
        return {name: url for name, url in self.urls.items() if name != self.heartbeat}

    @classmethod
    def read(cls, text: bytes, where: str) -> Recipients:
        def parse(document: Document) -> Recipients:
            urls = {str(name): str(url) for name, url in document["urls"].items()}
            unproved, stored_at = tuple(document["unproved"]), float(document["stored_at"])
            return cls(urls, str(document["heartbeat"]), str(document["language"]), unproved, stored_at)

        return RECIPIENTS.read(text, where, parse)

    def to_json(self) -> bytes:
        return json.dumps(RECIPIENTS.numbered(self.as_json())).encode()
