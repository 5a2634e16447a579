"""``rescue redis --into`` with files that have data of modules."""

import pytest

from tests.cli import Redkeep
from tests.live.engine.test_modules import MODULE_ID
from tests.live.servers import available, running

from .test_redis_hostile import _encoded_module_id

pytestmark = pytest.mark.live


def snapshot(record=b""):
    return b"REDIS0009\x00\x05plain\x011" + record + b"\xff" + bytes(8)


def appended(*words):
    return snapshot() + b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in words)


FILES = {
    "key": ("dump.rdb", snapshot(b"\x07\x03doc" + MODULE_ID + b"\x05\x02{}\x00"), "ReJSON-RL (1)"),
    "index": ("dump.rdb", snapshot(b"\xf7" + MODULE_ID + b"\x02\x02\x02\x01\x00"), "outside keys"),
    "command": ("appendonly.aof", appended(b"_FT._CREATEIFNX", b"books"), "books"),
    "moved key": (
        "appendonly.aof",
        appended(b"RESTORE-ASKING", b"doc", b"0", b"\x07" + MODULE_ID),
        "RESTORE (1)",
    ),
    "unused module": ("dump.rdb", snapshot(b"\xf7" + MODULE_ID + b"\x02\x02\x02\x00\x00"), ""),
    "vector set": (
        "appendonly.aof",
        appended(b"RESTORE", b"v", b"0", b"\x07" + _encoded_module_id("vectorset")),
        "",
    ),
}


@pytest.mark.parametrize(("name", "content", "named"), FILES.values(), ids=FILES)
def test_data_of_modules_is_left_out_only_with_allow_loss(tmp_path, name, content, named):
    (tmp_path / name).write_bytes(content)
    with running(available()[0], tmp_path / "target") as target:
        run, words = (
            Redkeep(tmp_path),
            ["rescue", "redis", name, "--into", f"redis://127.0.0.1:{target.port}", "--json"],
        )
        if named:
            run(*words).error(4, named, "--allow-loss")
            assert target.client().dbsize() == 0
            words.append("--allow-loss")
        report = run(*words).json
        assert (report["complete"], target.client().dbsize()) == (not named, 1)
        assert named in str(report["notes"])
