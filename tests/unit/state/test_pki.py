"""Certificates: contents, renewal, and no duplicate issuing. tests/live tests TLS itself."""

from __future__ import annotations

import subprocess
import sys
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.x509.oid import ExtendedKeyUsageOID as Usage

from redkeep.errors import RefusedError, UsageError
from redkeep.state.localstate import LocalState
from redkeep.state.secrets.pki import (
    NOT_BEFORE,
    RENEW_BEFORE,
    VALID,
    Pki,
    certificate_names,
    certificate_needs_renewal,
)
from redkeep.state.secrets.secretsfile import ACCEPT, END, USE, WAIT

NOW = datetime(2026, 3, 1, tzinfo=UTC)
NAMES = certificate_names("10.0.0.11", "203.0.113.11", "sz-1.example", "")


@pytest.fixture
def pki(tmp_path: Path) -> Pki:
    return Pki(LocalState(tmp_path / "redkeep.yaml", "shop"))


def test_certificate_names_include_loopback() -> None:
    assert NAMES == ("10.0.0.11", "203.0.113.11", "sz-1.example", "127.0.0.1", "::1", "localhost")


def test_host_certificate_has_the_required_fields(pki: Pki) -> None:
    issued = pki.certificate("sz-1", NAMES, NOW)
    certificate = x509.load_pem_x509_certificate(issued.certificate)
    certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(issued.ca))
    usage = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert set(usage) == {Usage.SERVER_AUTH, Usage.CLIENT_AUTH}
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert {str(a) for a in names.get_values_for_type(x509.IPAddress)} == {
        "10.0.0.11",
        "203.0.113.11",
        "127.0.0.1",
        "::1",
    }
    assert set(names.get_values_for_type(x509.DNSName)) == {"sz-1.example", "localhost"}
    assert certificate.not_valid_before_utc == NOT_BEFORE
    assert issued.key.decode() not in repr(issued)


def test_certificates_are_valid_for_at_least_29_years(pki: Pki) -> None:
    issued = pki.certificate("sz-1", NAMES, NOW)
    for pem in (issued.certificate, issued.ca):
        expires = x509.load_pem_x509_certificate(pem).not_valid_after_utc
        assert expires - NOW >= timedelta(days=29 * 365)


def test_renewed_ca_accepts_existing_certificates(pki: Pki) -> None:
    """Applications might have the old or the new CA file, and hosts get new certificates one at a time."""
    before = pki.certificate("sz-1", NAMES, NOW)
    later = NOW + VALID - RENEW_BEFORE + timedelta(days=1)
    after = pki.certificate("sz-1", NAMES, later)
    old, new = (x509.load_pem_x509_certificate(issued.ca) for issued in (before, after))
    assert new.not_valid_after_utc == later + VALID
    for issued in (before, after):
        for authority in (old, new):
            x509.load_pem_x509_certificate(issued.certificate).verify_directly_issued_by(authority)
    assert after.certificate != before.certificate  # servers reload the CA file only with a new certificate
    assert pki.certificate("sz-1", NAMES, later) == after


def test_plan_writes_no_certificates(pki: Pki, tmp_path: Path) -> None:
    pki.certificate("sz-1", NAMES, NOW)
    files = {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}
    read_only = Pki(LocalState(tmp_path / "redkeep.yaml", "shop"), save_state=False)
    renewed = read_only.certificate("sz-1", NAMES, NOW + VALID)
    assert read_only.certificate("sz-1", NAMES, NOW + VALID) == renewed
    assert {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()} == files


def test_valid_certificate_is_not_issued_again(pki: Pki, tmp_path: Path) -> None:
    first = pki.certificate("sz-1", NAMES, NOW)
    again = Pki(LocalState(tmp_path / "redkeep.yaml", "shop")).certificate(
        "sz-1", reversed(NAMES), NOW + timedelta(days=300)
    )
    assert again == first
    assert pki.certificate("sz-2", NAMES, NOW).certificate != first.certificate


@pytest.mark.parametrize(
    ("years", "names", "reason"),
    [
        (0, NAMES, None),
        (19, NAMES, None),
        (21, NAMES, f"it expires on {NOW + VALID:%Y-%m-%d}, its CA on"),
        (0, (*NAMES, "198.51.100.9"), "its names differ: 198.51.100.9"),
        (0, NAMES[1:], "its names differ: 10.0.0.11"),
        (0, ("SZ-1.example", "0:0:0:0:0:0:0:1", *NAMES[:2], "127.0.0.1", "localhost"), None),
    ],
)
def test_certificate_is_renewed_if_it_expires_or_its_names_differ(
    pki: Pki, years: int, names: tuple[str, ...], reason: str | None
) -> None:
    issued = pki.certificate("sz-1", NAMES, NOW)
    moment = NOW + timedelta(days=365 * years)
    why = certificate_needs_renewal(issued.certificate, names, pki.ca_certificate(moment))
    assert why is None if reason is None else reason in (why or "")
    assert (pki.certificate("sz-1", names, moment).certificate == issued.certificate) is (reason is None)


