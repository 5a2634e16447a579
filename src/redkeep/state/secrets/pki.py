"""The deployment's own certificate authority (CA), and a certificate for each host.

    <local_state>/pki/ca.crt  ca.key         the CA; the hosts also store both (``hostsecrets.py``)
    <local_state>/pki/hosts/<host>.crt .key  issued certificates, reused by the next apply

During a CA rotation (``rotation.py``), ``ca.crt`` holds both certificates, and ``ca.key`` holds the current key
followed by the next one. Applications, servers and the scripts on the hosts trust every certificate in ``ca.crt``.

A host's certificate is valid for servers and for clients: nodes connect to each other, and the cluster bus requires a
client certificate regardless of ``tls-auth-clients`` (measured). The certificate lists every announced address, because
clients verify the name. ``apply`` replaces the certificate when the addresses change.

All certificates of a deployment expire on the same day, after 30 years; the nodes then reject each other.

This module takes 100 ms to import, so it is imported lazily.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID as Usage
from cryptography.x509.oid import NameOID

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.planning.compose import HostCertificate
from redkeep.state.localstate import LocalState
from redkeep.state.secrets.secretsfile import ACCEPT, END, USE

#: How long a certificate is valid, and how long before expiry ``apply`` renews it. Years can pass between two runs.
VALID, RENEW_BEFORE = timedelta(days=30 * 365), timedelta(days=10 * 365)
#: Start of validity. It is early, for hosts whose clock was reset by a power failure. It is also before July 2019: Apple's
#: TLS library rejects server certificates that start later and are valid for more than 825 days
#: (https://support.apple.com/103769).
NOT_BEFORE = datetime(2000, 1, 1, tzinfo=UTC)
#: Added to the subject of host certificates while two CAs are trusted. A server loads its certificate and the CA file
#: together but presents only the certificate, so this marker shows that it has loaded the file with both CAs.
TWO_CAS_MARKER = "trusts the former and the new CA"
#: Names for local connections: health checks, the script that runs before each start (gate/main.sh), and redis-cli.
LOOPBACK_NAMES = ("127.0.0.1", "::1", "localhost")


def certificate_names(*names: str) -> tuple[str, ...]:
    """Returns the names for a host's certificate: the non-empty ``names`` and the loopback names."""
    return tuple(dict.fromkeys(name for name in (*names, *LOOPBACK_NAMES) if name))


def certificate_needs_renewal(
    certificate: bytes, wanted_names: Iterable[str], ca_pem: bytes, *, two_cas: bool = False
) -> str | None:
    """Returns why the CA (``ca_pem``) must issue a new certificate for a host, or ``None`` if there is no reason.

    ``two_cas`` is true during a CA rotation, while both the old and the new CA are trusted.
    """
    issuer = x509.load_pem_x509_certificate(ca_pem)
    try:
        current = x509.load_pem_x509_certificate(certificate)
    except ValueError:
        return "it is not a certificate"
    # A renewed CA needs new host certificates, because only a new certificate shows that a server has reloaded its files.
    if current.not_valid_after_utc != issuer.not_valid_after_utc:
        return f"it expires on {current.not_valid_after_utc:%Y-%m-%d}, its CA on {issuer.not_valid_after_utc:%Y-%m-%d}"
    if bool(current.subject.get_attributes_for_oid(NameOID.ORGANIZATIONAL_UNIT_NAME)) != two_cas:
        return "the servers must reload the CA file"
    wanted = {_canonical_name(name) for name in wanted_names}
    if difference := wanted ^ _names_of(current):
        return f"its names differ: {', '.join(sorted(difference))}"
    try:
        current.verify_directly_issued_by(issuer)
    except ValueError, TypeError, InvalidSignature:
        return "a different CA issued it"
    return None


