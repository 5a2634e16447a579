"""The seconds around a crash that the stored writes do not claim."""

import subprocess
import time

from redkeep.hostscripts import script


def test_a_slow_upload_gives_up_no_second_after_the_restart(tmp_path):
    started = int(time.time()) - 100
    base, asked = started - 30, started + 5
    files = tmp_path / "appendonlydir"
    files.mkdir()
    (files / "appendonly.aof.manifest").write_text("file appendonly.aof.1.base.rdb seq 1 type b\n")
    (files / "appendonly.aof.1.base.rdb").write_bytes(
        b"REDIS0010\xfa\x05ctime\xc2" + base.to_bytes(4, "little")
    )
    (tmp_path / "backup").write_text(script("backup"))
    info = f"# Server\nrun_id:1\nserver_time_usec:{asked}999999\nuptime_in_seconds:{asked - started}\n"
    command = f'. ./backup; note_restart . . "$1" {asked}'
    subprocess.run(["bash", "-c", command, "bash", info], cwd=tmp_path, check=True)
    assert (tmp_path / "unwritten").read_text() == f"{base} {started - 1}\n"
