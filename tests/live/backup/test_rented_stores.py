"""The backup script with a real S3 server, behind a front that has the rules of rented buckets."""

import http.client
import http.server
import json
import os
import re
import shutil
import subprocess
import threading
from urllib.parse import urlsplit

import pytest

from redkeep.backup.store import remotes
from redkeep.model.deploymentfile.sections import BackupSpec
from tests.live.backup.test_backup import Store, listens
from tests.live.backup.test_stores import installed
from tests.live.servers import downloaded, until

pytestmark = [pytest.mark.live, pytest.mark.timeout(900)]

BUCKET = "shop-backups"


class Front(http.server.BaseHTTPRequestHandler):
    """An HTTP proxy. It encrypts as SSE-KMS does, as far as a client sees: no ETag is an MD5."""

    protocol_version = "HTTP/1.1"

    def relay(self):
        front, url = self.server, urlsplit(self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        front.requests.append((self.command, url.query, len(body)))
        in_host = url.hostname.startswith(f"{BUCKET}.")
        region = re.search(r"Credential=\w+/\d+/([^/]+)/", self.headers["Authorization"])[1]
        if in_host != front.virtual_host or front.region not in ("", region):
            return self.send_error(403)
        if "uploadId" in url.query and self.command == "POST":
            body = swap_etags(body)
        server = http.client.HTTPConnection("127.0.0.1", front.store.port)
        path = (f"/{BUCKET}" if in_host else "") + url.path + (f"?{url.query}" if url.query else "")
        server.request(self.command, path, body, dict(self.headers))
        reply = server.getresponse()
        content = swap_etags(data) if b"ETag>" in (data := reply.read())[:2000] else data
        self.send_response(reply.status)
        for name, value in reply.getheaders():
            if name.lower() not in ("transfer-encoding", "content-length", "connection"):
                self.send_header(name, value.translate(SWAP) if name.lower() == "etag" else value)
        length = reply.getheader("Content-Length", "0") if self.command == "HEAD" else len(content)
        self.send_header("Content-Length", str(length))
        self.end_headers()
        self.wfile.write(content)
        return server.close()

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = relay

    def log_message(self, *arguments):
        pass


SWAP = str.maketrans("abcdef", "fedcba")


def swap_etags(xml):
    return re.sub(rb"[0-9a-f]{32}(?=[^<]*</ETag>)", lambda tag: tag[0].decode().translate(SWAP).encode(), xml)


class OpenStore(Store):
    """It checks no signature, because the front changes the path."""

    def start(self):
        address = f"127.0.0.1:{self.port}"
        options = ["serve", "s3", "--addr", address, "--etag-hash", "MD5", str(self.folder)]
        self.process = subprocess.Popen([downloaded("rclone"), *options], stderr=subprocess.DEVNULL)
        until(lambda: listens(self.port), what="the store")


@pytest.fixture
def front(tmp_path):
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Front, bind_and_activate=False) as server:
        server.request_queue_size = 64
        server.server_bind()
        server.server_activate()
        server.store, server.requests = OpenStore(tmp_path / "s3"), []
        server.virtual_host, server.region = True, ""
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()
        server.store.stop()


def script_for(front, folder, to, **keys):
    """Returns a function that runs shell text with the functions and the settings of the backup script."""
    password = subprocess.check_output([downloaded("rclone"), "obscure", "key"], text=True).strip()
    variables = {
        "HTTP_PROXY": f"http://127.0.0.1:{front.server_port}",
        "AWS_ACCESS_KEY_ID": "id",
        "AWS_SECRET_ACCESS_KEY": "secret",
        "RCLONE_CONFIG_BACKUP_PASSWORD": password,
    }
    installed(folder, to, variables, **keys)

    def run(text):
        start = f"BASE={folder}; . $BASE/bin/backup; . $BASE/backup/settings; TEMP=$(mktemp -d -p $BASE); "
        environment = {"PATH": os.environ["PATH"]}
        result = subprocess.run(["bash", "-c", start + text], env=environment, capture_output=True, text=True)
        assert result.returncode == 0, result.stderr
        return result.stdout

    run.password = password
    return run


