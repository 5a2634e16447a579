"""Passwords, certificates, addresses and numbers as people type and save them."""

from __future__ import annotations

import ssl
import subprocess
import textwrap
from datetime import datetime
from pathlib import Path

import pytest
from tests.cli import Redkeep
from tests.rescue.olddisk import put

from redkeep.backup.typedtime import parse_time
from redkeep.cli.inputs import read_password
from redkeep.model.typed.sizes import parse_duration
from redkeep.model.typed.targets import parse_target
from redkeep.model.typed.text import NotText, decode
from redkeep.sizing.shapes import parse, parse_count
from redkeep.wire.tls import load_certificate, tls_context


@pytest.mark.parametrize(
    ("text", "encoding"),
    [
        ("# größer, café}\n“a”\u00a0b", "cp1252"),
        ("a: 密", "gbk"),
        ("# 設定檔\n", "gbk"),
        ("a:\u00a0😀", "gb18030"),
    ],
)
def test_older_encodings_are_told_apart(text: str, encoding: str) -> None:
    assert decode(text.encode(encoding)) == text


@pytest.mark.parametrize(
    "data", [b"a\n\x81 \x8d", "# 商城的缓存\n".encode() + b"\xff", b"\x7fELF\n\0" + b"x" * 20]
)
def test_damaged_text_is_refused_with_its_line(data: bytes) -> None:
    with pytest.raises(NotText, match="line 2"):
        decode(data)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "gb18030"])
def test_a_password_stays_as_typed(encoding: str, tmp_path: Path) -> None:
    password = " “密码”：１\u3000a\u2028#b "
    (tmp_path / "password").write_bytes(f"{password}\r\nsecond line\r\n".encode(encoding))
    assert read_password(tmp_path / "password") == password


def test_an_address_is_converted_but_not_its_password() -> None:
    target = parse_target(" Redis://:密码１@１０。0。0。1：6380\u00a0")
    assert (str(target), target.password) == ("redis://10.0.0.1:6380", "密码１")


@pytest.mark.parametrize(
    "text", ["1.5M", "1,5 m", "1.5e6", "1,500,000", "1.500.000", "1 500 000", "150万", "１５０ｗ"]
)
def test_counts(text: str) -> None:
    assert parse_count(text) == 1_500_000


def test_value_descriptions() -> None:
    assert parse("1 million", "Hash：10 × 50 bytes") == parse("1M", "hash:10x50B")


@pytest.mark.parametrize("text", ["1500", "1500 MS", "1.5s", "1,5 seconds", "1s 500ms", "１.５秒"])
def test_durations(text: str) -> None:
    assert parse_duration(text, "ms") == 1.5


@pytest.mark.parametrize("text", ["", "5", "soon", "1h30", "-5s", "1,500s", "5 lightyears"])
def test_unclear_durations_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"not a|may mean"):
        parse_duration(text)


@pytest.mark.parametrize(
    "text", ["Yesterday 9:03", "昨天9：03", "2026/3/4  9:03", "2026年3月4日9:03", "2026-03-04T9:03"]
)
def test_times(text: str) -> None:
    assert parse_time(text, datetime(2026, 3, 5, 12).astimezone()) == datetime(2026, 3, 4, 9, 3).timestamp()


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "gbk"])
def test_rescue_reads_env_files_from_windows(encoding: str, tmp_path: Path) -> None:
    put(tmp_path / "disk", "/etc/os-release", "ID=debian\n")
    put(
        tmp_path / "disk",
        "/var/www/shop/.env",
        "STRIPE=abcdefgh12\r\n# 数据库\r\nDB_PASSWORD=abc\r\n".encode(encoding),
    )
    Redkeep(tmp_path)("rescue", "plan", "disk")
    plan = (tmp_path / "rebuild/REBUILD.md").read_text()
    assert "STRIPE" in plan
    assert "DB_PASSWORD" in plan


FORMS = {
    "mark and CRLF": lambda pem: pem.replace("\n", "\r\n").encode("utf-8-sig"),
    "UTF-16": lambda pem: pem.encode("utf-16"),
    "comment in GBK": lambda pem: f"# 证书\n{pem}".encode("gbk"),
    "indented": lambda pem: textwrap.indent(pem, "\u00a0 ").encode(),
    "one line": lambda pem: pem.replace("\n", " ").encode(),
    "DER": lambda pem: ssl.PEM_cert_to_DER_cert(pem) if "CERTIFICATE" in pem else pem.encode(),
}


@pytest.mark.parametrize("form", FORMS)
def test_certificates_and_keys(form: str, tmp_path: Path) -> None:
    certificate, key = tmp_path / "cert", tmp_path / "key"
    make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a -out cert -keyout key"
    subprocess.run(make.split(), cwd=tmp_path, check=True, capture_output=True)
    expected = ssl.PEM_cert_to_DER_cert(certificate.read_text())
    for file in (certificate, key):
        file.write_bytes(FORMS[form](file.read_text()))
    context = tls_context(certificate)
    assert context.get_ca_certs(binary_form=True) == [expected]
    load_certificate(context, certificate, key)  # raises unless the key belongs to the certificate
