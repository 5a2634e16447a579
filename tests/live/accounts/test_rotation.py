"""Password rotation while applications write, over both long-lived and new connections."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from tests.killed import killed_after
from tests.live.servers import available
from tests.live.site import Site
from tests.live.traffic import Traffic

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.fixture(params=available()[-1:], ids=str, scope="module")
def sentinel_site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """A primary, two replicas and three Sentinels."""
    binary = request.param
    site = Site(tmp_path_factory.mktemp("watched"), "sentinel", 3, engine=binary)
    site.write("replicas: 2\n")
    try:
        site.run("apply", "--yes").ok()
        yield site
    finally:
        site.run("destroy", "--yes", "--delete-data").ok()


def test_only_the_finish_of_a_rotation_closes_the_applications_connections(sentinel_site: Site) -> None:
    old, link_states = sentinel_site.password(), sentinel_site.processes_and_full_syncs()
    old_admin = sentinel_site.password("admin")
    sentinel_port = sentinel_site.port + 3
    with redis.Redis(port=sentinel_site.port, password=old) as listener:
        channel = listener.pubsub()
        channel.subscribe("news")
        assert channel.get_message(timeout=5)
        long_lived = {"held": lambda: sentinel_site.app(old)}
        with Traffic(long_lived, {"fresh": lambda: sentinel_site.app(old)}) as traffic:
            result = sentinel_site.rotate("all")
            new = sentinel_site.run("url", "--reveal", "--json").ok().json["password"]
            with sentinel_site.app(new) as client:
                client.publish("news", "hello")
        assert (channel.get_message(timeout=5) or {})["data"] == b"hello"
    assert traffic.errors == []
    assert new != old
    assert traffic.lost(sentinel_site.app(new)) == []
    assert sentinel_site.processes_and_full_syncs() == link_states
    assert (set(result["roles"]), result["waiting"]) == (
        {"app", "admin", "replication", "sentinel", "gate", "watch"},
        ["app"],
    )
    assert sentinel_site.refuses(old_admin, user="redkeep")
    assert not sentinel_site.refuses(old)
    assert not sentinel_site.refuses(old, port=sentinel_port)
    assert sentinel_site.run("apply", "--yes", "--json").ok().json["changed"] is False
    with sentinel_site.app(old) as held:
        assert held.ping()
        assert sentinel_site.rotate("app", "--finish")["finished"] is True
        with pytest.raises(redis.RedisError):
            held.get("key")
    assert sentinel_site.refuses(old)
    assert sentinel_site.refuses(old, port=sentinel_port)
    assert sentinel_site.rotate("app", "--finish")["roles"] == []
    assert sentinel_site.processes_and_full_syncs() == link_states


@pytest.mark.quick("valkey*")
def test_replicas_and_sentinels_reconnect_with_the_new_passwords(sentinel_site: Site) -> None:
    """The test closes their connections once more."""
    sentinel_site.rotate("replication", "sentinel")
    for port in sentinel_site.servers:
        sentinel_site.admin(port).execute_command("CLIENT", "KILL", "TYPE", "replica", "SKIPME", "yes")
        sentinel_site.admin(port).execute_command("CLIENT", "KILL", "USER", "sentinel")
    applied = sentinel_site.run("apply", "--yes", "--json").ok().json
    assert applied["verified"]["ok"], applied
    for i in range(3):
        sentinel = sentinel_site.admin(sentinel_site.port + 3 + i)
        assert sentinel.execute_command("SENTINEL", "CKQUORUM", sentinel_site.name)


def test_rotation_must_finish_before_the_next_one(sentinel_site: Site) -> None:
    sentinel_site.rotate("app")
    assert "the old password of app still works" in sentinel_site.run("status").ok().text
    before = sentinel_site.secrets
    sentinel_site.run("rotate", "app", "--yes").error(4, "still works", "redkeep rotate --finish")
    sentinel_site.run("rotate", "nobody", "--yes").error(2, "no such password: nobody")
    sentinel_site.run("rotate", "--yes").error(2, "rotate which password?")
    assert sentinel_site.secrets == before
    sentinel_site.rotate("app", "--finish")


def test_request_after_an_interrupted_finish_replaces_the_password(sentinel_site: Site) -> None:
    sentinel_site.rotate("app")
    before = sentinel_site.password()
    assert killed_after(sentinel_site.run, ("rotate", "--finish", "--yes", "--applications-ready"), 1)
    sentinel_site.rotate("app")
    assert sentinel_site.password() != before
    sentinel_site.rotate("--finish")


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """A primary and a replica, with user-supplied app and admin passwords."""
    site = Site(tmp_path_factory.mktemp("pair"), "standalone", 2, engine=available()[-1])
    set_passwords(site, "app-1", "admin-1")
    site.write("replicas: 1\npasswords: {app: {env: APP_PW}, admin: {env: ADMIN_PW}}\n")
    try:
        site.run("apply", "--yes").ok()
        yield site
    finally:
        site.run("destroy", "--yes", "--delete-data").ok()


def set_passwords(site: Site, app: str, admin: str) -> None:
    site.run.environment = {**site.run.environment, "APP_PW": app, "ADMIN_PW": admin}


def test_apply_rotates_a_password_whose_source_changed(pair: Site) -> None:
    link_states = pair.links()
    with Traffic({"held": lambda: pair.app("app-1")}, {"fresh": lambda: pair.app("app-1")}) as traffic:
        set_passwords(pair, "app-2", "admin-2")
        planned = pair.run("plan", "--json").ok().json
        notes = "\n".join(planned["notes"])
        assert "the new password of app: the current credentials work until redkeep rotate --finish" in notes
        assert "a change is under way (the password of admin)" in notes
        assert pair.run("url", "--reveal", "--json").ok().json["password"] == "app-1"
        applied = pair.run("apply", "--yes", "--json").ok().json
        assert applied["verified"]["ok"], applied
        assert pair.password() == "app-2"
    assert traffic.errors == []
    assert traffic.lost(pair.app("app-2")) == []
    assert pair.refuses("admin-1", user="redkeep")
    assert not pair.refuses("admin-2", user="redkeep")
    pair.run("rotate", "app", "--yes").error(4, "the password of app comes from a source")
    assert pair.rotate("--finish")["roles"] == ["app"]
    assert pair.refuses("app-1")
    assert pair.run("apply", "--yes", "--json").ok().json["changed"] is False
    assert pair.links() == link_states


def test_plan_has_work_between_two_phases_of_a_rotation(pair: Site) -> None:
    assert killed_after(pair.run, ("rotate", "watch", "--yes"), 2, action="set-users")
    text = pair.run("plan").ok().text
    assert "nothing to do" not in text
    assert "To do it: redkeep apply" in text
    pair.apply()  # the next test needs a deployment without a rotation


def test_request_after_an_interrupted_rotation_is_not_dropped(pair: Site) -> None:
    before = {role: pair.secrets["passwords"][role] for role in ("gate", "watch")}
    assert killed_after(pair.run, ("rotate", "gate", "--yes"), 1) is not None
    pair.rotate("watch")
    assert all(pair.secrets["passwords"][role] != password for role, password in before.items())


@pytest.fixture
def with_variable(tmp_path: Path) -> Iterator[Site]:
    """Its application's password came from APP_PW, which later commands lack."""
    site = Site(tmp_path, "standalone", 2)
    site.write(f"replicas: 1\npasswords: {{app: {{env: APP_PW}}}}\nbackup: {{to: '{tmp_path}/store'}}\n")
    try:
        site.run("apply", "--yes", env={"APP_PW": "the first long password"}).ok()
        yield site
    finally:
        site.destroy()


