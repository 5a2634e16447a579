"""Password rotation: every password in use is accepted by all servers at all times."""

from __future__ import annotations

import itertools
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from redkeep.errors import RefusedError
from redkeep.planning.hostfiles.acl import ROLES
from redkeep.run.passwords import with_external
from redkeep.run.rotation import (
    advance,
    begin,
    begin_authority,
    finish,
    for_hosts,
    rotating_roles,
    rotation_lines,
    waiting_roles,
)
from redkeep.run.secretsfile import CA, DONE, END, USE, WAIT, SecretsFile

START = SecretsFile("shop", "d-1", {role: f"{role}-1" for role in ROLES})


def new_passwords(*roles: str) -> dict[str, str]:
    return {role: f"{role}-2" for role in roles}


def accepted_passwords(contents: SecretsFile, role: str) -> set[str]:
    """Returns the passwords that servers accept for this role."""
    return {contents.passwords[role], contents.previous.get(role, contents.passwords[role])}


@given(st.sets(st.sampled_from(ROLES), min_size=1))
def test_passwords_in_use_are_accepted_before_and_after_each_step(roles: set[str]) -> None:
    states = [START, begin(START, new_passwords(*roles))]
    while (following := advance(states[-1])) is not None:
        states.append(following)
    for before, after in itertools.pairwise(states):
        for role in ROLES:  # a server may be one state ahead of its clients
            assert before.passwords[role] in accepted_passwords(after, role)
            assert after.passwords[role] in accepted_passwords(before, role)
    last = states[-1]
    assert {r for r in ROLES if last.passwords[r] == f"{r}-2"} == roles
    assert waiting_roles(last) == (("app",) if "app" in roles else ())
    assert finish(last).previous == {}
    assert advance(finish(last)) == (
        replace(finish(last), phases={"app": DONE}) if waiting_roles(last) else None
    )
    assert last.phases == {}


def test_the_plan_says_how_long_old_passwords_work() -> None:
    changed = begin(START, new_passwords("app", "admin"))
    applications, others = rotation_lines(changed)
    assert "password of app:" in applications
    assert applications.endswith("until redkeep rotate --finish")
    assert "admin" in others
    assert "app," not in others
    ended = finish(advance(begin(START, new_passwords("app"))) or START)
    assert "until redkeep apply has finished it" in rotation_lines(ended)[0]


def test_every_state_survives_a_json_round_trip() -> None:
    contents = begin(START, new_passwords("app", "admin"))
    for _ in range(3):
        assert SecretsFile.from_json(contents.to_json(), "here") == contents
        contents = advance(contents) or contents
    assert "2" not in repr(contents).replace("d-1", "")


def test_a_third_password_is_refused_until_the_first_is_ended() -> None:
    kept = advance(begin(START, new_passwords("app"))) or START
    assert waiting_roles(kept) == ("app",)
    with pytest.raises(RefusedError, match="still works"):
        begin(kept, {"app": "app-3"})
    assert begin(finish(kept), {"app": "app-3"}).previous == {"app": "app-3"}
    with pytest.raises(RefusedError, match="still works"):
        begin(begin(START, new_passwords("admin")), {"admin": "admin-3"})


def test_same_password_starts_no_rotation() -> None:
    begun = begin(START, new_passwords("admin"))
    assert begin(begun, new_passwords("admin")) == begun
    assert begin(START, {"admin": "admin-1"}) == START
    assert advance(START) is None


def test_changed_external_password_starts_a_rotation() -> None:
    first = with_external(START, {"admin": "theirs"}, fresh=True, file="f")
    assert first.passwords["admin"] == "theirs"
    assert first.previous == {}
    second = with_external(first, {"admin": "new"}, fresh=False, file="f")
    assert (second.passwords["admin"], second.previous["admin"]) == ("theirs", "new")
    assert with_external(second, {"admin": "new"}, fresh=False, file="f") == second
    used = advance(second)
    assert used is not None
    assert (used.passwords["admin"], used.previous["admin"]) == ("new", "theirs")
    assert with_external(used, {"admin": "new"}, fresh=False, file="f") == used


def test_new_ca_is_used_only_after_finish() -> None:
    contents = begin_authority(begin(START, new_passwords("app", "admin")))
    states = []
    while (following := advance(contents)) is not None:
        contents = following
        states.append(contents.phases.get(CA))
        assert SecretsFile.from_json(contents.to_json(), "here") == contents
    assert states == [WAIT] * 4, "the password rotation continues while the CA waits"
    assert (waiting_roles(contents), rotating_roles(contents)) == (("app", CA), ())
    with pytest.raises(RefusedError, match="still trusted"):
        begin_authority(contents)
    assert finish(contents, ["app"]).phases == {"app": END, CA: WAIT}
    contents = finish(contents)
    assert contents.phases == {"app": END, CA: USE}
    last = advance(contents) or START
    assert for_hosts(last).phases == {CA: END}, "the hosts store the phase, so any computer can continue"
    last = advance(last) or START
    assert last.phases == {CA: DONE}
    assert (for_hosts(last).phases, (advance(last) or last).phases) == ({}, {})
