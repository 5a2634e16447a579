"""The key, the record and the files of ``source: repository``."""

import base64
import json
import subprocess
from dataclasses import replace

import pytest

from redkeep.errors import SpecError
from redkeep.hostscripts import script
from redkeep.install.apt import Apt
from redkeep.install.dnf import Dnf
from redkeep.install.packagequery import installation_error
from redkeep.model.deploymentfile.load import load
from redkeep.model.engine import pgpkey
from redkeep.model.engine.versions import EngineRequest
from redkeep.planning.engine.record import EngineRecord, completed

#: The sample key of RFC 9580, appendix A.1, and its fingerprint.
PACKETS = base64.b64encode(
    bytes.fromhex(
        "98330453f35f0b16092b06010401da470f010107403f098994bdd916ed4053197934e4a87c80733a1280d62f8010992e43ee3b2406"
    )
).decode()
FINGERPRINT = "C959BDBAFA32A2F89A153B678CFDE12197965A9A"
RECORD = EngineRecord("valkey", "repository", "9.0", (("GPG-KEY-valkey.asc", PACKETS),))


def test_a_key_has_its_published_fingerprint_however_it_was_saved():
    text = pgpkey.armored(PACKETS).replace("-\n\n", "-\nComment: a key\n\n").replace("\n", "\r\n")
    assert (pgpkey.packets_of(text), pgpkey.fingerprints(PACKETS)) == (PACKETS, (FINGERPRINT,))


def test_a_second_key_in_the_file_is_named_too():
    other = base64.b64encode(base64.b64decode(PACKETS)[:-1] + b"x").decode()
    assert len(pgpkey.fingerprints(pgpkey.packets_of(pgpkey.armored(PACKETS) + pgpkey.armored(other)))) == 2


@pytest.mark.parametrize(
    "text", ["", "<html>blocked</html>", pgpkey.armored(PACKETS[:40]), pgpkey.armored("AAAA")]
)
def test_anything_else_is_no_key(text):
    with pytest.raises(ValueError, match=r"key|packet"):
        pgpkey.packets_of(text)


def test_a_record_whose_key_is_not_that_of_its_fingerprint_is_damaged():
    text = json.dumps(RECORD.as_json())
    assert EngineRecord.from_document(json.loads(text)) == RECORD
    with pytest.raises(ValueError, match="9"):
        EngineRecord.from_document(json.loads(text.replace(FINGERPRINT, "0" * 40)))


@pytest.mark.parametrize(
    ("version", "record", "series"),
    [
        (None, None, "9.1"),
        (None, RECORD, "9.0"),
        ("9", RECORD, "9.0"),
        ("8", None, "8.1"),
        ("9.1.5", RECORD, "9.1"),
        (None, EngineRecord("valkey", "bundled", "9.0"), "9.0"),
        (None, EngineRecord("redis", "bundled", "7.2"), "9.1"),
    ],
)
def test_the_series_is_that_of_the_file_or_else_of_the_deployment(version, record, series):
    request = completed(EngineRequest("valkey", "repository", version), {"source"}, record)
    assert (request.repository.series, bool(request.repository.keys)) == (series, record == RECORD)


def test_a_file_without_a_source_keeps_the_repository():
    request = completed(EngineRequest("redis", "package"), (), RECORD)
    assert EngineRecord.of(request) == RECORD
    assert EngineRecord.of(replace(request, source="package")).keys == ()


def engine_of(keys):
    return load(f"name: shop\nmode: standalone\nhosts: [{{name: a, ssh: a}}]\nengine: {{{keys}}}\n").engine


def test_a_fingerprint_can_be_pasted_as_gpg_prints_it():
    assert (
        engine_of("fingerprint: c959 bdba fa32 a2f8 9a15  3b67 8cfd e121 9796 5a9a").fingerprint
        == FINGERPRINT
    )


@pytest.mark.parametrize(
    "keys",
    [
        "fingerprint: 97965A9A",
        "mirror: mirror.example.com",
        "mirror: 'https://a.example/b main'",
        "mirror: 'https://user:secret@a.example'",
        "source: bundled, mirror: 'https://a.example'",
        "source: repository, path: /a",
    ],
)
def test_bad_keys_are_refused(keys):
    with pytest.raises(SpecError) as error:
        engine_of(keys)
    assert "secret" not in error.value.what


def test_an_installed_version_is_no_offer():
    installed = "redis-server:\n  Installed: 5:8.0.5-1\n  Candidate: 5:8.0.5-1\n"
    rows = "redis-server | 5:8.0.5-1ubuntu0.1 | http://a b/main amd64 Packages\nredis-server |  5:8.0.5-1 | http://a c\n"
    assert Apt().parse_offered(installed) == ()
    assert Apt().parse_offered(installed + rows) == ("5:8.0.5-1", "5:8.0.5-1ubuntu0.1")
    listed = "Installed Packages\nredis.x86_64  6.2.7-1.el9  @old\n"
    assert Dnf("dnf").parse_offered(listed) == ()
    assert Dnf("dnf").parse_offered(f"{listed}Available Packages\nredis.x86_64  7.2.1-1.el9  new\n") == (
        "7.2.1-1.el9",
    )


@pytest.mark.parametrize(
    ("system", "lists", "expected"),
    [
        ("ID=ubuntu", {"Ubuntu": "valkey-server"}, "main\t2031-05-29"),
        ("ID=ubuntu", {"Ubuntu": "bash", "LP-PPA-other": "valkey-server"}, "universe\t2031-05-29"),
        ("ID=ubuntu", {"Ubuntu": "bash", "UbuntuESMApps": "valkey-server"}, "esm\t2031-05-29"),
        ("ID=ubuntu", {}, "\t2031-05-29"),
        ("ID=amzn\nVERSION_ID=2023\nSUPPORT_END=2029-06-30", {}, "locked\t2029-06-30"),
        ("ID=debian", {"Debian": "valkey-server"}, "\t"),
    ],
)
def test_the_component_and_the_support_are_read_from_the_host(tmp_path, system, lists, expected):
    (tmp_path / "os-release").write_text(f"{system}\nVERSION_CODENAME=resolute\n")
    (tmp_path / "ubuntu.csv").write_text(
        "26.04 LTS,Resolute Raccoon,resolute,2025-10-09,2026-04-23,2031-05-29\n"
    )
    for origin, name in lists.items():
        (tmp_path / f"{origin}_dists_x_InRelease").write_text(f"Origin: {origin}\n")
        (tmp_path / f"{origin}_dists_x_main_binary-amd64_Packages").write_text(f"Package: {name}\n")
    text = script("lib/support").replace("/usr/lib/apt/apt-helper cat-file", "cat")
    for folder in ("/etc", "/usr/share/distro-info", "/opt"):
        text = text.replace(f"{folder}/", f"{tmp_path}/")
    output = subprocess.check_output(
        ["sh", "-euc", f"{text}\nsupport_of valkey-server {tmp_path}"], text=True
    )
    assert output == expected + "\n"


@pytest.mark.parametrize(
    "cause",
    [
        "The following held packages will be changed:\n  valkey-tools",
        "valkey-server : Depends: liblzf1 (>= 1.5) but it is not installable",
        "dpkg: error processing package other (--configure):\n its script returned error exit status 1",
        "dpkg: unrecoverable fatal error: No space left on device",
    ],
)
def test_a_failed_installation_names_its_cause(cause):
    assert (
        installation_error(f"Reading package lists...\n {cause}\nE: it has failed\n").split() == cause.split()
    )
