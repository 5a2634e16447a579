"""A headless Chromium, driven through the DevTools protocol on a pipe."""

from __future__ import annotations

import base64
import json
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.live.servers import until

needs_browser = pytest.mark.skipif(not shutil.which("chromium"), reason="needs chromium")

#: Width and height, without the browser's own bars.
PHONE, DESKTOP = (390, 664), (1280, 800)
_OPTIONS = (
    *("--headless", "--disable-gpu", "--no-first-run", "--hide-scrollbars", "--remote-debugging-pipe"),
    # Chromium itself must request nothing from the network.
    *("--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic"),
    *("--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"),
)


class Browser:
    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._process, self._unread, self._calls, self._session = process, b"", 0, {}
        #: the URLs that the page has requested, and the errors of its scripts
        self.requests: list[str] = []
        self.errors: list[Any] = []
        target = self._call("Target.createTarget", url="about:blank")["targetId"]
        self._session = self._call("Target.attachToTarget", targetId=target, flatten=True)
        self._call("Network.enable")
        self._call("Runtime.enable")

    def open(self, url: str, awaited: str = ".shard") -> None:
        self._call("Page.navigate", url=url)
        until(lambda: self.evaluate(f"!!document.querySelector('{awaited}')"), what="the page")

    def evaluate(self, expression: str) -> Any:
        reply = self._call("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in reply, reply
        return reply["result"].get("value")

    def texts(self, selector: str) -> list[str]:
        """Returns what a reader sees in each of these elements."""
        found = self.evaluate(f"[...document.querySelectorAll({json.dumps(selector)})].map(e => e.innerText)")
        return [text.replace("\xa0", " ") for text in found]

    def text(self, selector: str) -> str:
        return "\n".join(self.texts(selector))

    def view(self, size: tuple[int, int], language: str) -> None:
        width, height = size
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self._call("Emulation.setDeviceMetricsOverride", **metrics)
        self.evaluate(f"language === '{language}' ? show() : $('language').click(); document.fonts.ready")

    def picture(self, file: Path) -> None:
        """Saves the whole page."""
        width, height = self.evaluate("[innerWidth, document.documentElement.scrollHeight]")
        clip = {"x": 0, "y": 0, "width": width, "height": height, "scale": 1}
        reply = self._call("Page.captureScreenshot", clip=clip, captureBeyondViewport=True)
        file.write_bytes(base64.b64decode(reply["data"]))

    def _call(self, method: str, **params: Any) -> dict[str, Any]:
        self._calls += 1
        request = {"id": self._calls, "method": method, "params": params, **self._session}
        self._process.stdin.write(json.dumps(request).encode() + b"\0")
        self._process.stdin.flush()
        while True:
            while b"\0" not in self._unread:
                data = os.read(self._process.stdout.fileno(), 1 << 20)
                assert data, "Chromium has ended"
                self._unread += data
            text, _, self._unread = self._unread.partition(b"\0")
            message = json.loads(text)
            if message.get("id") == self._calls:
                assert "error" not in message, message
                return message["result"]
            if message.get("method") == "Network.requestWillBeSent":
                self.requests.append(message["params"]["request"]["url"])
            elif message.get("method") == "Runtime.exceptionThrown":
                self.errors.append(message["params"])


@contextmanager
def browser(folder: Path, popen: Callable[..., Any] = subprocess.Popen) -> Iterator[Browser]:
    """Fails afterwards if a script had an error, or if the page has requested anything from another machine."""
    options = [*_OPTIONS, f"--user-data-dir={folder / 'chromium'}"]
    options += ["--no-sandbox"] * (os.geteuid() == 0)  # as root, it does not start with its sandbox
    argv = ["sh", "-c", 'exec chromium "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1', "sh", *options]
    process = popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=False)
    try:
        yield (opened := Browser(process))
    finally:
        process.terminate()
        process.communicate(timeout=60)
    assert not opened.errors
    assert not [url for url in opened.requests if not url.startswith(("http://127.0.0.1:", "data:"))]
