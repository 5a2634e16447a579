"""A server reads quoted values back unchanged. tests/live/accounts/test_acl_live.py tests this on real servers."""

from __future__ import annotations

from urllib.parse import unquote, urlsplit

import pytest
from hypothesis import given
from hypothesis import strategies as st

from redkeep.errors import UsageError
from redkeep.model.topology import Address
from redkeep.planning.hostfiles.quoting import acl_word, check_secret, quote, redis_url

PRINTABLE = st.text(st.characters(exclude_categories=("Cs", "Cc")), min_size=1)


@pytest.mark.parametrize(
    ("value", "quoted"),
    [
        ("simple", '"simple"'),
        ("", '""'),
        ("a b", '"a b"'),
        ("# no comment", '"# no comment"'),
        ('say "x"', r'"say \"x\""'),
        ("back\\slash", r'"back\\slash"'),
        ("it's", '"it\'s"'),
        ("ñ", r'"\xc3\xb1"'),
    ],
)
def test_values_are_quoted_for_the_config_file(value: str, quoted: str) -> None:
    assert quote(value) == quoted


@given(PRINTABLE)
def test_server_reads_a_quoted_value_back_unchanged(value: str) -> None:
    assert _sdssplitargs(quote(value)) == value.encode()


def _sdssplitargs(word: str) -> bytes:
    """Parses a double-quoted word as the server's sds.c does."""
    assert word[0] == word[-1] == '"'
    assert word.isascii()
    value, rest = bytearray(), word[1:-1]
    while rest:
        if rest.startswith("\\x"):
            value.append(int(rest[2:4], 16))
            rest = rest[4:]
        elif rest.startswith("\\"):
            value += rest[1].encode()
            rest = rest[2:]
        else:
            assert rest[0] != '"'
            value += rest[0].encode()
            rest = rest[1:]
    return bytes(value)


@pytest.mark.parametrize("value", ["a\nb", "a\r", "\x00", "\x7f", "\t"])
def test_control_characters_are_refused_without_being_shown(value: str) -> None:
    for check in (quote, check_secret):
        with pytest.raises(UsageError) as refused:
            check("hidden" + value)
        assert "hidden" not in str(refused.value)


def test_an_empty_password_is_refused() -> None:
    with pytest.raises(UsageError, match="empty"):
        check_secret("")


@pytest.mark.parametrize("value", ["", "a b", "a\tb", "a\nb"])
def test_acl_word_that_is_empty_or_has_whitespace_is_refused(value: str) -> None:
    with pytest.raises(UsageError):
        acl_word(value)


@given(PRINTABLE)
def test_any_password_can_be_read_back_from_a_url(password: str) -> None:
    parts = urlsplit(redis_url(Address("203.0.113.1", 6379), user="redkeep", password=password))
    assert (parts.hostname, parts.port, parts.username) == ("203.0.113.1", 6379, "redkeep")
    assert unquote(parts.password or "") == password


def test_urls_support_ipv6_tls_and_passwords() -> None:
    assert redis_url(Address("::1", 6379)) == "redis://[::1]:6379"
    assert (
        redis_url(Address("db.example", 6379), password="p@ss", tls=True)
        == "rediss://:p%40ss@db.example:6379"
    )
