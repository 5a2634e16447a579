"""Old servers as owners have them: in a container, with a module, or behind a cloud's proxy."""

import re
import shutil
import ssl
import subprocess
from contextlib import ExitStack
from dataclasses import replace

import pytest

from redkeep.migrate.replication import tunnel
from redkeep.wire.tls import tls_context
from tests.live.doctor.test_rules_access import _MODULE
from tests.live.migrate.managed import SERVICES, Service, proxy
from tests.live.migrate.test_guards import OLD, attempt, fill
from tests.live.migrate.test_migrate import migrate
from tests.live.servers import free_port, running, until

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


def test_a_configuration_that_is_a_mounted_file(empty, tmp_path):
    if subprocess.run(["unshare", "-m", "true"], check=False).returncode:
        pytest.skip("cannot make a mount namespace")
    container = tmp_path / "container"
    container.write_text(
        f"""#!/bin/sh\nexec unshare -m sh -c 'mount --bind $0 $0 && exec {OLD.path} $0' "$1"\n"""
    )
    container.chmod(0o755)
    with running(replace(OLD, path=str(container)), tmp_path / "old", "repl-diskless-sync-delay 0\n") as old:
        client = fill(old)
        migrate(empty, f"127.0.0.1:{old.port}")
        assert "cannot save its configuration" in attempt(empty, "--cut-over").ok().transcript
        empty.admin(empty.port).set("order", 1)
        migrate(empty, "--back")
        assert client.incr("order") == 2
        migrate(empty, "--cut-over")
        assert migrate(empty, "--finish")["blocked"] == "all"


def test_a_user_default_that_is_off_is_a_difference(empty, tmp_path):
    with running(OLD, tmp_path) as old:
        client = old.client()
        client.execute_command("ACL SETUSER admin on >a4f09c1be77d4c55 ~* &* +@all")
        client.execute_command("ACL SETUSER default off")
        result = attempt(empty, f"redis://admin:a4f09c1be77d4c55@127.0.0.1:{old.port}")
        attempt(empty, "--cancel")
    assert "user default: cannot log in on the old server" in " ".join(result.transcript.split())


def test_a_second_source_is_saved_by_the_printed_command(empty, tmp_path):
    empty.admin(empty.port).set("first", "source")
    with running(OLD, tmp_path) as old:
        attempt(empty, f"127.0.0.1:{old.port}").error(
            4, f"redis-cli -h 127.0.0.1 -p {old.port} --rdb old.rdb"
        )


def test_the_printed_commands_save_every_primary_of_a_cluster(empty, tmp_path):
    empty.admin(empty.port).set("first", "source")
    with ExitStack() as stack:
        nodes = [
            stack.enter_context(running(OLD, tmp_path / str(n), "cluster-enabled yes\n")) for n in range(2)
        ]
        first, second = (node.client() for node in nodes)
        first.execute_command("CLUSTER", "ADDSLOTS", *range(8000))
        second.execute_command("CLUSTER", "ADDSLOTS", *range(8000, 16384))
        first.execute_command("CLUSTER", "MEET", "127.0.0.1", nodes[1].port)
        until(
            lambda: all(
                "cluster_state:ok" in str(each.execute_command("CLUSTER", "INFO")) for each in (first, second)
            )
        )
        advice = attempt(empty, f"127.0.0.1:{nodes[0].port}").error(4, "has keys already")[2]
    saved = re.findall(r"-p (\d+) --rdb (\S+\.rdb)", advice)
    assert {int(port) for port, _ in saved} == {node.port for node in nodes}
    assert (
        re.findall(r"rescue redis (\S+)", advice) == [file for _, file in saved] == ["old-1.rdb", "old-2.rdb"]
    )


@pytest.mark.skipif(not shutil.which("gcc"), reason="no gcc here")
def test_a_module_that_no_key_uses(empty, tmp_path):
    build = ["gcc", "-shared", "-fPIC", "-w", "-xc", "-o", tmp_path / "m.so", "-"]
    subprocess.run(build, input=_MODULE.replace("system", "search"), text=True, check=True)
    with running(OLD, tmp_path, f"loadmodule {tmp_path}/m.so\n") as old:
        fill(old)
        for step in (f"127.0.0.1:{old.port}", "--cut-over", "--finish"):
            migrate(empty, step)
    assert empty.admin(empty.port).dbsize() == 200


@pytest.mark.parametrize("reply", ["-ERR unknown command 'MEMORY'", "$-1"])
def test_a_proxy_without_memory_usage_or_tracking(empty, tmp_path, reply):
    service = Service({**SERVICES["tencent"].replies, "memory": reply})
    with running(OLD, tmp_path, 'rename-command MEMORY ""\n') as old, proxy(service, old.port) as port:
        client, new = fill(old, 20), empty.admin(empty.port)
        client.rpush("queue", *range(3000))
        client.set("large", "x" * 600_000)
        for step in (f"127.0.0.1:{port}", "--cut-over", "--finish"):
            migrate(empty, step)
        assert (new.dbsize(), new.lrange("queue", 0, -1), new.strlen("large")) == (
            22,
            client.lrange("queue", 0, -1),
            600_000,
        )


def test_a_proxy_that_lists_all_shards_at_its_own_address(empty, tmp_path):
    port = free_port()
    nodes = "".join(
        f"{str(number) * 40} 127.0.0.1:{port}@1 {'myself,' * (not number)}master - 0 0 {number} connected {slots}\n"
        for number, slots in enumerate(("0-5000", "5001-10000", "10001-16383"))
    )
    service = Service(
        {**SERVICES["tencent"].replies, "cluster nodes": f"${len(nodes)}\r\n{nodes}"}, poses_as_cluster=True
    )
    with running(OLD, tmp_path) as old, proxy(service, old.port, port):
        old.client().mset({f"k{number}": number for number in range(100)})
        assert migrate(empty, f"127.0.0.1:{port}")["keys"] == 100
        assert migrate(empty, "--cut-over")["keys"] == empty.admin(empty.port).dbsize() == 100


def test_a_python_without_cas_of_its_own_trusts_those_of_the_system(monkeypatch, tmp_path):
    trusted = tls_context(None).get_ca_certs()
    if not trusted:
        pytest.skip("this system has no CAs")
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):
        monkeypatch.setenv(name, str(tmp_path / "missing"))
    assert tls_context(None).get_ca_certs()


def test_the_tunnel_is_not_strict_about_a_private_ca(monkeypatch):
    as_in_python_3_13 = ssl.create_default_context()
    as_in_python_3_13.verify_flags |= ssl.VERIFY_X509_STRICT
    monkeypatch.setattr(ssl, "create_default_context", lambda cafile: as_in_python_3_13)
    assert not tunnel.tls_context({"ca": "ca.crt", "cert": ""}).verify_flags & ssl.VERIFY_X509_STRICT
