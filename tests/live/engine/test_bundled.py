"""The bundled server: downloaded, run from the cache, copied to a host, and refused where it cannot run."""

from __future__ import annotations

import os
import shlex
import shutil
from dataclasses import replace
from functools import partial
from http.server import BaseHTTPRequestHandler, SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

from redkeep.errors import CommandFailed, EngineError
from redkeep.hosts.local import LocalHost
from redkeep.hostscripts import script
from redkeep.install import condaforge, downloads, installers
from redkeep.install.condaforge import xz
from redkeep.install.installation import identify_server
from redkeep.install.unpacking import is_whole, unpack
from redkeep.model.engine.versions import EngineRequest, Flavor
from tests.live.engine_help import facts_of
from tests.live.servers import downloaded

pytestmark = pytest.mark.live

REQUEST = EngineRequest("valkey", "bundled")


@pytest.fixture
def host() -> LocalHost:
    return LocalHost()


async def test_in_place_request_runs_the_server_from_the_download_cache(host: LocalHost) -> None:
    facts = await facts_of(host)
    request = replace(REQUEST, in_place=True)
    installed = await installers.install(host, facts, request, print)
    assert installed.server == downloaded("valkey")
    assert installed == await installers.find(host, facts, request)
    assert installed.engine == await installers.expected(request)
    # the installed programs report the same version and TLS support
    assert installed == await identify_server(host, installed.server)


@pytest.mark.quick
async def test_a_missing_library_is_named_with_its_cure(host: LocalHost, tmp_path: Path) -> None:
    server = tmp_path / "valkey-server"
    await host.run(f"sed 's/libm[.]so[.]6/libX.so.6/' {downloaded('valkey')} >{server} && chmod +x {server}")
    with pytest.raises(EngineError, match=r"libX\.so\.6") as caught:
        await identify_server(host, str(server))
    assert caught.value.next.startswith("install that library")


