"""Password rotation: every password in use is accepted by all servers at all times."""

from __future__ import annotations

import itertools
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from redkeep.errors import RefusedError
from redkeep.planning.hostfiles.acl import ROLES
from redkeep.run.passwords import with_external_passwords
from redkeep.run.rotation import (
    begin_ca_rotation,
    begin_rotation,
    finish_rotation,
    for_hosts,
    next_phase,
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
    states = [START, begin_rotation(START, new_passwords(*roles))]
    while (following := next_phase(states[-1])) is not None:
        states.append(following)
    for before, after in itertools.pairwise(states):
        for role in ROLES:  # a server may be one state ahead of its clients
            assert before.passwords[role] in accepted_passwords(after, role)
            assert after.passwords[role] in accepted_passwords(before, role)
    last = states[-1]
    assert {r for r in ROLES if last.passwords[r] == f"{r}-2"} == roles
    assert waiting_roles(last) == (("app",) if "app" in roles else ())
    assert finish_rotation(last).previous == {}
    assert next_phase(finish_rotation(last)) == (
        replace(finish_rotation(last), phases={"app": DONE}) if waiting_roles(last) else None
    )
    assert last.phases == {}


def test_the_plan_says_how_long_old_passwords_work() -> None:
    changed = begin_rotation(START, new_passwords("app", "admin"))
    applications, others = rotation_lines(changed)
    assert "password of app:" in applications
    assert applications.endswith("until redkeep rotate --finish")
    assert "admin" in others
    assert "app," not in others
    ended = finish_rotation(next_phase(begin_rotation(START, new_passwords("app"))) or START)
    assert "until redkeep apply has finished it" in rotation_lines(ended)[0]


def test_every_state_survives_a_json_round_trip() -> None:
    contents = begin_rotation(START, new_passwords("app", "admin"))
    for _ in range(3):
        assert SecretsFile.from_json(contents.to_json(), "here") == contents
        contents = next_phase(contents) or contents
    assert "2" not in repr(contents).replace("d-1", "")


def test_a_third_password_is_refused_until_the_first_is_ended() -> None:
    kept = next_phase(begin_rotation(START, new_passwords("app"))) or START
    assert waiting_roles(kept) == ("app",)
    with pytest.raises(RefusedError, match="still works"):
        begin_rotation(kept, {"app": "app-3"})
    assert begin_rotation(finish_rotation(kept), {"app": "app-3"}).previous == {"app": "app-3"}
    with pytest.raises(RefusedError, match="still works"):
        begin_rotation(begin_rotation(START, new_passwords("admin")), {"admin": "admin-3"})


def test_same_password_starts_no_rotation() -> None:
    begun = begin_rotation(START, new_passwords("admin"))
    assert begin_rotation(begun, new_passwords("admin")) == begun
    assert begin_rotation(START, {"admin": "admin-1"}) == START
    assert next_phase(START) is None


def test_changed_external_password_starts_a_rotation() -> None:
    first = with_external_passwords(START, {"admin": "theirs"}, fresh=True, file="f")
    assert first.passwords["admin"] == "theirs"
    assert first.previous == {}
    second = with_external_passwords(first, {"admin": "new"}, fresh=False, file="f")
    assert (second.passwords["admin"], second.previous["admin"]) == ("theirs", "new")
    assert with_external_passwords(second, {"admin": "new"}, fresh=False, file="f") == second
    used = next_phase(second)
    assert used is not None
    assert (used.passwords["admin"], used.previous["admin"]) == ("new", "theirs")
    assert with_external_passwords(used, {"admin": "new"}, fresh=False, file="f") == used


def test_new_ca_is_used_only_after_finish() -> None:
    contents = begin_ca_rotation(begin_rotation(START, new_passwords("app", "admin")))
    states = []
    while (following := next_phase(contents)) is not None:
        contents = following
        states.append(contents.phases.get(CA))
        assert SecretsFile.from_json(contents.to_json(), "here") == contents
    assert states == [WAIT] * 4, "the password rotation continues while the CA waits"
    assert (waiting_roles(contents), rotating_roles(contents)) == (("app", CA), ())
    with pytest.raises(RefusedError, match="still trusted"):
        begin_ca_rotation(contents)
    assert finish_rotation(contents, ["app"]).phases == {"app": END, CA: WAIT}
    contents = finish_rotation(contents)
    assert contents.phases == {"app": END, CA: USE}
    last = next_phase(contents) or START
    assert for_hosts(last).phases == {CA: END}, "the hosts store the phase, so any computer can continue"
    last = next_phase(last) or START
    assert last.phases == {CA: DONE}
    assert (for_hosts(last).phases, (next_phase(last) or last).phases) == ({}, {})


def test_new_rotation_leaves_a_nearly_finished_one_in_its_phase() -> None:
    """A password from the environment can change while the rotation of another password is interrupted."""
    contents = replace(START, phases={"admin": END})
    contents = begin_rotation(contents, new_passwords("app"))
    while (following := next_phase(contents)) is not None:
        contents = SecretsFile.from_json(following.to_json(), "secrets.json")
    assert contents.phases == {}
    assert waiting_roles(contents) == ("app",)
