"""A model of both sides of a migration: what each step does to them, effect by effect, and what can happen meanwhile.

The real planner runs on it. The sweep of interruptions tests the real steps.
"""

from dataclasses import replace
from functools import cache
from typing import NamedTuple

from redkeep.planning.migrate.facts import Facts, Found
from redkeep.planning.migrate.next import Ask, Do, Refuse, Request, next_step
from redkeep.planning.migrate.record import Migration


class World(NamedTuple):
    shape: str
    copied: bool
    #: empty before and after the migration
    phase: str = ""
    ending: str = ""
    old: str = "primary"
    new: str = "primary"
    linked: bool = False
    closed: bool = False
    #: whether the record has the settings from before a fence
    fence_stored: bool = False
    #: whether the side has keys or writes that the other side lacks
    only_old: bool = True
    only_new: bool = False
    #: whether the old server has lost keys
    emptied: bool = False
    #: whether the deployment is where applications were told to write
    in_use: bool = False
    #: faults that can pass
    old_away: str = ""
    new_down: bool = False
    missing: str = ""
    too_old: bool = False
    #: whether the new server's data folder was deleted
    no_folder: bool = False
    #: While the old server runs at another address, what its stored address has: "nothing", or an "other" server.
    at_address: str = ""
    #: whether the record, and so the proxies, lead to a second server
    adopted: bool = False

    @property
    def writers(self):
        old = self.old == "primary" and not (self.old_away or self.at_address)
        new = self.new == "primary" and self.in_use and not self.closed and self.reaches_new
        return old + new

    @property
    def reaches_new(self):
        return not self.new_down and self.missing in ("", "spare")


def request_of(run):
    word = str(run.arguments[0])
    return Request(word[2:] if word.startswith("--") else "start", "--accept-loss" in run.arguments)


@cache
def _record(copied, phase, ending, fence_stored):
    settings = {"min-replicas-to-write": "0"} if fence_stored else {}
    return Migration(
        "redis://old:6379", "h1:6379", copied=copied, phase=phase, ending=ending, settings=settings
    )


def facts(w, found, names=""):
    """``names`` is the address in the command: the old server's "new" one, or that of the "other" server."""
    alone = w.shape != "replicas"
    if names:
        there = w._replace(at_address="", old="primary" if names == "other" else w.old)
        return replace(facts(there, found), named="unknown" if names == "other" else "known")
    if w.at_address:  # ``identity`` tells the second server from the old one
        w = w._replace(old_away="silent")
    return Facts(
        _record(w.copied, w.phase or "following", w.ending, w.fence_stored),
        begun=bool(w.phase),
        old=w.old_away or w.old,
        new=w.new if w.reaches_new else "down" if alone or w.missing == "all" else "deposed",
        linked=w.linked and w.reaches_new and w.old_away != "silent",
        closed=w.closed or not w.reaches_new,
        alone=alone,
        cluster=w.shape == "cluster",
        missing=w.missing,
        no_way_back="it is too old" * (w.too_old and w.old == "replica"),
        found=found,
        to_recreate=("h1:6379",) * (w.no_folder and _old_is_source(w)),
    )


def _old_is_source(w):
    follows = w.phase == "following" and w.ending in ("", "cancel") and not w.copied
    return follows and w.old == "primary" and not w.emptied


