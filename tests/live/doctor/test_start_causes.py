"""A real server refuses to start. Its words must lead to the right advice, and the printed commands must start it."""

import subprocess

import pytest

from redkeep.doctor.rulehelpers.startfailures import start_failure
from redkeep.model.doctor.nodedetails import ServerLog
from tests.live.servers import available, free_port, running

pytestmark = [pytest.mark.live, pytest.mark.quick("valkey*")]

SECRET = "s3cret-word"
#: The end of the log of the last good run. A server that fails early adds nothing to it.
EARLIER = ("7:M 24 Dec 2026 02:14:00.000 # Redis is now ready to exit, bye bye...",)


class Start:
    def __init__(self, binary, folder):
        self.binary, self.folder, self.file = binary, folder, folder / "redis.conf"

    def with_data(self, config, *command):
        with running(self.binary, self.folder, config) as server:
            client = server.client(single_connection_client=True)
            for words in command:
                client.execute_command(words)
            client.save()

    def fails(self, config, *options):
        self.file.write_text(f"{config}\n")
        argv = [self.binary.path, self.file, *options, "--port", str(free_port()), "--bind", "127.0.0.1"]
        result = subprocess.run(
            argv, cwd=self.folder, capture_output=True, text=True, timeout=60, check=False
        )
        assert result.returncode
        journal = tuple((result.stdout + result.stderr).splitlines())
        failure = start_failure(
            ServerLog("", EARLIER, "redis.service", config_file=str(self.file), journal=journal)
        )
        assert SECRET not in repr(failure)
        return failure

    def cured(self, failure, **options):
        assert failure.commands[:-1]
        subprocess.run(["sh", "-ec", "\n".join(failure.commands[:-1])], check=True)
        return running(self.binary, self.folder, self.file.read_text(), **options)


@pytest.fixture(params=available(), ids=str)
def start(request, tmp_path):
    return Start(request.param, tmp_path)


def test_comments_behind_settings_go_and_the_settings_stay(start):
    config = (
        f"maxmemory 1gb # limit\nrequirepass #{SECRET} #密码\nmasterauth 'a #b'\nappendfilename \"a #b\"  # c"
    )
    with start.cured(start.fails(config)) as server:
        settings = server.client(password=f"#{SECRET}").config_get("*")
    assert [settings[name] for name in ("maxmemory", "masterauth", "appendfilename")] == [
        str(1 << 30),
        "a #b",
        "a #b",
    ]


def test_the_lines_of_a_renamed_primary_follow_its_new_name(start):
    config = (
        f"sentinel monitor shop 127.0.0.1 {free_port()} 2\nsentinel auth-pass mymaster {SECRET}\n"
        "sentinel down-after-milliseconds mymaster 4000"
    )
    with start.cured(start.fails(config, "--sentinel"), sentinel=True) as server:
        assert server.client().sentinel_master("shop")["down-after-milliseconds"] == 4000
    assert f"auth-pass shop {SECRET}" in start.file.read_text()


def test_keys_of_a_high_database_are_loaded(start):
    start.with_data("databases 32", "SELECT 20", "SET a b")
    with start.cured(start.fails("")) as server:
        assert server.client(db=20).get("a") == "b"


def test_comments_leave_the_acl_file(start):
    (users := start.folder / "users.acl").write_text(f"# a\nuser app on >{SECRET} +@all\n  # b\n")
    with start.cured(start.fails(f"aclfile {users}")) as server:
        assert server.client("app", SECRET).ping()


def test_an_unknown_command_is_no_damage(start):
    start.with_data("appendonly yes", "SET a b")
    failure = start.fails('appendonly yes\nrename-command SET ""')
    assert "rename-command" in failure.advice
    assert "damaged" not in failure.advice
    assert not failure.commands[:-1]


def test_an_unknown_record_is_no_damage(start):
    start.with_data("rdbchecksum no", "SET unusual b")
    file = start.folder / "dump.rdb"
    file.write_bytes(file.read_bytes().replace(b"\x00\x07unusual", b"\x70\x07unusual"))
    assert "does not know" in start.fails("").advice


@pytest.mark.parametrize(
    ("config", "evidence", "advice"),
    [
        ("sentinel monitor m 127.0.0.1 1 2", "not in sentinel mode", "--sentinel"),
        (f'requirepass "{SECRET}', "Unbalanced quotes", "correct this line"),
        (f"masterauth {SECRET} more", "masterauth", "correct this line"),
        ("cluster-enabled yes\nreplicaof 127.0.0.1 1", "not allowed in cluster mode", "CLUSTER REPLICATE"),
        ("include /no/such.conf", "/no/such.conf", "Put it back"),
        ("aclfile /no/users.acl", "/no/users.acl", "Put it back"),
        ("aclfile /dev/null\nuser app on", "ACL file", "move the lines"),
        (
            "tls-port 1\ntls-cert-file /no.crt\ntls-key-file /no.key\ntls-auth-clients no",
            "/no.crt",
            "tls-key-file",
        ),
    ],
    ids=["mode", "quotes", "arguments", "replicaof", "include", "aclfile", "users", "tls"],
)
def test_causes_that_only_the_owner_can_remove(start, config, evidence, advice):
    failure = start.fails(config)
    assert evidence in failure.log_line
    assert advice in failure.advice
    assert not failure.commands[:-1]