@pytest.mark.parametrize(
    ("to", "keys", "virtual_host", "region"),
    [
        (f"http://{BUCKET}.oss-cn-beijing.aliyuncs.com/redis", {}, True, ""),
        (f"http://{BUCKET}.obs.cn-north-4.myhuaweicloud.com/redis", {}, True, "cn-north-4"),
        (f"http://{BUCKET}.tos-cn-beijing.volces.com/redis", {}, True, "cn-beijing"),
        (f"http://s3.example/{BUCKET}/redis", {"addressing": "virtual-host", "region": "east"}, True, "east"),
        (f"http://cos.ap-beijing.myqcloud.com/{BUCKET}/redis", {"addressing": "path"}, False, ""),
    ],
)
def test_an_encrypted_bucket_stores_small_and_large_files(front, tmp_path, to, keys, virtual_host, region):
    front.virtual_host, front.region = virtual_host, region
    run = script_for(front, tmp_path, to, **keys)
    for size in (100, 6 << 20):
        (file := tmp_path / "file").write_bytes(os.urandom(size))
        run(f"upload 1/{size} {size} <{file} || store_failed; store cat backup:1/{size} | cmp - {file}")
    run(f"store_file {file} 1/receipt || store_failed")
    assert len(list((front.store.bucket / "redis/shop/1").iterdir())) == 3


def test_the_parts_of_a_large_snapshot_are_large_enough(front, tmp_path):
    run = script_for(front, tmp_path, f"http://{BUCKET}.cos.ap-beijing.myqcloud.com/redis")
    run(f"head -c 30M /dev/zero | upload 1/large {100 << 30} || store_failed")
    assert max(size for _, query, size in front.requests if "partNumber" in query) * 10_000 > 200 << 30


@pytest.mark.parametrize("count", [60, 400])
def test_a_listing_needs_requests_only_for_pages_and_for_changed_files(front, tmp_path, count):
    run = script_for(front, tmp_path, f"http://{BUCKET}.cos.ap-beijing.myqcloud.com/redis")

    def put(names, keys):
        shutil.rmtree(plain := tmp_path / "plain", ignore_errors=True)
        for name in names:
            (plain / name).mkdir(parents=True)
            start = {"id": name, "name": "h-1"}
            (plain / name / "h-1.rdb.gz").write_text("x")
            (plain / name / "h-1.json").write_text(json.dumps(start | {"bytes": 1}) + "\n")
            (plain / name / "h-1.proof.json").write_text(json.dumps(start | {"keys": keys}) + "\n")
        local = remotes(BackupSpec(to=f"{front.store.bucket}/redis"), "shop")
        local["RCLONE_CONFIG_BACKUP_PASSWORD"] = run.password
        subprocess.run(
            [downloaded("rclone"), "--config", "/dev/null", "copy", plain, "backup:"], env=local, check=True
        )

    def listed():
        front.store.stop()  # it caches listings
        front.store.start()
        front.requests.clear()
        return sorted(run("list").splitlines())

    names = [f"20260101-{number:06}" for number in range(count)]
    put(names, 7)
    first = listed()
    assert len(first) == 2 * count
    assert listed() == first
    assert len(front.requests) <= 3 * count // 1000 + 16
    put(names[:1], 8)
    shutil.rmtree(front.store.bucket / "redis/shop" / names[1])
    (front.store.bucket / "redis/shop" / names[2] / "h-1.json.bin").write_bytes(b"x" * 100)
    for _ in range(2):
        now = listed()
        assert len(front.requests) <= 30
        assert json.dumps({"id": names[0], "name": "h-1", "keys": 8}) in now
        assert json.dumps({"unreadable": f"{names[2]}/h-1.json"}) in now
        assert names[1] not in str(now)


@pytest.mark.parametrize(("order", "expected"), [("sort", "1/a;1;t 0"), ("cat", "1/a;1;t 2/b;1;t 1")])
def test_only_a_sorted_listing_ends_at_the_chains(front, tmp_path, order, expected):
    run = script_for(front, tmp_path, "/unused")
    chains = f"seq -f 'chains/a/%g.gz;1;t' 2000 | {order}"
    printed = run(f"until_chains < <(echo '1/a;1;t'; {chains}; echo '2/b;1;t'); echo $?")
    assert printed.split() == expected.split()
