"""A lab host that runs the service of ``redkeep watch --install`` for a deployment on the other hosts."""

from __future__ import annotations

import json
import shutil
import sys
import sysconfig
from pathlib import Path
from typing import Any

import redkeep
from tests.lab import Lab
from tests.lab.site import NAME, Site

UNIT = f"redkeep-watch-{NAME}"
#: The host's own Python is too old for Redkeep.
PYTHON = Path("/opt/python/bin/python3")
_RECEIVER = """
import http.server
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        with open("/root/messages", "ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])) + b"\\n")
        self.send_response(200)
        self.end_headers()
http.server.HTTPServer(("127.0.0.1", 8000), Handler).serve_forever()
"""


def _copy_python(prefix: Path) -> Path:
    """Copies the Python that runs the tests, with its shared libraries. Returns its folder for packages."""
    standard = Path(sysconfig.get_path("stdlib"))
    left_out = shutil.ignore_patterns("test", "site-packages", "config-*")
    shutil.copytree(standard, prefix / "lib" / standard.name, ignore=left_out)
    for library in standard.parent.glob("*.so*"):
        shutil.copy(library, prefix / "lib", follow_symlinks=False)
    (prefix / "bin").mkdir()
    shutil.copy(sys.executable, prefix / "bin" / PYTHON.name)
    return prefix / "lib" / standard.name / "site-packages"


class Watcher:
    """Runs the watch service on one host. ``site`` must be deployed with ``alerts: {to: [{env: SHOP_ALERTS}]}``."""

    def __init__(self, lab: Lab, site: Site, host: str) -> None:
        self._lab, self.host = lab, host
        self.root = lab.root_of(host)
        packages = _copy_python(self.root / PYTHON.parents[1].relative_to("/"))
        shutil.copytree(
            sysconfig.get_path("purelib"),
            packages,
            dirs_exist_ok=True,
            ignore=shutil.ignore_patterns("mypy*", "ruff*", "*.pth", "uv", "uv-*"),
        )
        shutil.copytree(Path(redkeep.__file__).parent, packages / "redkeep")
        shutil.copytree(site.run.folder / "home/.ssh", self.root / "root/.ssh", dirs_exist_ok=True)
        shutil.copy(lab.ssh.key, self.root / "root/.ssh/lab")
        config = self.root / "root/.ssh/config"
        config.write_text(config.read_text().replace(str(lab.ssh.key), "/root/.ssh/lab"))
        shutil.copytree(site.run.folder / ".redkeep", self.root / "root/.redkeep")
        shutil.copy(site.run.file, self.root / "root/redkeep.yaml")
        (self.root / "root/receiver.py").write_text(_RECEIVER)
        self.exec("systemd-run -q --unit=receiver python3 /root/receiver.py")

    def exec(self, command: str, *, check: bool = True) -> str:
        return str(self._lab.exec(self.host, command, check=check, timeout=120).stdout)

    def redkeep(self, arguments: str) -> str:
        command = f"cd /root && SHOP_ALERTS=json://127.0.0.1:8000 {PYTHON} -m redkeep {arguments}"
        return self.exec(f"{command} || {{ journalctl -q -o cat -n 40 -u {UNIT}; false; }}")

    @property
    def messages(self) -> list[dict[str, Any]]:
        """Leaves out the messages about kept copies, which come whenever a host has written its record."""
        file = self.root / "root/messages"
        messages = [json.loads(line) for line in file.read_text().splitlines()] if file.exists() else []
        return [message for message in messages if "some writes may be missing" not in message["title"]]

    @property
    def output(self) -> str:
        return self.exec(f"journalctl -q -o cat -u {UNIT}")

    @property
    def pid(self) -> str:
        return self.exec(f"systemctl show -P MainPID {UNIT}").strip()
