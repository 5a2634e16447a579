"""Price lists as people type them, and as spreadsheets save them. All prices are made up."""

from __future__ import annotations

from pathlib import Path

import pytest

from redkeep.errors import UsageError
from redkeep.sizing.catalogue import HostType, catalogue

HEADER = "provider,type,vcpu,memory_gib,packets_per_second,bandwidth_gbps,currency,price_month\n"
SHORT = "provider,type,vcpu,memory_gib,currency,price_month"
SEMICOLONS = HEADER.replace(",", ";")
ROW = "other,x.large,2,7.5,1500000,,EUR,1234.5\n"


def read(text: str, folder: Path) -> list[HostType]:
    (folder / "prices.csv").write_text(text)
    return catalogue([folder / "prices.csv"])


@pytest.mark.parametrize(
    "text",
    [
        f"[Prices] of 2026; by type, per month\n,,,\n\n{HEADER},,cores,GiB,pps,Gbit/s,,€\n{ROW}",
        f"{HEADER}# a comment, with a comma\n{HEADER}{ROW}Total,,2,7.5,,,,1234.5\nPrices without tax\n",
        f"sep=;\n{SEMICOLONS}other;x.large;2;7,5;1.500.000;n/a;EUR;1.234,50\n",
        f"{SEMICOLONS}other;x.large;2,0;7,500;1,5E+06;-;eur;1\u00a0234,5\n",
        f'{HEADER}other, x.large, 2 vCPU, 7.5 GiB, 1.5e6, #N/A,, "€1,234.50"\n',
        f'{HEADER}other,"=""x.large""",２,"7,5","1,500,000",暂无,€,1234.5,,\n',
        (HEADER + ROW).replace(",", "\t"),
        (HEADER + ROW).replace(",", "，"),
        ',Provider,Type,vCPU,Memory (GiB),Packets per second,Price/Month,Notes\n'
        ',other,x.large,2,7.5,1500000,1234.5 EUR,"a\nb"',
    ],
)  # fmt: skip
def test_each_form_gives_the_same_type(text: str, tmp_path: Path) -> None:
    expected = HostType("other", "x.large", 2, 15 << 29, 1_500_000, 0, "EUR", 1234.5)
    assert read(text, tmp_path) == [*catalogue([]), expected]


def test_built_in_types_are_found_in_any_case(tmp_path: Path) -> None:
    text = "provider,type,price_month,for_sale\nTencent,s5.medium4,100,\ntencent,S5.SMALL1,,FALSE\n"
    types = {each.name: each for each in read(text, tmp_path)}
    assert types["S5.MEDIUM4"].price == 100
    assert "S5.SMALL1" not in types


@pytest.mark.parametrize(
    ("text", "where", "words"),
    [
        (f"Prices\n\n{SEMICOLONS}other;x;2;8;;;EUR;1.500\n", "csv:4", "1.500 may mean 1500 or 1.5"),
        (f"{SEMICOLONS}other;x;2;1,875;;;EUR;15\n", "csv:2", "write 1875 or 1.875"),
        (f"{HEADER}other,x,2,8,,,EUR,1,5\n", "csv:2", "more columns"),
        (f"{HEADER}other,x,2,8,,,EUR,ask us\n", "csv:2", "not a number: ask us"),
        ("provider,type,price\ntencent,S5.MEDIUM4,1\n", "csv:1", "name the column price_month"),
        (f"{SHORT},\nother,x,2,8,CNY,1,500\n", "csv:2", "more columns"),
        (f"{SHORT},note\nother,x,2,8,CNY,1,500\n", "csv:2", '"1,500" in quotes'),
        (f"{SHORT}\nother,x,2,8,EUR,1.500\n".replace(",", "\t"), "csv:2", "1500 or 1.5"),
        (f"{SHORT}\nother,x,2,8,CNY,$150\n", "csv:2", "the price is in $"),
        (ROW, "csv", "add a header line"),
        ("PK\x03\x04", "csv", "save the sheet as CSV"),
    ],
)
def test_unclear_lists_are_refused_with_the_line(text: str, where: str, words: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError) as caught:
        read(text, tmp_path)
    assert caught.value.where.endswith(where)
    assert words in str(caught.value)


@pytest.mark.parametrize(
    ("text", "price", "words"),
    [
        (f"{SHORT},disk\nother,x,2,8,CNY,150,500\n", 150, "150,500 may be one number"),
        (f"{SHORT}\nother,x,2,8,USD,1.500\n", 1.5, "read as 1.5"),
        (f"{SHORT}\nother,x,2,8,CNY,1\nOther,X,2,8,CNY,2\n", 2, "price_month 1 in line 2 and 2 here"),
        (SHORT.replace("month", "mnth") + "\nother,x,2,8,CNY,1\n", None, "'price_mnth' is ignored; did you"),
        (f"{SHORT},note,\nother,x,2,8,CNY,¥150,new,\nother,x,2,8,CNY,150.0, 500\n", 150, ""),
    ],
)
def test_doubtful_lists_load_with_a_warning(text, price, words, tmp_path):
    notes = []
    (tmp_path / "prices.csv").write_text(text)
    assert catalogue([tmp_path / "prices.csv"], notes.append)[-1].price == price
    assert [words in note.text for note in notes] == ([True] if words else [])
