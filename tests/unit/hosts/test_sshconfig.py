"""The SSH configuration means the same with the program ssh, and with asyncssh's parser."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path

import pytest

from redkeep.hosts.ssh.config import Destination, resolve


@pytest.fixture(params=["openssh", "library"])
def config(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The configuration file in a HOME that the user database does not have."""
    if request.param == "library":
        monkeypatch.setenv("PATH", "/nowhere")
    elif not shutil.which("ssh"):
        pytest.skip("needs ssh")
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".ssh").mkdir()
    return tmp_path / ".ssh/config"


def test_no_configuration(config: Path) -> None:
    found = asyncio.run(resolve(Destination("web", "anna", "2222"), None))
    assert (found.host, found.user, found.port, found.jump) == ("web", "anna", 2222, "")


def test_alias_and_jump_host(config: Path) -> None:
    config.write_text("Host web # shop\n HostName 192.0.2.1\n User anna\n HostKeyAlias w\n ProxyJump gate\n")
    found = asyncio.run(resolve(Destination("web"), None))
    assert (found.host, found.user, found.label, found.jump) == ("192.0.2.1", "anna", "w", "gate")


def test_match_final_adds_to_the_first_pass(config: Path) -> None:
    config.write_text(
        "Match final\n User late\n Port 2222\n IdentityFile /keys/%r\nHost *\n User anna\n IdentityFile /keys/%n\n"
    )
    found = asyncio.run(resolve(Destination("web"), None))
    assert (found.user, found.port) == ("anna", 2222)
    assert set(found.identity_files) == {Path("/keys/web"), Path("/keys/anna")}


def test_algorithms_that_asyncssh_lacks_are_left_out(config: Path) -> None:
    config.write_text("Ciphers aes256-ctr,unknown,aes128-ctr\nMACs -hmac-sha1\nKexAlgorithms unknown\n")
    options = (
        asyncio.run(resolve(Destination("web"), None))
    ).options  # ssh rejects the file, so asyncssh reads it
    assert (options["encryption_algs"], options["mac_algs"]) == (["aes256-ctr", "aes128-ctr"], "-hmac-sha1")
    assert "kex_algs" not in options