def effects(name, w, names=""):
    """The changes of a step, in the order in which the real step makes them."""
    if w.at_address:
        w = w._replace(old_away="silent")
    overwrite = {"only_new": False, "emptied": False}
    follow = (
        [overwrite] if w.copied else [{"new": "replica"}, {"linked": True, "only_old": False} | overwrite]
    )
    relink = [] if w.copied or w.too_old else [{"linked": True, "only_old": False, "only_new": False}]
    promote = {"new": "primary", "linked": False}
    fence = [{"fence_stored": True}, {"old": "fenced"}] if w.old == "primary" and not w.old_away else []
    lift = [] if w.old_away or w.old != "fenced" else [{"old": "primary"}]
    moved, following = {"phase": "moved", "in_use": True}, {"phase": "following", "in_use": False}
    keep_old = [{"old": "primary"}, following]
    recreate = [{"no_folder": False, "new_down": False, "only_old": True} | overwrite | promote]
    return {
        "begin": [following],
        "readdress": [{"adopted": True} if names == "other" else {"at_address": ""}],
        "recreate-new": recreate,
        "recreate-servers": recreate,
        "change-to-copy": [promote, {"copied": True}],
        "first-copy": follow,
        "follow-again": [] if w.copied else follow,
        "compare": follow,
        "start-new": [{"new_down": False}],
        "start-nodes": [{"new_down": False}],
        "elect": [{"phase": "cut-over", "new_down": False}]
        if w.new == "primary"
        else [*keep_old, {"new_down": False}],
        "swap": [{"phase": "cut-over"}, {"old": "replica"}, promote | {"in_use": True}, moved, *relink],
        "complete-swap": [*relink, moved],
        "verify": relink,
        "compare-back": relink,
        "swap-back": [{"phase": "back"}, {"new": "replica", "linked": False}, *keep_old],
        "complete-return": [following],
        "keep-old": keep_old,
        "keep-new": [promote, moved],
        "last-copy": [overwrite, {"phase": "cut-over"}, *fence, {"only_old": False}, moved],
        "fence-again": fence,
        "fence-old": fence,
        "unfence": [*lift, following | {"fence_stored": False}],
        "restore-old": [],
        "open-new": [promote | {"closed": False, "in_use": w.ending == "keep"}],
        "begin-finish": [{"ending": "finish"}],
        "begin-keep": [{"phase": "moved", "ending": "keep"}],
        "detach-old": [] if w.old_away else [{"old": "replica", "linked": False}],
        "leave-old": [],
        "begin-cancel": [{"ending": "cancel"}],
        "delete-copy": [promote | {"in_use": False}, overwrite | {"only_old": True}],
        "forget": [{"phase": "", "ending": "ended"}],
        "begin-abandon": [] if w.missing == "all" else [{"phase": "moved", "ending": "abandon"}],
        "close-new": [{"closed": True}] if w.missing in ("", "spare") else [],
        "open-old": [{"old": "primary", "linked": False}, *[{"ending": "abandoned"}] * (w.missing != "all")],
    }[name]


def after_look(name, w, found, names=""):
    if name == "lost-keys" and names == "other":
        return replace(found, loss="it has other keys", only_in_copy=True)
    if w.at_address and not names:
        return found
    if name == "lost-keys" and w.emptied and not w.old_away:
        return replace(found, loss="it has lost keys", only_in_copy=True)
    if name == "late-writes" and w.only_old and not w.old_away:
        return replace(found, late_writes="it has later writes")
    return found


class Effect(NamedTuple):
    step: str
    before: World
    after: World
    asked: bool


@cache
def run(w, request, names=""):
    """Runs a command, and agrees to its questions. Returns its effects, its refusal if any, and its last facts."""
    found, done, trace, asked = Found(), frozenset(), [], False
    while (step := next_step(request, seen := facts(w, found, names), done)) and not isinstance(step, Refuse):
        done |= {step.name}
        asked |= isinstance(step, Ask)
        found = after_look(step.name, w, found, names)
        for change in effects(step.name, w, names) if isinstance(step, Do) else ():
            trace.append(Effect(step.name, w, w := w._replace(**change), asked))
        if step.name == "readdress":
            if w.adopted:  # the model has no keys of the second server
                return trace, None, seen
            names = ""
    return trace, step, seen


def mended(w):
    return w._replace(old_away="", new_down=False, missing="", no_folder=False, at_address="")


def events(w):
    """What can happen between two commands. One passing fault is there at a time."""
    yield mended(w)
    if w != mended(w):
        return
    yield from (w._replace(old_away=how) for how in ("silent", "locked"))
    yield from (w._replace(at_address=what, linked=False) for what in ("nothing", "other"))
    yield w._replace(new_down=True)
    if w.phase == "following" and not w.copied:
        yield from (w._replace(no_folder=True, new_down=down) for down in (False, True))
    yield from (w._replace(missing=which) for which in ("needed", "all", "removed"))
    if w.shape != "single" and w.phase in ("following", "moved"):
        yield w._replace(missing="spare")
    yield w._replace(linked=False)
    if w.old != "primary":  # it restarts without its configuration, or the operator promotes it
        yield w._replace(old="primary", linked=False)
    elif not w.linked:
        yield w._replace(only_old=True)
        if w.phase == "following":  # a failover on the old side
            yield w._replace(old="replica")
        if (not w.in_use and w.ending != "keep") or w.ending == "abandoned":
            yield w._replace(emptied=True, only_new=True)
    if w.in_use and w.new == "primary" and not w.closed and not w.linked:
        yield w._replace(only_new=True)
