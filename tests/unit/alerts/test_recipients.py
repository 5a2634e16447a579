"""Webhook addresses as the services show them, and the key ``alerts.from``."""

from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest
from apprise import Apprise

from redkeep.errors import SpecError
from redkeep.model.deploymentfile.digest import unrecorded
from redkeep.model.deploymentfile.keypaths import path_of
from redkeep.model.deploymentfile.keyvalues import key_values
from redkeep.model.deploymentfile.load import load
from redkeep.model.typed.recipients import apprise_url, own_webhook

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")  # of Apprise's own imports
FILE = "mode: standalone\nhosts: [local]\nalerts: "


@pytest.mark.parametrize(
    ("shown", "url"),
    [
        ("oapi.dingtalk.com/robot/send?access_token=a1", "dingtalk://a1"),
        ("qyapi.weixin.qq.com/cgi-bin/webhook/send?key=a-1", "wecombot://a-1"),
        ("open.feishu.cn/open-apis/bot/v2/hook/a-1", "feishu://a-1"),
        ("open.larksuite.com/open-apis/bot/v2/hook/a-1", "lark://a-1"),
        ("hooks.slack.com/services/T1/B2/c3", "slack://T1/B2/c3"),
    ],
)
def test_address_of_a_console(shown, url):
    assert apprise_url(shown) == apprise_url(f" “https://{shown}”\n") == url
    assert Apprise.instantiate(url) is not None
    for other in (f" {url}", f"https://{shown}, {url}", f"https://proxy.example/{shown}"):
        assert apprise_url(other) == other


@pytest.mark.parametrize("path", ["/", "/a/", "/?a=1", "/a/?Key=b%2B%2541+c&method=x&empty=", "/a:b?to=%2F"])
def test_own_webhook_gets_the_same_address(path):
    requested = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            requested.append(self.path)
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(200)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.handle_request, daemon=True).start()
        assert Apprise(own_webhook(f"http://127.0.0.1:{server.server_port}{path}")).notify("text")
    assert requested == [path]


def test_from_is_recorded_only_if_it_is_set():
    assert key_values(load(FILE + "{heartbeat: {env: A}, From: Hosts}"))["alerts.from"] == "hosts"
    assert path_of("alerts.from")
    without = load(FILE + "{to: [{env: A}]}")
    assert not without.alerts.from_hosts
    assert [*without.model_dump(exclude=unrecorded(without))["alerts"]] == ["to", "heartbeat", "language"]


@pytest.mark.parametrize(
    ("keys", "said"),
    [("{from: hosts}", "needs a recipient"), ("{from: watch}", "hosts"), ("{fromm: hosts}", "from")],
)
def test_wrong_from(keys, said):
    with pytest.raises(SpecError) as caught:
        load(FILE + keys)
    assert said in caught.value.what + caught.value.next
    assert "from_" not in caught.value.next


@pytest.mark.parametrize("value", ["URL", "[URL]", "{to: URL}", "{to: [{env: URL}]}"])
def test_an_error_does_not_repeat_a_url(value):
    with pytest.raises(SpecError, match="must not be written") as raised:
        load(FILE + value.replace("URL", "https://example.com/T0KEN"), "redkeep.yaml")
    assert "T0KEN" not in str(raised.value)
