"""Which strings of redis-cli a terminal shows as text."""

import pytest

from redkeep.usecases.clitext import readable


def test_text_is_unescaped_and_keeps_its_other_escapes():
    assert readable(rb'1) "\xe4\xbd\xa0\"\n" "\xff"', "utf-8").decode() == r'1) "你\"\n" "\xff"'


@pytest.mark.parametrize(
    "reply", [rb'"\xe4\xbd\xa0\xff"', rb'"\x1b[2J\xe4\xbd\xa0"', rb'"\xc2\x9b"', rb'"\\xe4\\xbd\\xa0"']
)
def test_binary_values_control_characters_and_backslashes_stay(reply):
    assert readable(reply, "utf-8") == reply


def test_the_encoding_of_the_terminal_counts():
    assert readable(rb'"\xe4\xbd\xa0"', "gbk") == '"你"'.encode("gbk")
    assert readable(rb'"\xe4\xbd\xa0"', "ascii") == rb'"\xe4\xbd\xa0"'
