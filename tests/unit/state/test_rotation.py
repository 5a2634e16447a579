"""Password rotation: every password in use is accepted by all servers at all times."""

from __future__ import annotations

import itertools
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from redkeep.errors import RefusedError
from redkeep.planning.hostfiles.acl import ROLES
from redkeep.state.secrets.passwords import with_external_passwords
from redkeep.state.secrets.rotation import (
    begin_ca_rotation,
    begin_rotation,
    finish_rotation,
    for_hosts,
    next_phase,
    rotating_roles,
    rotation_lines,
    waiting_roles,
)
from redkeep.state.secrets.secretsfile import CA, DONE, END, USE, WAIT, SecretsFile

INITIAL = SecretsFile("shop", "d-1", {role: f"{role}-1" for role in ROLES})


def new_passwords(*roles: str) -> dict[str, str]:
    return {role: f"{role}-2" for role in roles}


def accepted_passwords(contents: SecretsFile, role: str) -> set[str]:
    """Returns the passwords that servers accept for this role."""
    return {contents.passwords[role], contents.previous.get(role, contents.passwords[role])}


@given(st.sets(st.sampled_from(ROLES), min_size=1))
def test_passwords_in_use_are_accepted_before_and_after_each_step(roles: set[str]) -> None:
    states = [INITIAL, begin_rotation(INITIAL, new_passwords(*roles))]
    while (next_state := next_phase(states[-1])) is not None:
        states.append(next_state)
    for before, after in itertools.pairwise(states):
        for role in ROLES:  # a server might be one state ahead of its clients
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
    changed = begin_rotation(INITIAL, new_passwords("app", "admin"))
    app_line, admin_line = rotation_lines(changed)
    assert "password of app:" in app_line
    assert app_line.endswith("until redkeep rotate --finish")
    assert "admin" in admin_line
    assert "app," not in admin_line
    ended = finish_rotation(next_phase(begin_rotation(INITIAL, new_passwords("app"))) or INITIAL)
    assert "until redkeep apply has finished it" in rotation_lines(ended)[0]


def test_every_state_survives_a_json_round_trip() -> None:
    contents = begin_rotation(INITIAL, new_passwords("app", "admin"))
    for _ in range(3):
        assert SecretsFile.from_json(contents.to_json(), "here") == contents
        contents = next_phase(contents) or contents
    assert "2" not in repr(contents).replace("d-1", "")


def test_new_rotation_is_refused_while_the_old_password_still_works() -> None:
    waiting = next_phase(begin_rotation(INITIAL, new_passwords("app"))) or INITIAL
    assert waiting_roles(waiting) == ("app",)
    with pytest.raises(RefusedError, match="still works"):
        begin_rotation(waiting, {"app": "app-3"})
    assert begin_rotation(finish_rotation(waiting), {"app": "app-3"}).previous == {"app": "app-3"}
    with pytest.raises(RefusedError, match="still works"):
        begin_rotation(begin_rotation(INITIAL, new_passwords("admin")), {"admin": "admin-3"})


def test_same_password_starts_no_rotation() -> None:
    begun = begin_rotation(INITIAL, new_passwords("admin"))
    assert begin_rotation(begun, new_passwords("admin")) == begun
    assert begin_rotation(INITIAL, {"admin": "admin-1"}) == INITIAL
    assert next_phase(INITIAL) is None


def test_changed_external_password_starts_a_rotation() -> None:
    initial = with_external_passwords(INITIAL, {"admin": "theirs"}, fresh=True, file="f")
    assert initial.passwords["admin"] == "theirs"
    assert initial.previous == {}
    rotating = with_external_passwords(initial, {"admin": "new"}, fresh=False, file="f")
    assert (rotating.passwords["admin"], rotating.previous["admin"]) == ("theirs", "new")
    assert with_external_passwords(rotating, {"admin": "new"}, fresh=False, file="f") == rotating
    switched = next_phase(rotating)
    assert switched is not None
    assert (switched.passwords["admin"], switched.previous["admin"]) == ("new", "theirs")
    assert with_external_passwords(switched, {"admin": "new"}, fresh=False, file="f") == switched


def test_new_ca_is_used_only_after_finish() -> None:
    contents = begin_ca_rotation(begin_rotation(INITIAL, new_passwords("app", "admin")))
    states = []
    while (next_state := next_phase(contents)) is not None:
        contents = next_state
        states.append(contents.phases.get(CA))
        assert SecretsFile.from_json(contents.to_json(), "here") == contents
    assert states == [WAIT] * 4, "the password rotation continues while the CA waits"
    assert (waiting_roles(contents), rotating_roles(contents)) == (("app", CA), ())
    with pytest.raises(RefusedError, match="still trusted"):
        begin_ca_rotation(contents)
    assert finish_rotation(contents, ["app"]).phases == {"app": END, CA: WAIT}
    contents = finish_rotation(contents)
    assert contents.phases == {"app": END, CA: USE}
    last = next_phase(contents) or INITIAL
    assert for_hosts(last).phases == {CA: END}, "the hosts store the phase, so any computer can continue"
    last = next_phase(last) or INITIAL
    assert last.phases == {CA: DONE}
    assert (for_hosts(last).phases, (next_phase(last) or last).phases) == ({}, {})


def test_new_rotation_leaves_a_nearly_finished_one_in_its_phase() -> None:
    """A password from the environment can change while the rotation of another password is interrupted."""
    contents = replace(INITIAL, phases={"admin": END})
    contents = begin_rotation(contents, new_passwords("app"))
    while (next_state := next_phase(contents)) is not None:
        contents = SecretsFile.from_json(next_state.to_json(), "secrets.json")
    assert contents.phases == {}
    assert waiting_roles(contents) == ("app",)
