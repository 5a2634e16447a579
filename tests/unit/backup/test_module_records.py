"""The modules in receipts, and the traces of modules in files."""

import json
import subprocess

import pytest
from tests.unit.backup.host import write

from redkeep.backup.backups import complete_backups, unreadable_backups
from redkeep.backup.modules import require_names
from redkeep.errors import DamagedRecord, NewerRecord, RefusedError
from redkeep.hostscripts import script
from redkeep.keys.moduledata import traces_in_files
from redkeep.model.modules.installed import BUILT_IN, LoadedModule

ID = "20261224-140305"
RECEIPT = {"id": ID, "name": "a-6379", "kind": "now", "slots": "all", "time": "2026-12-24T14:03:05Z"}
RECEIPT |= {"bytes": 1, "sha256": "", "installation": "0", "version": 1}


def encoded(*commands):
    return "".join(
        f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
        for words in map(str.split, commands)
    ).encode()


def recorded(folder, names, configured=True):
    write(folder / "6379/conf/modules.conf", "loadmodule /a.so\n" * configured)
    (folder / "backup").write_text(script("backup"))
    (folder / "receipt").write_text(json.dumps(RECEIPT) + "\n")
    info = "# Server\nrun_id:1\n" + "".join(f"module:name={name},ver=7,api=1\n" for name in names)
    subprocess.run(
        ["bash", "-c", '. ./backup; BASE=. PORT=6379; record_modules receipt "$1"', "bash", info],
        cwd=folder,
        check=True,
    )
    return json.loads((folder / "receipt").read_text())


def test_only_a_receipt_with_modules_has_the_higher_format(tmp_path):
    assert recorded(tmp_path, BUILT_IN) == RECEIPT
    assert recorded(tmp_path, ["built-in-later"], configured=False) == RECEIPT
    names = ["ReJSON", 'o/d"d &']
    receipt = recorded(tmp_path, [*names, *BUILT_IN])
    (backup,) = complete_backups([receipt])
    assert (receipt["version"], backup.modules[0]) == (2, LoadedModule("ReJSON", 7))
    require_names(backup.modules, names, "")
    with pytest.raises(RefusedError, match="ReJSON"):
        require_names(backup.modules, names[1:], "")


@pytest.mark.parametrize(
    ("fields", "error"),
    [({"modules": "bf"}, DamagedRecord), ({"modules": 1}, DamagedRecord), ({"version": 3}, NewerRecord)],
)
def test_a_receipt_with_unreadable_modules_is_refused(fields, error):
    assert isinstance(unreadable_backups([RECEIPT | fields])[ID], error)


def test_files_without_a_record_show_their_modules(tmp_path):
    key = b"\x07\x01k" + bytes.fromhex("8145e25238df912c03") + b"\x05\x02{}\x00"
    (tmp_path / "rdb").write_bytes(b"REDIS0009" + key + b"\xff" + bytes(8))
    (tmp_path / "aof").write_bytes(encoded("SELECT 0", "SET ab.c d", "BF.ADD b x"))
    assert traces_in_files(tmp_path / "rdb", tmp_path / "aof") == {"ReJSON-RL", "BF.ADD"}
