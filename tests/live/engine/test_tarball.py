"""Building servers from real sources, and refusing unsuitable sources and machines."""

from __future__ import annotations

import io
import os
import shlex
import shutil
import subprocess
import tarfile
from dataclasses import replace
from pathlib import Path

import pytest

from redkeep.errors import EngineError
from redkeep.hosts.local import LocalHost
from redkeep.hostscripts import invocation
from redkeep.install import installers
from redkeep.install.archive import read_archive
from redkeep.install.installation import install_folder
from redkeep.model.engine.versions import EngineRequest, Version
from redkeep.model.topology import HostFacts
from tests.live.engine_help import facts_of, replace_tools
from tests.live.server_sources import cache_folder, debian_redis, redislite
from tests.live.servers import available
from tests.source_mirror import future_valkey

pytestmark = pytest.mark.live
needs_compiler = pytest.mark.skipif(
    not (shutil.which("cc") and shutil.which("make")), reason="needs cc and make"
)

HAS_OPENSSL = Path("/usr/include/openssl/ssl.h").exists()
OLD_COMPILER = (
    '#!/bin/sh\n[ "$1" = --version ] && echo "gcc (GCC) 4.8.5 20150623 (Red Hat 4.8.5-44)" && exit\nexit 1\n'
)


@pytest.fixture
def host() -> LocalHost:
    return LocalHost()


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty home folder to install engines in."""
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (tmp_path / "home").mkdir()
    return tmp_path / "home"


def source_archive(path: Path, version: str, makefile: str, *, flavor: str = "REDIS") -> Path:
    files = {
        "src/version.h": f'#define {flavor}_VERSION "{version}"\n',
        "src/server.c": "int main(void) { return 0; }\n",
        "Makefile": makefile,
    }
    with tarfile.open(path, "w:gz") as archive:
        for name, text in files.items():
            member = tarfile.TarInfo(f"package-1.0/inner/{name}")
            member.size = len(text)
            archive.addfile(member, io.BytesIO(text.encode()))
    return path


def file_size(path: Path) -> int:
    return path.stat().st_size


def file_names(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


def leftovers(folder: Path) -> list[Path]:
    """Returns the files left by an incomplete installation."""
    return list(folder.glob(".*"))


async def assert_server_replies(host: LocalHost, server: str, cli: str, folder: Path) -> None:
    script = (
        f"cd {shlex.quote(str(folder))}\n{shlex.quote(server)} --port 0 --unixsocket s --save '' >log 2>&1 &\n"
        f"for i in 1 2 3 4 5 6 7 8 9; do {shlex.quote(cli)} -s s ping && break; sleep 0.2; done\n"
        f"{shlex.quote(cli)} -s s shutdown nosave; wait"
    )
    assert "PONG" in (await host.run(script)).stdout


@needs_compiler
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("kind", ["sdist with Redis 6.2", "Debian's Redis 7.0"])
async def test_real_sources_are_built(
    host: LocalHost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    """The build stays in the test cache. A second run reuses the build, as a second deployment would."""
    archive = redislite("6.2.912183") if "6.2" in kind else debian_redis()
    monkeypatch.setenv("HOME", str(cache_folder() / "home"))
    monkeypatch.setenv("CFLAGS", "-O0 -g0")  # only the build is tested, not the speed
    facts = await facts_of(host, root=False)
    request = EngineRequest("redis", "tarball", path=str(archive))
    sources = read_archive(archive)
    assert sources.includes_jemalloc
    notes: list[str] = []
    installed = await installers.install(host, facts, request, notes.append)
    assert installed.engine.version == sources.engine.version
    assert installed.engine.version in (Version(6, 2, 14), Version(7, 0, 15))
    assert installed.cli == installed.server.replace("-server", "-cli")
    assert installed.engine.tls == HAS_OPENSSL
    folder = Path(installed.server).parent.parent
    assert file_size(folder / "build.log") > 1000
    assert folder.name == sources.name
    assert "jemalloc" in (await host.run(f"{shlex.quote(installed.server)} --version")).stdout
    assert installed == await installers.find(host, facts, request)
    assert leftovers(folder.parent) == []
    await assert_server_replies(host, installed.server, installed.cli, tmp_path)


@pytest.mark.parametrize("version", ["6.0.674960", "3.2.311"])
async def test_real_old_sources_are_refused(host: LocalHost, version: str) -> None:
    facts = await facts_of(host)
    archive = redislite(version)
    assert read_archive(archive).engine.version < Version(6, 0)
    with pytest.raises(EngineError, match=r"older than 6\.0\.0") as refusal:
        await installers.install(host, facts, EngineRequest("redis", "tarball", path=str(archive)), print)
    assert "newer release" in refusal.value.next


async def test_valkey_sources_are_recognized(tmp_path: Path) -> None:
    path = source_archive(tmp_path / "v.tar.gz", "8.1.3", "", flavor="VALKEY")
    assert str(read_archive(path).engine) == "valkey 8.1.3"


@pytest.mark.parametrize("content", [b"", b"not a tar", "tar without a tree"])
async def test_invalid_source_archives_are_refused(
    host: LocalHost, tmp_path: Path, content: bytes | str
) -> None:
    path = tmp_path / "x.tar.gz"
    if isinstance(content, bytes):
        path.write_bytes(content)
    else:
        with tarfile.open(path, "w:gz") as archive:
            archive.add(__file__, "src/version.h")
    with pytest.raises(EngineError, match=r"not a source archive|no source tree"):
        await installers.install(
            host, await facts_of(host), EngineRequest("redis", "tarball", path=str(path)), print
        )


async def test_missing_archive_is_refused(host: LocalHost, tmp_path: Path) -> None:
    facts = await facts_of(host)
    with pytest.raises(EngineError, match="source archive"):
        await installers.find(
            host, facts, EngineRequest("redis", "tarball", path=f"{tmp_path}/nothing.tar.gz")
        )


@pytest.fixture
async def facts(host: LocalHost, home: Path) -> HostFacts:
    return await facts_of(host, root=False)


@needs_compiler
async def test_old_compiler_is_refused(
    host: LocalHost, facts: HostFacts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    request = EngineRequest("redis", "tarball", path=str(source_archive(tmp_path / "r.tar.gz", "7.2.5", "")))
    replace_tools({"cc": OLD_COMPILER, "gcc": OLD_COMPILER}, tmp_path / "bin", monkeypatch)
    with pytest.raises(EngineError, match=r"too old for redis 7\.2\.5: gcc \(GCC\) 4\.8\.5") as refusal:
        await installers.install(host, facts, request, print)
    assert "gcc 5" in refusal.value.next


async def test_missing_compiler_is_reported_with_the_install_command(
    host: LocalHost, facts: HostFacts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    request = EngineRequest("redis", "tarball", path=str(source_archive(tmp_path / "r.tar.gz", "7.2.5", "")))
    replace_tools(dict.fromkeys(("cc", "gcc", "clang", "make")), tmp_path / "bin", monkeypatch)
    questions: list[str] = []

    async def decline(text: str) -> bool:
        questions.append(text)
        return False

    as_root = replace(facts, root=True, family="apt")
    with pytest.raises(EngineError, match="a C compiler and make is missing") as refusal:
        await installers.install(host, as_root, request, print, decline)
    command = "apt-get install -y libc6-dev pkg-config gcc make libssl-dev"
    assert command in questions[0]
    assert command in refusal.value.next


@needs_compiler
@pytest.mark.parametrize(
    ("makefile", "expected_error"),
    [
        (
            "all:\n\t@echo 'server.c:12:3: error: unknown type name _Bool2' >&2; exit 2\n",
            "unknown type name _Bool2",
        ),
        ("all:\n\t@true\n", "does not work"),
    ],
)
async def test_failed_build_is_reported_and_leaves_only_its_log(
    host: LocalHost, facts: HostFacts, home: Path, tmp_path: Path, makefile: str, expected_error: str
) -> None:
    request = EngineRequest(
        "redis", "tarball", path=str(source_archive(tmp_path / "r.tar.gz", "7.2.5", makefile))
    )
    with pytest.raises(EngineError, match=expected_error) as failure:
        await installers.install(host, facts, request, print)
    assert len(str(failure.value).splitlines()) == 3
    engines_folder = Path(install_folder(host, facts))
    assert engines_folder.is_relative_to(home)
    (log,) = file_names(engines_folder)
    assert f"{engines_folder}/{log}" in failure.value.where
    assert leftovers(engines_folder) == []


@needs_compiler
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
async def test_build_runs_as_a_dedicated_user_with_a_temporary_home(
    host: LocalHost, facts: HostFacts, tmp_path: Path
) -> None:
    makefile = 'all:\n\t@echo "error: built by `id -u`, home $$HOME" >&2; exit 2\n'
    request = EngineRequest(
        "redis", "tarball", path=str(source_archive(tmp_path / "r.tar.gz", "7.2.5", makefile))
    )
    with pytest.raises(EngineError, match="built by 65530") as failure:
        await installers.install(host, facts, request, print)
    home = failure.value.what.rpartition(" home ")[2]
    assert Path(home).name.startswith("redkeep-build.")
    assert await host.read(home) is None


@needs_compiler
async def test_redis_6_0_is_built_with_a_warning(host: LocalHost, facts: HostFacts, tmp_path: Path) -> None:
    makefile = "all:\n\t@echo 'error: enough' >&2; exit 2\n"
    request = EngineRequest(
        "redis", "tarball", path=str(source_archive(tmp_path / "r.tar.gz", "6.0.16", makefile))
    )
    notes: list[str] = []
    with pytest.raises(EngineError, match="enough"):
        await installers.install(host, facts, request, notes.append)
    assert any("past its end of life" in note for note in notes)


@needs_compiler
@pytest.mark.skipif(
    not shutil.which("redis-server") or not shutil.which("tclsh"), reason="needs Redis and Tcl"
)
async def test_run_tests_installs_only_a_build_that_passes(
    host: LocalHost, facts: HostFacts, tmp_path: Path
) -> None:
    version = str(next(b for b in available() if b.path == shutil.which("redis-server")).engine.version)
    build = "all:\n\tfor p in server cli benchmark; do cp -L `command -v redis-$$p` src/redis-$$p; done\n"
    failing = source_archive(
        tmp_path / "f.tar.gz", version, build + "test:\n\t@echo '[err]: a test'; exit 1\n"
    )
    request = EngineRequest("redis", "tarball", path=str(failing), run_tests=True)
    with pytest.raises(EngineError, match=r"the test suite failed: \[err\]: a test"):
        await installers.install(host, facts, request, print)
    assert await installers.find(host, facts, request) is None
    assert await installers.install(host, facts, replace(request, run_tests=False), print)

    passing = source_archive(tmp_path / "p.tar.gz", version, build + "test:\n\t@echo all tests passed\n")
    installed = await installers.install(host, facts, replace(request, path=str(passing)), print)
    assert "all tests passed" in (Path(installed.server).parents[1] / "build.log").read_text()


@needs_compiler
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
async def test_make_can_restart_itself_although_the_login_folder_is_private(
    host: LocalHost, facts: HostFacts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The servers' Makefiles generate a file that they include, so make starts again in its first folder."""
    makefile = "all:\n\t@echo 'error: restarted' >&2; exit 2\n-include more\nmore:\n\ttouch more\n"
    archive = source_archive(tmp_path / "r.tar.gz", "7.2.5", makefile)
    monkeypatch.chdir(tmp_path)  # pytest gives it the mode 0700
    with pytest.raises(EngineError, match="error: restarted"):
        await installers.install(host, facts, EngineRequest("redis", "tarball", path=str(archive)), print)