def test_only_apply_needs_the_variable_of_a_password(with_variable: Site) -> None:
    site = with_variable
    site.client().set("a", "backed up")
    site.run("backup", "now").ok()
    site.client().set("a", "mistake")
    for command in (
        "restore",
        "restart",
        "switchover --applications-ready",
        "rotate admin",
        "backup claim",
        "backup key",
    ):
        site.run(*command.split(), "--yes").ok()
    primary = next(port for port, role in site.roles().items() if role == "master")
    assert site.app("the first long password", primary).get("a") == b"backed up"
    assert site.secrets["given"] == ["app"]
    site.run("apply", "--yes").error(2, "APP_PW is not set")


def test_a_password_that_changes_twice_waits_for_the_end_of_its_rotation(with_variable: Site) -> None:
    site, (first, second, third) = (
        with_variable,
        (f"the {n} long password" for n in ("first", "second", "third")),
    )

    def accepted() -> list[str]:
        return [password for password in (first, second, third) if not site.refuses(password)]

    for password in (second, first, second):  # the way back needs no third password
        site.run("apply", "--yes", env={"APP_PW": password}).ok()
        assert (site.password(), accepted()) == (password, [first, second])
    site.run.environment = {**site.run.environment, "APP_PW": third}
    assert "changed again" in site.run("status").ok().stderr
    site.run("backup", "now").ok()
    site.run("apply", "--yes").error(4, "changed before", "redkeep rotate --finish")
    site.rotate("--finish")
    assert accepted() == [second]
    site.apply()
    assert (site.password(), accepted()) == (third, [second, third])
