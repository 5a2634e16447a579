"""Errors for messages that could not be delivered."""

from __future__ import annotations

import asyncio
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from redkeep.watch.notify import send


@pytest.mark.parametrize("status", [200, 401, 500])
def test_send_reports_the_http_status_of_a_refused_message(status: int) -> None:
    class Refusing(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(status)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Refusing) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            url = f"json://127.0.0.1:{server.server_port}/secret"
            error = asyncio.run(send(url, "shop: test", "text", "info"))
        finally:
            server.shutdown()
    assert (error == "") == (status == 200)
    assert status == 200 or str(status) in error
    assert "secret" not in error


def test_send_reports_a_connection_error_for_a_closed_port() -> None:
    assert "onnection" in asyncio.run(send("json://127.0.0.1:1", "shop: test", "text", "info"))


def test_send_imports_nothing_from_the_current_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "apprise.py").write_text("open('ran', 'w')")
    monkeypatch.chdir(tmp_path)
    asyncio.run(send("json://127.0.0.1:1", "shop: test", "text", "info"))
    assert not (tmp_path / "ran").exists()


def test_error_does_not_show_an_invalid_url() -> None:
    assert asyncio.run(send("slack://secret", "shop: test", "text", "info")) == "Apprise cannot read this URL"