def test_foreign_or_invalid_certificate_needs_renewal(pki: Pki, tmp_path: Path) -> None:
    issued = pki.certificate("sz-1", NAMES, NOW)
    (tmp_path / "b").mkdir()
    other = Pki(LocalState(tmp_path / "b" / "redkeep.yaml", "shop"))
    why = certificate_needs_renewal(issued.certificate, NAMES, other.ca_certificate(NOW))
    assert why == "a different CA issued it"
    assert certificate_needs_renewal(b"nonsense", NAMES, pki.ca_certificate(NOW)) == "it is not a certificate"


def is_trusted(certificate: bytes, ca_file: bytes) -> bool:
    for authority in x509.load_pem_x509_certificates(ca_file):
        with suppress(InvalidSignature):
            x509.load_pem_x509_certificate(certificate).verify_directly_issued_by(authority)
            return True
    return False


def test_old_and_new_ca_are_trusted_while_the_ca_is_replaced(pki: Pki, tmp_path: Path) -> None:
    """At any moment, some hosts might already be in the next phase."""
    local_state = LocalState(tmp_path / "redkeep.yaml", "shop")
    issued = [pki.certificate("sz-1", NAMES, NOW)]
    old_ca_key = local_state.read("pki/ca.key") or b""
    for phase in (ACCEPT, WAIT, USE, END, None):
        pki.update_ca_files(phase, NOW)
        current = pki.certificate("sz-1", NAMES, NOW)
        pki.update_ca_files(phase, NOW)
        assert pki.certificate("sz-1", NAMES, NOW) == current, "repeating a phase changes nothing"
        assert is_trusted(current.certificate, issued[-1].ca)
        assert is_trusted(issued[-1].certificate, current.ca)
        # servers read the CA file only when their own certificate changes
        assert (current.ca == issued[-1].ca) or (current.certificate != issued[-1].certificate)
        issued.append(current)
    assert not is_trusted(issued[0].certificate, issued[-1].ca)
    assert old_ca_key not in (local_state.read("pki/ca.key") or b"")


def test_ca_change_resumes_if_only_the_new_key_was_written(pki: Pki, tmp_path: Path) -> None:
    local_state = LocalState(tmp_path / "redkeep.yaml", "shop")
    before = pki.certificate("sz-1", NAMES, NOW)
    pki.update_ca_files(ACCEPT, NOW)
    local_state.write("pki/ca.crt", before.ca)
    assert pki.certificate("sz-1", NAMES, NOW) == before
    for phase in (ACCEPT, USE, END):
        pki.update_ca_files(phase, NOW)
        current = pki.certificate("sz-1", NAMES, NOW)
        assert is_trusted(current.certificate, current.ca)
    assert not is_trusted(before.certificate, current.ca)


def test_renewing_the_old_ca_during_its_replacement_keeps_the_new_ca(pki: Pki) -> None:
    pki.ca_certificate(NOW)
    pki.update_ca_files(ACCEPT, NOW)
    both = pki.certificate("sz-1", NAMES, NOW).ca
    later = NOW + VALID
    old, new = x509.load_pem_x509_certificates(pki.certificate("sz-1", NAMES, later).ca)
    assert old.not_valid_after_utc == later + VALID
    assert new == x509.load_pem_x509_certificates(both)[1]
    pki.update_ca_files(USE, later)
    current = pki.certificate("sz-1", NAMES, later)
    assert is_trusted(current.certificate, current.ca)


def test_keys_that_do_not_match_their_certificates_are_detected(pki: Pki, tmp_path: Path) -> None:
    folder = tmp_path / ".redkeep/shop/pki"
    first = pki.certificate("sz-1", NAMES, NOW)
    other = pki.certificate("sz-2", NAMES, NOW)
    (folder / "hosts/sz-1.key").write_bytes(other.key)  # the new key was written, its certificate was not
    assert pki.certificate("sz-1", NAMES, NOW).certificate != first.certificate
    (folder / "ca.key").rename(folder / "ca.key.away")
    assert pki.certificate("sz-2", NAMES, NOW) == other  # nothing to issue, no key needed
    with pytest.raises(RefusedError, match="is missing"):
        pki.certificate("sz-3", NAMES, NOW)
    (folder / "ca.key").write_bytes(other.key)
    with pytest.raises(RefusedError, match="does not belong to the CA"):
        pki.certificate("sz-3", NAMES, NOW)


def test_host_name_cannot_escape_the_state_folder(pki: Pki) -> None:
    with pytest.raises(UsageError):
        pki.certificate("../../x", NAMES, NOW)


def test_importing_deployment_does_not_load_cryptography() -> None:
    code = "import redkeep.run.observing, sys; sys.exit('cryptography' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0
