"""The settings that ``redkeep client`` prints for client libraries, and the templates behind them."""

from __future__ import annotations

import re
from itertools import product
from pathlib import Path
from typing import Any

import pytest
import yaml
from jinja2 import UndefinedError

from redkeep.clients import comments
from redkeep.clients.libraries import LIBRARIES, Library, find
from redkeep.clients.settings import ConnectionDetails, quoted, settings
from redkeep.clients.timeouts import client_timeouts
from redkeep.errors import UsageError
from redkeep.messages.translation import translated
from redkeep.model.failover.timing import timing_of
from redkeep.model.topology import Address
from redkeep.templating import templates

SECRET = 'p\u00e4ss "word" \\ $'


def details(mode: str = "sentinel", **changes: Any) -> ConnectionDetails:
    servers = tuple(Address("10.0.0.1", port) for port in (7000, 7001, 7002))
    sentinels = tuple(Address("10.0.0.2", port) for port in (8000, 8001, 8002)) if mode == "sentinel" else ()
    values: dict[str, Any] = {
        "deployment": "shop",
        "mode": mode,
        "servers": servers if mode != "standalone" else servers[:1],
        "sentinels": sentinels,
        "ca": "",
        "needs_password": True,
        "password": None,
        "timeouts": client_timeouts(timing_of("balanced", cluster=mode == "cluster")),
    }
    return ConnectionDetails(**(values | changes))


@pytest.mark.parametrize("library", LIBRARIES, ids=lambda lib: lib.name)
@pytest.mark.parametrize("mode", ["standalone", "sentinel", "cluster"])
def test_every_library_gets_the_right_addresses(library: Library, mode: str) -> None:
    wanted = {"sentinel": (8000, 8001, 8002), "cluster": (7000, 7001, 7002), "standalone": (7000,)}[mode]
    others = {7000, 7001, 7002, 8000, 8001, 8002} - set(wanted)
    if mode in library.unsupported_modes:
        with pytest.raises(UsageError, match="cannot use a Cluster"):
            settings(library, details(mode))
        return
    for ca, needs_password in product(("", "/etc/shop/ca.crt"), (True, False)):
        text = "\n".join(
            file.text for file in settings(library, details(mode, ca=ca, needs_password=needs_password))
        )
        assert all(str(port) in text for port in wanted)
        assert not any(str(port) in text for port in others)
        assert ("/etc/shop/ca.crt" in text) is bool(ca)
        assert ("REDIS_PASSWORD" in text) is needs_password
        assert "{%" not in text
        assert "{{" not in text


@pytest.mark.parametrize("library", LIBRARIES, ids=lambda lib: lib.name)
def test_password_is_printed_but_hidden_from_repr(library: Library) -> None:
    files = settings(library, details(password=SECRET))
    assert any(quoted(SECRET, library) in file.text for file in files)
    assert SECRET not in repr(files)
    assert SECRET not in repr(details(password=SECRET))


@pytest.mark.parametrize("name", ["spring-boot", "spring-boot-2.1"])
@pytest.mark.parametrize("mode", ["standalone", "sentinel", "cluster"])
def test_spring_settings_are_valid_yaml(name: str, mode: str) -> None:
    files = {
        file.name.rpartition("/")[2]: file.text
        for file in settings(find(name), details(mode, ca="/ca.crt", password=SECRET))
    }
    spring = yaml.safe_load(files["application.yml"])["spring"]
    redis = spring["redis"] if name == "spring-boot-2.1" else spring["data"]["redis"]
    assert redis["password"] == SECRET


@pytest.mark.parametrize(
    "library", [lib for lib in LIBRARIES if lib.language == "python"], ids=lambda lib: lib.name
)
def test_python_settings_compile(library: Library) -> None:
    for mode, ca in product(("standalone", "sentinel", "cluster"), ("", "/ca.crt")):
        if mode not in library.unsupported_modes:
            for file in settings(library, details(mode, ca=ca, password=SECRET)):
                compile(file.text, file.name, "exec")


def test_a_password_that_spring_would_expand_is_not_revealed() -> None:
    with pytest.raises(UsageError, match="placeholder") as error:
        settings(find("spring-boot"), details(password="a${b}"))
    assert "a${b}" not in str(error.value)


def test_library_is_found_by_alternative_names() -> None:
    assert [find(name).name for name in ("Spring_Boot", "spring")] == ["spring-boot"] * 2
    assert find("spring-boot-2.1").name == "spring-boot-2.1"


def test_unknown_library_error_lists_the_libraries() -> None:
    with pytest.raises(UsageError) as error:
        find("letuce")
    assert "did you mean lettuce?" in error.value.next
    assert all(lib.name in error.value.next for lib in LIBRARIES)


@pytest.mark.parametrize("failover", ["fast", "balanced", "patient", 200, 600_000])
@pytest.mark.parametrize("cluster", [True, False])
def test_timeout_is_short_and_retries_outlast_a_failover(failover: str | int, cluster: bool) -> None:
    timing = timing_of(failover, cluster=cluster)
    timeouts = client_timeouts(timing)
    assert 1_000 <= timeouts["command_ms"] <= 3_000
    assert timeouts["command_ms"] < timeouts["user_timeout_ms"]
    assert timeouts["retry_for_ms"] > timing.detection_ms + 1_000
    assert timeouts["retry_for_ms"] > timeouts["command_ms"]


def test_unknown_name_in_a_template_is_an_error() -> None:
    with pytest.raises(UndefinedError):
        templates("clients/templates").from_string("{{nothing}}").render()


def test_cluster_output_does_not_mention_sentinel_settings() -> None:
    text = settings(find("lettuce"), details("cluster"))[0].text
    assert not re.search("Sentinel(?!s use)", text)


def test_translations_change_only_comments(monkeypatch):
    monkeypatch.setattr(comments, "translated", lambda text: translated(text, "zh"))
    for path in Path(comments.__file__).with_name("templates").rglob("*.txt"):
        english = path.read_text()
        chinese = comments.with_translated_comments(english)
        assert comments._COMMENT.sub("", chinese) == comments._COMMENT.sub("", english), path
        assert set(re.findall(r"\{\{.+?\}\}|\{% .*", chinese)) == set(
            re.findall(r"\{\{.+?\}\}|\{% .*", english)
        ), path
        assert [text for text in comments.comments(chinese) if " the " in text] == [], path