@needs_compiler
@pytest.mark.parametrize(
    ("tmpdir", "used"), [("", "/mnt/engines"), ("/mnt/own", "/mnt/own"), ("/mnt/private", "/mnt/engines")]
)
def test_build_finds_a_folder_in_which_programs_run(tmp_path: Path, tmpdir: str, used: str) -> None:
    if subprocess.run(["unshare", "--mount", "true"], check=False).returncode:
        pytest.skip("needs root")
    (tmp_path / "archive").write_bytes(future_valkey("9.1.8"))
    mounts = """set -e
        mount -t tmpfs none /mnt; cp archive /mnt; mkdir -m 755 /mnt/own; mkdir -m 700 /mnt/private; cd /
        for folder in /tmp /var/tmp; do mount -t tmpfs -o noexec none $folder; done"""
    places = {"prefix": "/mnt/engines", "name": "new", "archive": "/mnt/archive", "tree": "valkey-9.1.8"}
    build = invocation(
        "install/compile", **places, flavor="valkey", cc="cc", tls="no", malloc="libc", tests="no"
    )
    script = (
        f"{mounts}\n({build})\ncat /mnt/engines/new/build.log; find /mnt /tmp /var/tmp -name '*redkeep-*' >&2"
    )
    done = subprocess.run(
        ["unshare", "--mount", "sh", "-c", script],
        cwd=tmp_path,
        env=os.environ | {"TMPDIR": tmpdir},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, ""), done.stdout
    assert f"{used}/redkeep-build." in done.stdout
