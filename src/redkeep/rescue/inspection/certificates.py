"""Describes the TLS certificates of the sites and of Let's Encrypt, and the state of their keys."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime
from itertools import zip_longest
from typing import Any

from redkeep.messages import tr
from redkeep.rescue.disk.tree import is_file, list_names, text_of, to_bytes
from redkeep.rescue.inspection.diskscan import DiskScan

_MAX_CERTIFICATES, _MAX_FILE_BYTES = 500, 1 << 20


def describe_certificates(scan: DiskScan, sites: list[dict[str, Any]]) -> list[dict[str, Any]]:
    keys: dict[str, str] = {}  # path of a certificate -> path of its key
    for site in sites:
        for path, key in zip_longest(site["certificates"], site["keys"], fillvalue=""):
            keys.setdefault(path, key)
    keys.pop("", None)
    for name in list_names(scan.tree, b"/etc/letsencrypt/live"):
        folder = f"/etc/letsencrypt/live/{text_of(name)}"
        if is_file(scan.tree, to_bytes(f"{folder}/fullchain.pem")):
            keys.setdefault(f"{folder}/fullchain.pem", f"{folder}/privkey.pem")
            scan.mark_to_extract(b"/etc/letsencrypt")
    return [
        {"path": path, "key": key, "key_state": _key_state(scan, key)} | _read_certificate(scan, path)
        for path, key in list(keys.items())[:_MAX_CERTIFICATES]
    ]


def _read_certificate(scan: DiskScan, path: str) -> dict[str, Any]:
    from cryptography import x509  # slow to import

    try:
        certificate = x509.load_pem_x509_certificate(to_bytes(scan.text(to_bytes(path), _MAX_FILE_BYTES)))
        names = [
            str(name.value) for name in certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        ]
        with suppress(x509.ExtensionNotFound):
            extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
            names = extension.value.get_values_for_type(x509.DNSName)
        issuer, expires = certificate.issuer.rfc4514_string(), certificate.not_valid_after_utc
    except ValueError, x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:
        problem = (
            tr("not a valid certificate") if is_file(scan.tree, to_bytes(path)) else tr("the file is missing")
        )
        return {"names": [], "issuer": "", "expires": None, "expired": None, "problem": problem}
    expired = expires < datetime.now(UTC)
    return {
        "names": names,
        "issuer": issuer,
        "expires": expires.isoformat(),
        "expired": expired,
        "problem": "",
    }


def _key_state(scan: DiskScan, path: str) -> str:
    if not path:
        return "not named"
    if not is_file(scan.tree, to_bytes(path)):
        return "missing"
    text = scan.text(to_bytes(path), _MAX_FILE_BYTES)
    if "PRIVATE KEY-----" not in text:
        return "not a key"
    return "encrypted" if "ENCRYPTED" in text else "on the disk"
