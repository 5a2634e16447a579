"""An HTTP server that records heartbeats, and the alerts that the Apprise library sends."""

from __future__ import annotations

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Receiver:
    def __init__(self) -> None:
        self.messages: list[dict[str, str]] = []
        self.beats: list[str] = []
        #: the answer to a heartbeat
        self.beat_reply = b"OK"
        messages, beats, receiver = self.messages, self.beats, self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                beats.append(self.path)
                self.send_response(200)
                self.end_headers()
                self.wfile.write(receiver.beat_reply)

            def do_POST(self) -> None:
                messages.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
                self.send_response(200)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                """Keeps the request log out of the test output."""

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    @property
    def titles(self) -> list[str]:
        return [message["title"] for message in self.messages]

    @property
    def url(self) -> str:
        """The Apprise URL of this server."""
        return f"json://127.0.0.1:{self._server.server_port}"

    @property
    def heartbeat_url(self) -> str:
        return f"http://127.0.0.1:{self._server.server_port}/beat"

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()
