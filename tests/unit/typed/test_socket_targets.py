"""A Unix socket as users and their frameworks write it, and who may use one."""

import pytest

from redkeep.errors import UsageError
from redkeep.hosts.facts.socketaccess import parse
from redkeep.model.deploymentfile.load import load
from redkeep.model.engine.process import SocketAccess
from redkeep.model.typed.targets import parse_target
from redkeep.planning.hostfiles.unixsocket import requested_mode


@pytest.mark.parametrize(
    ("text", "password"),
    [
        ("/run/r.sock", ""),
        ("unix:/run/r.sock", ""),
        ("unix://run/r.sock", ""),
        ("unix://:se%2Fcret@/run/r.sock?db=1", "se/cret"),
        ("redis+socket:///run/r.sock?password=secret", "secret"),
    ],
)
def test_spellings(text, password):
    target = parse_target(text, sockets=True)
    assert (str(target), target.password) == ("unix:///run/r.sock", password)


@pytest.mark.parametrize("text", ["unix://", "/" + "a" * 200, "unix://:se/cret@/run/r.sock"], ids=len)
def test_a_wrong_socket_is_refused_without_its_password(text):
    with pytest.raises(UsageError) as error:
        parse_target(text, sockets=True)
    assert "cret" not in str(error.value)


@pytest.mark.parametrize("mode", ["770", "0770", "'0770'"])
def test_a_mode_is_octal_however_it_is_written(mode):
    text = f"mode: standalone\nhosts: [local]\nsettings: {{unixsocket: /run/r.sock, unixsocketperm: {mode}}}"
    assert requested_mode(load(text, "redkeep.yaml")) == "770"


@pytest.mark.parametrize(
    ("socket", "folder", "allowed", "expected"),
    [
        ("770", "2755 redis 10 redis 10", "redis web", SocketAccess("redis", "redis", 0o770)),
        ("777", "755 root 0 root 0", "redis web git", SocketAccess("redis", "redis", 0o777)),
        ("777", "750 redis 10 git 30", "redis git", SocketAccess("redis", "git", 0o770)),
        ("770", "700 redis 10 redis 10", "redis", SocketAccess("redis", "redis", 0o700)),
        ("770", "755 root 0 root 0", "redis web git", SocketAccess("redis", "redis", 0o770, ("git",))),
    ],
    ids=["group", "all", "group-of-the-folder", "closed-folder", "acl"],
)
def test_no_further_user_gets_in(socket, folder, allowed, expected):
    users = {"redis": "10 10", "web": "20 20 10", "git": "30 30"}
    lines = [f"user {name} {'yes' if name in allowed else 'no'} {ids}" for name, ids in users.items()]
    assert parse("\n".join([f"file {socket} redis 10 redis 10", f"file {folder}", *lines])) == expected