class Pki:
    """Issues certificates and saves them in the local state or, if ``save_state`` is false, only in memory."""

    def __init__(self, local_state: LocalState, *, save_state: bool = True) -> None:
        self._local_state = local_state
        self._save_state = save_state
        self._unsaved: dict[str, bytes] = {}

    def ca_certificate(self, now: datetime) -> bytes:
        """Returns the CA's certificate, creating or renewing it if necessary.

        Renewal keeps the key and subject, so old and new host certificates are valid with both CA files.
        """
        with self._local_state.locked() if self._save_state else nullcontext():
            trusted, keys = self._ca_certificates(), self._ca_keys()
            if not trusted:
                key = _new_key()
                self._write("pki/ca.key", _key_pem(key))  # first, so that no certificate lacks its key
                self._write("pki/ca.crt", created := self._new_ca_certificate(key, now))
                return created
            issuer = next((c for c in trusted if keys and _key_matches(c, keys[0])), trusted[0])
            remaining = x509.load_pem_x509_certificate(issuer).not_valid_after_utc - now
            if remaining > RENEW_BEFORE or self._lacks_key(issuer):
                return issuer
            renewed = self._new_ca_certificate(self._ca_key(issuer), now)
            self._write("pki/ca.crt", b"".join(renewed if c == issuer else c for c in trusted))
            return renewed

    def update_ca_files(self, phase: str | None, now: datetime) -> None:
        """Updates the CA files for a rotation phase. Save the phase in the local state first. Does nothing without a CA.

        It is safe to repeat or interrupt the call: only the phase ``accept`` writes two files, and a new key stays
        unused until its certificate exists.
        """
        with self._local_state.locked():
            trusted, keys = self._ca_certificates(), self._ca_keys()
            files = {}
            if phase == ACCEPT and len(trusted) == 1:
                key = _new_key()
                # If the old CA's key is lost, an unrelated key takes its place, so that the new CA signs nothing yet.
                files["pki/ca.key"] = (keys[0] if keys else _key_pem(_new_key())) + _key_pem(key)
                files["pki/ca.crt"] = trusted[0] + self._new_ca_certificate(key, now)
            elif phase == USE and len(keys) > 1:
                files["pki/ca.key"] = keys[1]
            elif phase == END and len(trusted) > 1:
                files["pki/ca.crt"] = self.ca_certificate(now)
            for name, content in files.items():
                self._local_state.write(name, content, new_generation=False)

    def certificate(self, host: str, names: Iterable[str], now: datetime) -> HostCertificate:
        """Returns the host's existing certificate if it is still valid, or issues a new one."""
        ca_pem, wanted = self.ca_certificate(now), tuple(names)
        two_cas = len(self._ca_certificates()) > 1
        certificate, key = self._read(f"pki/hosts/{host}.crt"), self._read(f"pki/hosts/{host}.key")
        if (
            certificate is None
            or key is None
            or not _key_matches(certificate, key)
            or (
                not {*map(_canonical_name, wanted)} <= _names_of(x509.load_pem_x509_certificate(certificate))
                if self._lacks_key(ca_pem)
                else certificate_needs_renewal(certificate, wanted, ca_pem, two_cas=two_cas)
            )
        ):
            certificate, key = self._issue(host, wanted, now, two_cas=two_cas)
        digest = x509.load_pem_x509_certificate(certificate).fingerprint(hashes.SHA256()).hex()
        return HostCertificate(self._read("pki/ca.crt") or b"", certificate, key, digest)

    def _lacks_key(self, ca_pem: bytes) -> bool:
        """Whether the CA's key is lost. Format 0 stores it only in the local state of the computer that created it.

        Hosts then keep their certificates until a CA rotation, because applications trust only this CA.
        """
        keys = self._ca_keys()
        return not keys or (len(keys) > 1 and not _key_matches(ca_pem, keys[0]))

    def _ca_certificates(self) -> list[bytes]:
        return _pem_blocks(self._read("pki/ca.crt"))

    def _ca_keys(self) -> list[bytes]:
        return _pem_blocks(self._read("pki/ca.key"))

    def _read(self, name: str) -> bytes | None:
        return self._unsaved.get(name) or self._local_state.read(name)

    def _write(self, name: str, content: bytes) -> None:
        if self._save_state:
            self._local_state.write(name, content)
        else:
            self._unsaved[name] = content

    def _new_ca_certificate(self, key: ec.EllipticCurvePrivateKey, now: datetime) -> bytes:
        name = _subject_name(f"Redkeep CA of {self._local_state.name}")
        certificate = (
            _builder(name, name, key, now + VALID)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(_key_usage(ca=True), critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
            .sign(key, hashes.SHA256())
        )
        return certificate.public_bytes(Encoding.PEM)

    def _issue(
        self, host: str, names: tuple[str, ...], now: datetime, *, two_cas: bool
    ) -> tuple[bytes, bytes]:
        ca_pem = self.ca_certificate(now)
        ca, ca_key = x509.load_pem_x509_certificate(ca_pem), self._ca_key(ca_pem)
        key = _new_key()
        alternative_names = x509.SubjectAlternativeName([_general_name(name) for name in names])
        issuer_key = x509.AuthorityKeyIdentifier.from_issuer_public_key(ca_key.public_key())
        certificate = (
            _builder(_subject_name(host, two_cas=two_cas), ca.subject, key, ca.not_valid_after_utc)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_key_usage(ca=False), critical=True)
            .add_extension(x509.ExtendedKeyUsage([Usage.SERVER_AUTH, Usage.CLIENT_AUTH]), critical=False)
            .add_extension(alternative_names, critical=False)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
            .add_extension(issuer_key, critical=False)
            .sign(ca_key, hashes.SHA256())
        )
        certificate_pem, key_pem = certificate.public_bytes(Encoding.PEM), _key_pem(key)
        self._write(f"pki/hosts/{host}.key", key_pem)
        self._write(f"pki/hosts/{host}.crt", certificate_pem)
        return certificate_pem, key_pem

    def _ca_key(self, certificate: bytes) -> ec.EllipticCurvePrivateKey:
        keys = self._ca_keys()
        where = str(self._local_state.folder / "pki")
        if self._lacks_key(certificate):
            raise RefusedError(
                tr("the key of the deployment's certificate authority is missing"),
                where=f"{where}/ca.key",
                next=tr(
                    "copy the folder .redkeep from the computer that created the deployment. Or, with the "
                    "deployment file that was applied last: {rotate}, then {rotate_finish}",
                    rotate=Run("rotate", "ca").conditional,
                    rotate_finish=Run("rotate", "--finish"),
                ),
            )
        loaded = load_pem_private_key(keys[0], None)
        if not (isinstance(loaded, ec.EllipticCurvePrivateKey) and _key_matches(certificate, keys[0])):
            raise RefusedError(
                tr("this key does not belong to the CA"),
                where=f"{where}/ca.key",
                next=tr("restore the correct key file"),
            )
        return loaded


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey, end: datetime
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(NOT_BEFORE)
        .not_valid_after(end)
    )


