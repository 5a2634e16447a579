"""The owners of sockets on this machine."""

from __future__ import annotations

import os
import socket

import pytest

from redkeep.hosts.ports import socket_owners

NOBODY = 65534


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
    "".encode("idna")  # load the codec now: the other user may be unable to read Python's files
    os.seteuid(NOBODY)
    try:
        with socket.socket(socket.AF_INET6 if ":" in bound else socket.AF_INET) as listener:
            listener.bind((bound, 0))
            listener.listen()
            with socket.create_connection((dialed, listener.getsockname()[1])) as client:
                ends = client.getpeername(), client.getsockname()
                assert NOBODY in socket_owners(*ends)
                with listener.accept()[0]:
                    listener.close()
                    assert socket_owners(*ends) == {NOBODY}
    finally:
        os.seteuid(0)
