"""For tables of cases about a function that calls others: stand-ins that answer as a row says, and note each call.

``world.py`` does the same for steps that talk to the nodes of a deployment.
"""

import inspect
from contextlib import asynccontextmanager
from fnmatch import fnmatchcase
from itertools import zip_longest

from redkeep.errors import RedkeepError


class InTurn(tuple):
    """Answers for one call after the other. The last one is repeated."""

    def __new__(cls, *answers):
        return super().__new__(cls, answers)


class Calls:
    def __init__(self, monkeypatch, answers=None):
        """``answers`` has a result, an error or ``InTurn`` for a stand-in's name, in place of its default."""
        self.monkeypatch, self.answers, self.effects = monkeypatch, answers or {}, []

    def function(self, name, default=None, *, noted=True):
        """A call is noted as the name, and those arguments that are texts or numbers."""
        answers = self.answers.get(name, default)
        left = list(answers) if isinstance(answers, InTurn) else [answers]

        def call(*arguments, **options):
            if noted:
                words = [str(each) for each in arguments if isinstance(each, str | int)]
                words += [f"{key}={each}" for key, each in options.items() if isinstance(each, str | int)]
                self.effects.append(" ".join([name, *words]))
            answer = left.pop(0) if len(left) > 1 else left[0]
            if isinstance(answer, Exception):
                raise answer
            return answer

        return call

    def coroutine(self, name, default=None, *, noted=True):
        function = self.function(name, default, noted=noted)

        async def call(*arguments, **options):
            return function(*arguments, **options)

        return call

    def stub(self, module, names="", *, noted=True, **defaults):
        """Replaces these functions of a module. Those in ``names`` answer ``None`` by default."""
        for name, default in (dict.fromkeys(names.split()) | defaults).items():
            make = self.coroutine if inspect.iscoroutinefunction(getattr(module, name)) else self.function
            self.monkeypatch.setattr(module, name, make(name, default, noted=noted))

    def skip(self, module, names="", **defaults):
        """Like ``stub``, for calls that the table leaves out."""
        self.stub(module, names, noted=False, **defaults)

    def emit(self, event):
        self.effects.append(f"note {event.text}")

    @asynccontextmanager
    async def only_warn(self, _):
        try:
            yield
        except RedkeepError:
            self.effects.append("warn")

    async def check(self, work, expected):
        """``expected`` has the beginning of each call, and then the class and text of the error, if any."""
        result = None
        try:
            result = await work
        except RedkeepError as error:
            self.effects.append(f"{type(error).__name__} {error.what}")
        pairs = zip_longest(self.effects, expected.split("; ") if expected else [], fillvalue="")
        assert all(p and fnmatchcase(effect, f"{p}*") for effect, p in pairs), "; ".join(self.effects)
        return result