def _subject_name(common_name: str, *, two_cas: bool = False) -> x509.Name:
    # X.520 limits a common name to 64 characters. Clients verify only the alternative names.
    attributes = [x509.NameAttribute(NameOID.COMMON_NAME, common_name[:64])]
    if two_cas:
        attributes.append(x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, TWO_CAS_MARKER))
    return x509.Name(attributes)


def _new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def _pem_blocks(pem: bytes | None) -> list[bytes]:
    """Splits a PEM file into its certificates or keys."""
    return re.findall(rb"-----BEGIN .+?-----END [^\n]+\n", pem or b"", re.DOTALL)


def _key_usage(*, ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not ca,
        key_cert_sign=ca,
        crl_sign=ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _general_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def _canonical_name(name: str) -> str:
    try:
        return str(ipaddress.ip_address(name))
    except ValueError:
        return name.lower()


def _names_of(certificate: x509.Certificate) -> set[str]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return set()
    return {_canonical_name(str(name.value)) for name in names}


def _key_matches(certificate: bytes, key: bytes) -> bool:
    """Whether the key belongs to the certificate. A run might have been interrupted between writing the two files."""
    try:
        public_key = x509.load_pem_x509_certificate(certificate).public_key()
        return public_key == load_pem_private_key(key, None).public_key()
    except ValueError:
        return False


def _key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
