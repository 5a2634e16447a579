"""The decisions about an SFTP store. tests/lab/backup/test_sftp_store.py has the real logins."""

from types import SimpleNamespace

import pytest
from tests.bash import call

from redkeep.backup.sftp import installing
from redkeep.backup.sftp.trial import Trial
from redkeep.backup.store import remotes
from redkeep.errors import SpecError
from redkeep.model.backup.sftpaddress import SftpAddress
from redkeep.model.deploymentfile.hosts import HostSpec
from redkeep.model.deploymentfile.load import load
from redkeep.model.deploymentfile.sections import BackupSpec
from redkeep.planning.backup.verificationtraffic import store_needs

EOF_ERROR = "2027/01/05 20:00:00 Failed to create file system: couldn't initialise SFTP: unexpected EOF\n"


@pytest.mark.parametrize(
    ("said", "expected"),
    [
        (
            "u@nas: Permission denied (publickey).\nConnection closed by 10.0.0.9 port 22",
            "refuses this host's key",
        ),
        (
            "WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED!\nHost key verification failed.",
            "host key has changed",
        ),
        ("Host key verification failed.", "this host has no key"),
        ("Can't open user config file /x/config: No such file or directory", "this host has no key"),
        (
            "ssh: connect to host nas port 22: Connection refused",
            "port 22: Connection refused; check that it runs",
        ),
        ("subsystem request failed on channel 0", "offers no SFTP"),
        ("kex_exchange_identification: read: Connection reset by peer", "closes the connection"),
        ("", "has ended the SFTP session"),
    ],
)
def test_the_script_names_the_cause_in_place_of_an_unexpected_end(tmp_path, said, expected):
    (tmp_path / "store.log").write_text(EOF_ERROR)
    (tmp_path / "ssh.log").write_text(said)
    variables = {
        "TEMP": tmp_path,
        "SSH_LOG": tmp_path / "ssh.log",
        "RCLONE_CONFIG_STORE_TYPE": "sftp",
        "SFTP_KEY": "ssh-1",
    }
    _, error = call("backup", "store_error", folder=tmp_path, **variables)
    assert expected in error
    assert "EOF" not in error


@pytest.mark.parametrize(
    ("causes", "has_key", "has_worked", "expected"),
    [
        ("none none", False, False, False),  # root's own keys work
        ("none unknown-host-key", False, True, True),
        ("none refused", True, True, False),  # the other host has the key
        ("refused dropped", True, True, True),
        ("changed-host-key", True, True, True),
        ("full", True, True, False),
        ("unreachable", True, False, False),
        ("unreachable", False, True, False),  # the store is only down
        ("unreachable", False, False, True),  # the name might be an alias
    ],
)
def test_the_owner_is_asked_only_if_a_key_can_help(monkeypatch, causes, has_key, has_worked, expected):
    monkeypatch.setattr(installing, "has_worked", lambda *_: has_worked)
    trials = {str(i): Trial(has_key, cause) for i, cause in enumerate(causes.split())}
    assert installing.needs_new_key(SimpleNamespace(), SimpleNamespace(), trials) is expected


@pytest.mark.parametrize(
    ("login", "expected"),
    [
        ("w", "w"),
        ("me@w", "w"),
        ("root@10.0.0.3", "w"),
        ("me@203.0.113.3:2203", "x"),
        ("me@203.0.113.3:23", None),
    ],
)
def test_a_host_of_the_file_is_found_by_name_or_by_address_and_port(login, expected):
    hosts = [
        HostSpec(name="w", ssh="root@203.0.113.3", private="10.0.0.3"),
        HostSpec(name="x", ssh="203.0.113.3:2203"),
    ]
    found = SftpAddress.parse(f"sftp:{login}:/srv").among(hosts)
    assert (found and found.name) == expected


def test_the_settings_of_a_released_store_stay():
    """A host that finds other lines there forgets what it has stored."""
    found = remotes(BackupSpec(to="sftp:u@nas:/srv/"), "shop")
    assert found["RCLONE_CONFIG_STORE_SSH"] == "ssh -o BatchMode=yes -o ConnectTimeout=10 -p 22 u@nas"
    assert found["RCLONE_CONFIG_BACKUP_REMOTE"] == "store:/srv/shop"


@pytest.mark.parametrize("typed", ["root@nas:/srv", "sftp://root@nas/srv"])
def test_the_file_gets_the_spelling_of_a_login(typed):
    with pytest.raises(SpecError) as caught:
        load(f"name: shop\nmode: standalone\nhosts: [{{name: a, ssh: a}}]\nbackup: {{to: '{typed}'}}\n")
    assert "write sftp:root@nas:/srv" in caught.value.next


@pytest.mark.parametrize(
    ("every", "is_in_use", "copies"), [("1h", False, 38), ("1d", False, 15), ("1h", True, 2)]
)
def test_room_for_the_kept_snapshots(every, is_in_use, copies):
    assert store_needs(BackupSpec(to="/b", every=every), 1 << 30, is_in_use=is_in_use) == copies << 30
