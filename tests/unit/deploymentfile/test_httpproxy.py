"""The key ``http_proxy``, and the URL that the hosts get."""

import pytest

from redkeep.errors import SpecError
from redkeep.model.deploymentfile.httpproxy import proxy_url
from redkeep.model.deploymentfile.load import load

FILE = "mode: standalone\nhosts: [local]\nhttp_proxy: "


@pytest.mark.parametrize(
    ("typed", "url"),
    [
        ("http://10.0.0.5:3128/", "http://10.0.0.5:3128"),
        (" proxy.example:8080\n", "http://proxy.example:8080"),
        ("HTTP://proxy.example", "http://proxy.example:80"),
        ("http://[2001:db8::1]:3128", "http://[2001:db8::1]:3128"),
        ("http://me:p@ss/w'#d@proxy:3128", "http://me:p%40ss%2Fw%27%23d@proxy:3128"),
        ("http://me:p%40ss@proxy:3128", "http://me:p%40ss@proxy:3128"),
        *(
            (wrong, "")
            for wrong in ("", "socks5://proxy:1080", "http://proxy:port", "http://a b", "http://p:1/x")
        ),
    ],
)
def test_a_url_as_it_is_typed(typed, url):
    assert proxy_url(typed) == url


def test_a_url_alone_is_enough():
    assert load(FILE + "http://10.0.0.5:3128").http_proxy.url == "http://10.0.0.5:3128"


@pytest.mark.parametrize("form", ["{}", "{{url: '{}'}}", "{{env: '{}'}}", "['{}']"])
def test_a_password_in_the_file_is_refused_and_not_quoted(form):
    with pytest.raises(SpecError) as raised:
        load(FILE + form.format("http://me:hunter2@proxy:3128"))
    assert "hunter2" not in str(raised.value)
    assert "env: SHOP_PROXY" in raised.value.next


@pytest.mark.parametrize(
    "section", ["{direct: [a.example]}", "{env: P, url: 'p:1'}", "{env: P, hosts: [other]}"]
)
def test_an_incomplete_section_is_refused(section):
    with pytest.raises(SpecError, match="http_proxy"):
        load(FILE + section)


@pytest.mark.parametrize("typed", ["$SHOP_PROXY", "${SHOP_PROXY}", "SHOP_PROXY"])
def test_a_variable_is_no_host_name(typed):
    with pytest.raises(SpecError) as raised:
        load(FILE + typed)
    assert "http_proxy: {env: SHOP_PROXY}" in raised.value.next
