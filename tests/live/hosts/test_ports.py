"""Finding the users that own the sockets of a TCP connection on this machine."""

from __future__ import annotations

import os
import socket

import pytest

from redkeep.hosts.ports import socket_owners

NOBODY_UID = 65534


@pytest.mark.skipif(os.geteuid() != 0, reason="creates a socket as another user")
@pytest.mark.parametrize(
    ("bound", "dialed"),
    [
        ("127.0.0.1", "127.0.0.1"),
        ("0.0.0.0", "127.0.0.1"),
        ("::", "127.0.0.1"),
        ("::ffff:127.0.0.1", "127.0.0.1"),
        ("::", "::1"),
        ("::1", "::1"),
    ],
)
def test_owner_is_found_before_accept_and_after_the_listener_is_closed(bound: str, dialed: str) -> None:
    if ":" in bound and not socket.has_dualstack_ipv6():
        pytest.skip("needs IPv6")
    "".encode("idna")  # load the codec now: the other user might be unable to read Python's files
    os.seteuid(NOBODY_UID)
    try:
        with socket.socket(socket.AF_INET6 if ":" in bound else socket.AF_INET) as listener:
            listener.bind((bound, 0))
            listener.listen()
            with socket.create_connection((dialed, listener.getsockname()[1])) as client:
                endpoints = client.getpeername(), client.getsockname()
                assert NOBODY_UID in socket_owners(*endpoints)
                with listener.accept()[0]:
                    listener.close()
                    assert socket_owners(*endpoints) == {NOBODY_UID}
    finally:
        os.seteuid(0)
