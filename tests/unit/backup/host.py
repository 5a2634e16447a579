"""A host for tables of the backup script's functions: its folders, a store in a directory, and a clock."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from pathlib import Path

from tests.bash import call

HOUR, DAY = 3600, 86400
#: Wednesday, 10 June 2026, at 12:00 UTC
NOON = 1781092800
OWNER = "0123456789abcdef"
NAME = "01234567.a-6379"


def id_of(second: int) -> str:
    return f"{datetime.fromtimestamp(second, UTC):%Y%m%d-%H%M%S}"


def write(path: Path, content: str | bytes | dict = "") -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    if isinstance(content, dict):
        content = json.dumps(content) + "\n"
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    return path


class Host:
    def __init__(self, folder: Path) -> None:
        self.base, self.store, self.temp = folder / "host", folder / "store", folder / "temp"
        self.records, self.node = self.base / "backup", self.base / "6379"
        self.data, self.chain = self.node / "data", self.records / "chain-6379"
        for each in (self.store, self.temp, self.chain, self.data):
            each.mkdir(parents=True)
        write(self.node / "conf/managed.conf")
        write(self.node / "conf/gate.env", f"PORT=6379 GATE_USER= TLS_CA= CLI= SERVER={folder}/server\n")

    def run(self, code: str, *arguments: str, now: int = NOON + 60, **variables: object) -> tuple[int, str]:
        """Returns the status, and the output with the errors."""
        settings = {
            "BASE": self.base,
            "TEMP": self.temp,
            "PYTHON": "",  # `make PYTHON=...` puts this variable into the environment
            "RCLONE": Path(__file__).with_name("rclone.sh"),
            "FOLDER_STORE": self.store,
            "REDKEEP_TEST_NOW": now,
            "INSTALLATION": OWNER,
            "HOST": "a",
            "PORT": 6379,
            "MODE": "standalone",
            "PEERS": "",
            "SERVICE_USER": "",
            "SERVER_PID": "",
            "EVERY": HOUR,
            "KEEP_HOURLY": 2,
            "KEEP_DAILY": 2,
            "KEEP_WEEKLY": 1,
        }
        start = "export FOLDER_STORE REFUSED REFUSAL; exec 2>&1; oom_kills() { echo 0; }; "
        start += "trap 'kill -9 $SERVER_PID 2>/dev/null' EXIT\n"
        status, output = call("backup", start + code, *arguments, folder=self.base, **settings | variables)
        assert "unbound variable" not in output
        assert "command not found" not in output
        return status, output.strip()

    def add_backup(
        self,
        second: int,
        keys: int | None = 5,
        *,
        taken: int | None = None,
        name: str = NAME,
        **fields: object,
    ) -> str:
        """Stores a snapshot with the ID of ``second``. Without ``keys``, it has no proof."""
        id_ = id_of(second)
        time = f"{datetime.fromtimestamp(taken or second, UTC):%Y-%m-%dT%H:%M:%SZ}"
        receipt = {"id": id_, "name": name, "kind": "now" if second % 60 else "timer", "slots": "all"}
        receipt |= {"time": time, "bytes": 3, "sha256": "0", "installation": OWNER}
        write(self.store / id_ / f"{name}.rdb.gz", "rdb")
        write(self.store / id_ / f"{name}.json", receipt | fields)
        if keys is not None:
            proof = {"id": id_, "name": name, "proved": time, "keys": keys}
            write(self.store / id_ / f"{name}.proof.json", proof)
        return id_

    def add_chain(self, first: int, last: int, name: str = NAME, **fields: object) -> Path:
        folder = self.store / "chains" / name / id_of(first)
        write(folder / "chain.json", {"installation": OWNER} | fields)
        write(folder / f"0-9-{first}.aof.gz", "piece")
        write(folder / f"9-9-{last}.aof.gz", "piece")
        return folder

    def stored(self) -> set[str]:
        return {str(path.relative_to(self.store)) for path in self.store.rglob("*") if path.is_file()}

    def ids(self) -> set[str]:
        return {path.name for path in self.store.glob("2*")}
