"""The secrets folder is created once, is private, and survives interruptions. Passwords can be external."""

from __future__ import annotations

import json
import multiprocessing
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from redkeep.errors import RefusedError, UsageError
from redkeep.model.deploymentfile.sections import Passwords
from redkeep.planning.hostfiles.acl import ROLES
from redkeep.state.localstate import LocalState
from redkeep.state.secrets.passwords import read_external, secrets_of, with_external_passwords
from redkeep.state.secrets.secretsfile import SecretsFile


@pytest.fixture
def local_state(tmp_path: Path) -> LocalState:
    return LocalState(tmp_path / "redkeep.yaml", "shop")


def mode(path: Path) -> int:
    return path.stat().st_mode & 0o777


def test_secrets_are_created_on_first_use_only(local_state: LocalState) -> None:
    assert local_state.load_secrets() is None
    assert not local_state.root.exists()
    created = local_state.ensure()
    assert set(created.passwords) == set(ROLES)
    assert len(set(created.passwords.values())) == len(ROLES)
    assert all(len(password) == 32 and password.isalnum() for password in created.passwords.values())
    assert local_state.ensure() == created == local_state.load_secrets()
    assert local_state.notes == []


def test_folders_and_files_are_private_despite_the_umask(local_state: LocalState) -> None:
    old_umask = os.umask(0)
    try:
        local_state.ensure()
        local_state.write("pki/hosts/a.key", b"x")
    finally:
        os.umask(old_umask)
    assert [mode(local_state.root), mode(local_state.folder), mode(local_state.path)] == [0o700, 0o700, 0o600]
    assert mode(local_state.folder / "pki/hosts/a.key") == 0o600


@pytest.mark.skipif(not shutil.which("git"), reason="git is not installed")
def test_git_does_not_see_the_folder(local_state: LocalState, tmp_path: Path) -> None:
    local_state.ensure()
    subprocess.run(["git", "init", "-q", str(tmp_path)], check=True)
    result = subprocess.run(
        ["git", "-C", str(tmp_path), "status", "--porcelain"], check=True, capture_output=True
    )
    assert result.stdout == b""


def test_missing_password_is_generated_and_the_others_are_kept(local_state: LocalState) -> None:
    created = local_state.ensure()
    document = json.loads(created.to_json())
    del document["passwords"]["gate"]
    local_state.write("secrets.json", json.dumps(document).encode())
    again = local_state.ensure()
    assert again.deployment_id == created.deployment_id
    assert {role for role in ROLES if again.passwords[role] != created.passwords[role]} == {"gate"}


def test_loose_permissions_are_restricted_with_a_note(local_state: LocalState) -> None:
    local_state.ensure()
    local_state.root.chmod(0o755)
    local_state.path.chmod(0o644)
    assert local_state.load_secrets()
    assert [mode(local_state.root), mode(local_state.path)] == [0o700, 0o600]
    assert len(local_state.notes) == 2
    assert "to 600" in local_state.notes[1]


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to change the owner of files")
def test_root_refuses_a_secrets_folder_that_another_user_created(tmp_path: Path) -> None:
    (tmp_path / ".redkeep").mkdir()
    os.chown(tmp_path / ".redkeep", 65534, 65534)
    local_state = LocalState(tmp_path / "redkeep.yaml", "shop")
    with pytest.raises(RefusedError, match="belongs to another user"):
        local_state.ensure()
    os.chown(tmp_path, 65534, 65534)  # as when a user runs sudo in their own folder
    assert local_state.ensure() == local_state.load_secrets()


def test_leftovers_of_an_interrupted_write_are_ignored_and_removed(local_state: LocalState) -> None:
    created = local_state.ensure()
    (local_state.folder / ".secrets.json.new").write_bytes(b'{"version": 1, "na')
    assert local_state.load_secrets() == created
    local_state.write("secrets.json", created.to_json())
    assert [path.name for path in local_state.folder.iterdir()] == ["secrets.json"]


def _ensure_deployment_id(folder: str) -> str:
    return LocalState(Path(folder) / "redkeep.yaml", "shop").ensure().deployment_id


