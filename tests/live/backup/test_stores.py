"""What the real rclone sends to the clouds' stores, seen by a proxy on loopback, and to a real sshd."""

import http.server
import os
import re
import subprocess
import threading

import pytest

from redkeep.backup.store import remotes
from redkeep.hostscripts import script
from redkeep.model.deploymentfile.sections import BackupSpec
from tests.live.servers import downloaded
from tests.live.sshd import Sshd, keygen

pytestmark = [pytest.mark.live]


@pytest.fixture(scope="module")
def proxy():
    requests = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            region = re.search(r"Credential=\w+/\d+/([^/]+)/", self.headers["Authorization"])[1]
            requests.append((self.headers["Host"], self.path, region))
            self.send_error(403)

        do_HEAD = do_GET

        def log_message(self, *arguments):
            pass

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}", requests
        server.shutdown()


def installed(folder, to, variables, **keys):
    """Returns the backup script with settings for this store."""
    settings = {"BACKUP_KEY": "key", "RCLONE": downloaded("rclone"), "INSTALLATION": "a", "HOST": "h"}
    settings |= remotes(BackupSpec(to=to, **keys), "shop") | variables
    (folder / "backup").mkdir()
    (folder / "backup/settings").write_text("".join(f"export {k}='{v}'\n" for k, v in settings.items()))
    (folder / "bin").mkdir()
    (folder / "bin/backup").write_text(script("backup"))
    return ["bash", str(folder / "bin/backup")]


@pytest.mark.parametrize(
    ("to", "host", "region"),
    [
        ("s3:http://s3.eu-west-1.amazonaws.com/b/redis", "b.s3.eu-west-1.amazonaws.com", "eu-west-1"),
        ("http://b.s3.cn-north-1.amazonaws.com.cn/redis", "b.s3.cn-north-1.amazonaws.com.cn", "cn-north-1"),
        ("s3:http://b-125.cos.ap-shanghai.myqcloud.com/redis", "b-125.cos.ap-shanghai.myqcloud.com", ""),
        ("s3:http://cos.ap-shanghai.myqcloud.com/b-125/redis", "b-125.cos.ap-shanghai.myqcloud.com", ""),
        (
            "s3:http://cos-internal.ap-beijing.tencentcos.cn/b-1/redis",
            "b-1.cos-internal.ap-beijing.tencentcos.cn",
            "",
        ),
        (
            "http://b.oss-cn-beijing-internal.aliyuncs.com/redis/",
            "b.oss-cn-beijing-internal.aliyuncs.com",
            "",
        ),
        ("http://b.cn-beijing.oss.aliyuncs.com/redis", "b.cn-beijing.oss.aliyuncs.com", ""),
        ("s3:http://s3.oss-cn-beijing.aliyuncs.com/b/redis", "b.s3.oss-cn-beijing.aliyuncs.com", ""),
        (
            "http://b.obs.cn-north-4.myhuaweicloud.com/redis",
            "b.obs.cn-north-4.myhuaweicloud.com",
            "cn-north-4",
        ),
        (
            "s3:http://obs.cn-east-3.myhuaweicloud.com/b/redis",
            "b.obs.cn-east-3.myhuaweicloud.com",
            "cn-east-3",
        ),
        ("http://b.tos-cn-beijing.volces.com/redis", "b.tos-s3-cn-beijing.volces.com", "cn-beijing"),
        (
            "s3:http://tos-s3-cn-shanghai.ivolces.com/b/redis",
            "b.tos-s3-cn-shanghai.ivolces.com",
            "cn-shanghai",
        ),
    ],
)
def test_requests_name_the_bucket_in_the_host_and_the_right_region(proxy, tmp_path, to, host, region):
    url, requests = proxy
    requests.clear()
    to, host = (re.sub(r"\bb\b", "bucket", text) for text in (to, host))
    variables = {
        "HTTP_PROXY": url,
        "NO_PROXY": "",
        "AWS_ACCESS_KEY_ID": "id",
        "AWS_SECRET_ACCESS_KEY": "secret",
    }
    command = [*installed(tmp_path, to, variables), "list"]
    subprocess.run(command, env={"PATH": os.environ["PATH"]}, capture_output=True, check=False)
    assert {request[0] for request in requests} == {host}
    assert all(re.search("redis(/|%2F)shop", path) for _, path, _ in requests), requests
    assert not region or {request[2] for request in requests} == {region}


@pytest.mark.quick
@pytest.mark.parametrize(
    "to", ["s3:https://cos.ap-shanghai.myqcloud.com", "https://s3.amazonaws.com/", "s3://b"]
)
def test_an_address_without_a_bucket_or_an_endpoint_is_refused(to):
    with pytest.raises(ValueError, match="not a valid backup location"):
        BackupSpec(to=to)


@pytest.mark.skipif(os.geteuid() != 0, reason="sshd needs root")
def test_three_shards_list_an_sftp_store_within_the_default_limits_of_sshd(tmp_path):
    sshd = Sshd(tmp_path / "sshd", ("Subsystem sftp internal-sftp",)).start()
    try:
        key = keygen(tmp_path / "key")
        sshd.authorized.write_text(key.with_suffix(".pub").read_text())
        (tmp_path / "path").mkdir()
        options = f"-F /dev/null -i {key} -o UserKnownHostsFile=/dev/null -o StrictHostKeyChecking=no"
        (tmp_path / "path/ssh").write_text(f'#!/bin/sh\nexec /usr/bin/ssh {options} "$@"\n')
        (tmp_path / "path/ssh").chmod(0o755)
        path = {"PATH": f"{tmp_path}/path:{os.environ['PATH']}"}
        command = installed(tmp_path, f"sftp:root@127.0.0.1:{sshd.port}:{tmp_path}/store", path)
        for hour in range(36):
            (tmp_path / f"plain/20260101-{hour:02}0000").mkdir(parents=True)
            (tmp_path / f"plain/20260101-{hour:02}0000/h-1.json").write_text('{"id": 1}\n')
        rclone = downloaded("rclone")
        password = subprocess.check_output([rclone, "obscure", "key"], text=True).strip()
        local = remotes(BackupSpec(to=f"{tmp_path}/store"), "shop") | {
            "RCLONE_CONFIG_BACKUP_PASSWORD": password
        }
        subprocess.run(
            [rclone, "--config", "/dev/null", "copy", tmp_path / "plain", "backup:"], env=local, check=True
        )
        shards = [subprocess.Popen([*command, "list"], stdout=subprocess.PIPE, text=True) for _ in range(3)]
        assert [shard.communicate()[0].count('{"id": 1}') for shard in shards] == [36] * 3
        assert "MaxStartups" not in (tmp_path / "sshd/sshd.log").read_text()
    finally:
        sshd.stop()
