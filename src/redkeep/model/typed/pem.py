"""Reads certificates and keys as editors, web pages and Windows save them."""

from __future__ import annotations

import base64
import re

from redkeep.messages import tr
from redkeep.model.typed.text import NotText, decode, plain

_BLOCK = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \1-----", re.DOTALL)
#: DER begins with a SEQUENCE whose length takes one or two more bytes.
_DER = re.compile(rb"\x30(?:\x81.|\x82..)(.)", re.DOTALL)


def pem_text(data: bytes) -> str:
    """Returns the certificates and keys of a file as PEM in ASCII. Raises ``ValueError`` if it has none.

    Drops the text between them, and repairs indented and joined lines. A certificate may also be in DER.
    """
    if (der := _DER.match(data)) and der[1] == b"\x30":  # keys and PKCS #12 begin with a number instead
        return _block("CERTIFICATE", base64.b64encode(data).decode())
    try:
        blocks = _BLOCK.findall(plain(decode(data)))
    except NotText:
        blocks = []
    text = "".join(_block(label, body) for label, body in blocks)
    if not text or not text.isascii():
        raise ValueError(tr("the file has no certificate or key in PEM format"))
    return text


def _block(label: str, body: str) -> str:
    is_encrypted = ":" in body  # such a key has headers, which must keep their lines
    lines = (
        body.strip().split("\n") if is_encrypted else re.findall(".{1,64}", re.sub(r"\s|\\[rn]", "", body))
    )
    return "\n".join([f"-----BEGIN {label}-----", *lines, f"-----END {label}-----\n"])