def test_concurrent_first_runs_get_the_same_deployment_id(tmp_path: Path) -> None:
    with multiprocessing.get_context("spawn").Pool(4) as pool:
        assert len(set(pool.map(_ensure_deployment_id, [str(tmp_path)] * 8))) == 1


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"{",
        b"[]",
        b'{"version": 1}',
        b"\xff",
        b'{"version":1,"name":"shop","deployment_id":"x","passwords":{"app":7},"previous":{}}',
    ],
)
def test_damaged_secrets_file_is_refused_and_not_overwritten(local_state: LocalState, content: bytes) -> None:
    local_state.write("secrets.json", content)
    with pytest.raises(RefusedError, match="damaged"):
        local_state.ensure()
    assert local_state.path.read_bytes() == content


def test_secrets_file_in_a_newer_format_is_refused(local_state: LocalState) -> None:
    local_state.write("secrets.json", b'{"version": 2}')
    with pytest.raises(RefusedError, match="format 2"):
        local_state.load_secrets()


def test_file_with_the_name_of_another_deployment_is_refused(local_state: LocalState) -> None:
    local_state.write("secrets.json", SecretsFile.fresh("other").to_json())
    with pytest.raises(RefusedError, match="'other', not of 'shop'"):
        local_state.load_secrets()


@pytest.mark.parametrize("name", ["", "../x", "a/b", ".hidden", "a\nb", "-"])
def test_deployment_name_cannot_escape_the_folder(tmp_path: Path, name: str) -> None:
    with pytest.raises(UsageError):
        LocalState(tmp_path / "redkeep.yaml", name)


@pytest.mark.parametrize("name", ["../x", "/etc/x", "pki/../../../x"])
def test_file_name_cannot_escape_the_folder(local_state: LocalState, name: str) -> None:
    for use in (local_state.read, lambda path: local_state.write(path, b"")):
        with pytest.raises(UsageError):
            use(name)


# Generated and external passwords


def test_without_auth_only_the_app_password_is_dropped(local_state: LocalState) -> None:
    contents = local_state.ensure()
    assert secrets_of(contents).app == contents.passwords["app"]
    assert secrets_of(contents, auth=False).app is None
    assert secrets_of(contents, auth=False).admin == contents.passwords["admin"]


def test_passwords_are_read_from_the_environment_and_from_a_command(
    local_state: LocalState, monkeypatch: pytest.MonkeyPatch
) -> None:
    sources = {"app": {"env": "APP_PW"}, "admin": {"command": "printf 'a b#c\\n'"}}
    monkeypatch.setenv("APP_PW", 's3cret "x"')
    external = read_external(Passwords.model_validate(sources), "redkeep.yaml")
    assert external == {"app": 's3cret "x"', "admin": "a b#c"}
    contents = with_external_passwords(local_state.ensure(), external, fresh=True, file="redkeep.yaml")
    assert (secrets_of(contents).app, secrets_of(contents).admin) == ('s3cret "x"', "a b#c")
    assert contents.external_roles == frozenset({"app", "admin"})
    assert with_external_passwords(contents, external, fresh=False, file="redkeep.yaml") == contents


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ({"env": "APP_PW"}, "the environment variable APP_PW is not set"),
        ({"command": "echo hidden; echo hidden >&2; exit 3"}, "the command ended with status 3"),
        ({"command": "true"}, "the password is empty"),
        ({"command": "printf 'hidden\\nhidden'"}, "the password contains a line break"),
        ({"command": "printf '\\377'"}, "not UTF-8"),
    ],
)
def test_failed_password_source_gives_a_three_line_error(
    local_state: LocalState, source: dict[str, str], expected: str
) -> None:
    with pytest.raises(UsageError) as refused:
        read_external(Passwords.model_validate({"app": source}), "redkeep.yaml")
    lines = str(refused.value).splitlines()
    assert expected in lines[0]
    assert lines[1].startswith("redkeep.yaml: passwords.app.")
    assert len(lines) == 3
    assert "hidden" not in str(refused.value)


def test_repr_shows_no_passwords(local_state: LocalState) -> None:
    contents = local_state.ensure()
    shown = repr(contents) + repr(secrets_of(contents)) + repr(local_state)
    assert not any(password in shown for password in contents.passwords.values())


def test_saving_the_secrets_of_another_deployment_is_refused(local_state: LocalState) -> None:
    local_state.ensure()
    with pytest.raises(RefusedError, match="different deployments"):
        local_state.save(SecretsFile.fresh("shop"))
    elsewhere = LocalState(local_state.root.parent / "elsewhere" / "redkeep.yaml", "shop")
    elsewhere.root.parent.mkdir()
    with pytest.raises(RefusedError, match="'other'"):
        elsewhere.save(SecretsFile.fresh("other"))