async def test_download_from_a_mirror_is_verified(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class Mirror(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"another package")

        def log_message(self, *words: object) -> None:
            pass

    monkeypatch.setattr("redkeep.install.condaforge.cache_path", lambda program: tmp_path / program.folder)
    with ThreadingHTTPServer(("127.0.0.1", 0), Mirror) as mirror:
        Thread(target=mirror.serve_forever, daemon=True).start()
        monkeypatch.setenv(
            "REDKEEP_MIRROR", f"http://user:s3cret@127.0.0.1:{mirror.server_port}/conda-forge/"
        )
        with pytest.raises(EngineError, match="not the package that was expected") as refusal:
            await condaforge.fetch(condaforge.pinned("x86_64")[0], print)
        mirror.shutdown()
    assert "s3cret" not in refusal.value.what
    assert "/conda-forge/linux-64/valkey-server-" in refusal.value.what
    assert not condaforge.cache_path(condaforge.pinned("x86_64")[0]).exists()


@pytest.mark.parametrize("password", ["s3cret", "s3cret/s3cret", "s3cret@s3cret", "s3cret#s3cret"])
async def test_errors_do_not_show_the_password_of_a_mirror(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, password: str
) -> None:
    (tmp_path / "empty").mkdir()
    monkeypatch.setattr("redkeep.install.condaforge.cache_path", lambda program: tmp_path / program.folder)
    monkeypatch.setenv("no_proxy", "*")
    handler = partial(SimpleHTTPRequestHandler, directory=tmp_path / "empty")
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as mirror:
        Thread(target=mirror.serve_forever, daemon=True).start()
        url = f"http://user:{password}@127.0.0.1:{mirror.server_port}/folder"
        monkeypatch.setenv("REDKEEP_MIRROR", url)
        with pytest.raises(EngineError) as of_program:
            await condaforge.fetch(condaforge.pinned("x86_64")[0], print)
        with pytest.raises(EngineError) as of_archive:
            await downloads.read_text(url)
        mirror.shutdown()
    for error in (of_program.value, of_archive.value):
        assert "s3cret" not in error.what + error.where + error.next
        assert "127.0.0.1" in error.where


async def test_server_is_copied_once_with_its_aliases(
    host: LocalHost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("redkeep.install.bundled.install_folder", lambda host, facts: f"{tmp_path}/engines")
    facts = replace(await facts_of(host), root=True)
    assert await installers.find(host, facts, REQUEST) is None
    progress_messages: list[str] = []
    installed = await installers.install(host, facts, REQUEST, progress_messages.append)
    again = await installers.install(host, facts, REQUEST, progress_messages.append)
    assert installed == again == await installers.find(host, facts, REQUEST)
    assert len(progress_messages) == 1
    folder = Path(installed.server).parent
    for name in ("valkey-check-rdb", "valkey-check-aof"):
        result = await host.run(shlex.quote(str(folder / name)), check=False)
        assert name in result.stdout + result.stderr
    assert folder.stat().st_mode & 0o7777 == 0o755


@pytest.mark.parametrize("libc", ["glibc 2.12", "musl", ""])
async def test_an_old_c_library_is_refused(host: LocalHost, libc: str) -> None:
    facts = replace(await facts_of(host), libc=libc)
    with pytest.raises(EngineError, match=r"glibc 2\.17 or later") as refusal:
        await installers.install(host, facts, REQUEST, print)
    assert len(str(refusal.value).splitlines()) == 3
    assert "source: tarball" in refusal.value.next


async def test_unsupported_architecture_is_refused(host: LocalHost) -> None:
    facts = replace(await facts_of(host), architecture="riscv64")
    with pytest.raises(EngineError, match="there is no bundled server for riscv64"):
        await installers.install(host, facts, REQUEST, print)


@pytest.mark.parametrize(("flavor", "version"), [("valkey", "9.0"), ("redis", "7.2"), ("redis", None)])
async def test_requested_flavor_and_version_are_chosen(
    host: LocalHost, flavor: Flavor, version: str | None
) -> None:
    request = EngineRequest(flavor, "bundled", version=version)
    engine = await installers.expected(request)
    assert str(engine).startswith(f"{flavor} {version or ''}")


async def test_unknown_version_is_refused(host: LocalHost) -> None:
    request = EngineRequest("valkey", "bundled", version="7.2")
    assert await installers.find(host, await facts_of(host), request) is None
    with pytest.raises(EngineError, match=r"valkey 7\.2 .* only valkey 9"):
        await installers.install(host, await facts_of(host), request, print)


async def test_rclone_arrives_whole_with_xz_and_a_cut_archive_is_not_placed(host, tmp_path):
    archive, target = xz.packed(Path(downloaded("rclone")).parents[1]), tmp_path / "rclone"
    with pytest.raises(CommandFailed):
        await unpack(host, archive.read_bytes()[:-20], str(target), "xz")
    assert not list(tmp_path.iterdir())
    await unpack(host, archive, str(target), "xz")
    assert (await host.run(f"{target}/bin/rclone version")).stdout.startswith("rclone v")
    (target / "bin/rclone").touch()  # then its hash is compared
    assert await is_whole(host, str(target))
    with (target / "bin/rclone").open("r+b") as file:
        file.write(b"damage")
    assert not await is_whole(host, str(target))


@pytest.mark.quick
async def test_a_copy_deletes_only_what_killed_copies_of_its_program_have_left(host, tmp_path):
    (tmp_path / "source").mkdir()
    (tmp_path / "source/file").write_text("content")
    archive = Path(shutil.make_archive(str(tmp_path / "packed"), "gztar", tmp_path / "source"))
    base = tmp_path / "programs"
    for name in (".a-1.0a1b2c3d", ".a-1.2.0a1b2c3d", "a-0"):
        (base / name / "bin").mkdir(parents=True)
    await unpack(host, archive, str(base / "a-1"))
    assert {path.name for path in base.iterdir()} == {"a-1", ".a-1.2.0a1b2c3d", "a-0"}


def allocated(folder: Path) -> int:
    return sum(path.lstat().st_blocks * 512 for path in folder.rglob("*"))


@pytest.mark.parametrize("compression", ["xz", "gz"])
async def test_the_zeros_in_rclone_and_python_take_no_disk(host, tmp_path, compression):
    for name in ("rclone", "python"):
        program = next(p for p in condaforge.pinned("x86_64") if p.name == name)
        cached, target = await condaforge.fetch(program, print), tmp_path / program.folder
        archive = xz.packed(cached) if compression == "xz" else cached / "packed.tar.gz"
        await unpack(host, archive, str(target), compression)
        await host.run(f"cd {target} && sha256sum --status -c .sha256 && bin/{name} --version")
    assert allocated(tmp_path) < 128e6


@pytest.mark.quick
@pytest.mark.parametrize(
    ("cp", "has_holes"),
    [
        ("", True),
        ("exit 1", False),
        ('/bin/cp "$@"; for last; do :; done; echo other >"$last/bin/rclone"', False),
    ],
    ids=["works", "refuses", "damages"],
)
async def test_programs_of_an_earlier_release_get_holes_with_new_code(
    host, tmp_path, monkeypatch, cp, has_holes
):
    content, base, tools = b"code" + bytes(4 << 20), tmp_path / "opt", tmp_path / "tools"
    (program := base / "rclone-1/bin/rclone").parent.mkdir(parents=True)
    program.write_bytes(content)
    program.chmod(0o755)
    await host.run(
        f"{script('lib/placing')}\nset -e; mv {base}/rclone-1 {base}/.new; place {base}/.new {base}/rclone-1"
    )
    before = program.stat()
    if cp:
        tools.mkdir()
        (tools / "cp").write_text(f"#!/bin/sh\n{cp}\n")
        (tools / "cp").chmod(0o755)
        monkeypatch.setenv("PATH", f"{tools}:{os.environ['PATH']}")
    code = await host.run(f"tar -czf - -C {base}/rclone-1 bin")
    await unpack(host, code.output, str(base / "code-1"))
    after = program.stat()
    assert (program.read_bytes(), after.st_mode, after.st_mtime) == (content, before.st_mode, before.st_mtime)
    assert (allocated(base / "rclone-1") < 1 << 20) == has_holes
    assert await is_whole(host, str(base / "rclone-1"), str(base / "code-1"))
    assert sorted(path.name for path in (base / "code-1").iterdir()) == [".sha256", ".sizes", "bin"]
