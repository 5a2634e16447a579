"""Redkeep as users install it: outside the checkout, without extras, and used by a user that is not root."""

from __future__ import annotations

import io
import json
import os
import shlex
import shutil
import subprocess
import sys
import tarfile
import tempfile
import zipfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.cli import CliResult
from tests.rescue import databases, disks, olddisk
from tests.rescue.test_postgres import NOBODY_ID, postgres

pytestmark = pytest.mark.live

UV = Path(sys.executable).with_name("uv")


class User:
    """A user with an empty home folder: nobody if root runs the tests, else the current user."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.ids = {"user": NOBODY_ID, "group": NOBODY_ID, "extra_groups": []} if os.geteuid() == 0 else {}
        inherited = {
            k: v for k, v in os.environ.items() if not k.startswith(("PYTHON", "XDG_", "VIRTUAL_ENV"))
        }
        self.environment = inherited | {
            "HOME": str(home),
            "PATH": f"{home}/.local/bin:/usr/bin:/bin:/usr/sbin",
        }
        (home / ".local/bin").mkdir(parents=True)

    def python(self) -> str:
        """Returns a Python that this user may run. Root's own may be in root's home folder."""
        for python in (os.path.realpath(sys.executable), "/usr/bin/python3"):
            with suppress(OSError):
                if self(python, "-c", "import sys; sys.exit(sys.version_info < (3, 15))").status == 0:
                    return python
        pytest.skip("needs a Python 3.15 that other users may run")

    def own_home(self) -> None:
        if self.ids:
            subprocess.run(["chown", "-hR", f"{NOBODY_ID}:{NOBODY_ID}", self.home], check=True)

    def __call__(self, *command: str | Path, **variables: str) -> CliResult:
        result = subprocess.run(
            command,
            cwd=self.home,
            env=self.environment | variables,
            capture_output=True,
            timeout=400,
            **self.ids,
        )
        stdout, stderr = (data.decode(errors="surrogateescape") for data in (result.stdout, result.stderr))
        return CliResult(tuple(map(str, command[1:])), result.returncode, stdout, stderr)


@pytest.fixture
def user() -> Iterator[User]:
    with tempfile.TemporaryDirectory(
        prefix="redkeep-user-"
    ) as home:  # pytest's folders are closed to other users
        user = User(Path(home))
        user.own_home()
        yield user


def build_wheel(root: Path, folder: Path) -> Path:
    subprocess.run(
        [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder], cwd=root, check=True
    )
    (wheel,) = folder.glob("*.whl")
    return wheel


def use_demo_and_rescue(user: User) -> None:
    user("redkeep", "demo", "--once", "--mode", "standalone").ok()
    assert user("redkeep", "rescue", "inspect", "disk", "--json").json["sites"]
    user("redkeep", "rescue", "extract", "disk", "bundle").ok()
    user("redkeep", "rescue", "plan", "bundle").ok()
    assert "proxy_pass" in "".join(f.read_text() for f in (user.home / "rebuild").rglob("*.conf"))
    assert "100 keys" in user("redkeep", "rescue", "redis", "bundle").ok().text
    archive = user("redkeep", "rescue", "tar", "bundle", "/etc/redis.conf").ok().stdout
    with tarfile.open(fileobj=io.BytesIO(archive.encode(errors="surrogateescape"))) as files:
        assert "etc/redis.conf" in files.getnames()
    assert "tccli" in user("redkeep", "rescue", "runbook", "--cloud", "tencent").ok().stdout


def dump_databases(user: User, tmp_path: Path) -> None:
    disks.need("bwrap", "mariadbd")
    databases.mysql55_data("clean", user.home / "mysql/data")
    user.own_home()
    assert (
        user("redkeep", "rescue", "mysql", "mysql/data", "--out", "mysql-dump", "--json")
        .ok()
        .json["complete"]
    )
    with postgres(tmp_path / "installed", "shop") as server:
        server.psql("CREATE TABLE orders AS SELECT generate_series(1, 7);")
        server.kill()
        shutil.copytree(server.data, user.home / "postgres")
    user.own_home()
    report = user("redkeep", "rescue", "postgres", "postgres", "--out", "postgres-dump", "--json").ok().json
    assert [table["rows"] for schema in report["schemas"] for table in schema["tables"]] == [7]


def test_the_wheel_has_all_files_and_works_without_extras(root: Path, user: User, tmp_path: Path) -> None:
    wheel = build_wheel(root, tmp_path)
    with zipfile.ZipFile(wheel) as archive:
        packaged = {name for name in archive.namelist() if name.startswith("redkeep/")}
    source = root / "src"
    files = {path.relative_to(source) for path in (source / "redkeep").rglob("*") if path.is_file()}
    assert packaged == {str(path) for path in files if "__pycache__" not in path.parts}

    # To save downloads, the current user installs, and shares the servers that it has.
    venv = user.home / "venv"
    subprocess.run([UV, "venv", "--quiet", "--python", user.python(), venv], check=True)
    subprocess.run([UV, "pip", "install", "--quiet", "--link-mode=copy", "--python", venv, wheel], check=True)
    (user.home / ".local/bin/redkeep").symlink_to(venv / "bin/redkeep")
    cache = Path("/var/cache" if user.ids else os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    for server in cache.glob("redkeep/programs/valkey-*"):
        shutil.copytree(server, user.home / ".cache/redkeep/programs" / server.name, symlinks=True)
    olddisk.clean(user.home / "disk")
    user.own_home()
    use_demo_and_rescue(user)
    dump_databases(user, tmp_path)


@pytest.mark.timeout(900)
def test_uv_tool_installs_from_a_git_url_and_its_hint_adds_a_library(root: Path, user: User) -> None:
    """The user installs and downloads everything. git has the last commit, not the changes after it."""
    subprocess.run(
        ["git", "clone", "--quiet", "--single-branch", root.as_uri(), user.home / "clone"], check=True
    )
    shutil.copy(UV, user.home / ".local/bin")
    olddisk.clean(user.home / "disk")
    alerts = {"to": [{"env": "MAIL_URL"}]}
    (user.home / "redkeep.yaml").write_text(
        json.dumps({"mode": "standalone", "hosts": ["local"], "alerts": alerts})
    )
    user.own_home()
    user.environment["UV_PYTHON"] = user.python()
    url = f"git+file://{user.home}/clone"
    user("uv", "tool", "install", url).ok()
    user("redkeep", "demo", "--once", "--mode", "standalone").ok()

    mail = {"MAIL_URL": "mailto://127.0.0.1:1?from=a@example.com&to=b@example.com"}
    user("redkeep", "watch", "--test", **mail).error(1, "the message was not delivered")
    (user.home / "rules.yar").write_text("rule never { condition: false }")
    _, _, hint = user("redkeep", "rescue", "inspect", "disk", "--yara", "rules.yar").error(
        1, "needs the Python library yara"
    )
    assert hint == f"uv tool install --with yara-python {url}"
    user(*shlex.split(hint)).ok()
    user(user.home / ".local/share/uv/tools/redkeep/bin/python", "-c", "import yara").ok()
