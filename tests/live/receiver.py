"""An HTTP server that records heartbeats, and the alerts that the Apprise library sends."""

from __future__ import annotations

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

#: The bundled server has a fix, and this message comes at any time. ``tests/lab/updates/test_update.py`` tests it.
NEW_FIX = ": A fix is available"


class Receiver:
    def __init__(self, ignore: str = "", host: str = "127.0.0.1") -> None:
        """Messages with ``ignore`` in their title are accepted, but not recorded."""
        self.messages: list[dict[str, str]] = []
        self.beats: list[str] = []
        #: messages with this word in their title get HTTP status 503, and are recorded in ``refused``
        self.refuse = ""
        self.refused: list[dict[str, str]] = []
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
                message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                refused = receiver.refuse and receiver.refuse in message["title"]
                if not any(words and words in message["title"] for words in (ignore, NEW_FIX)):
                    (receiver.refused if refused else messages).append(message)
                self.send_response(503 if refused else 200)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                """Keeps the request log out of the test output."""

        self._server = ThreadingHTTPServer((host, 0), Handler)
        self.host, self.port = host, self._server.server_port
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    @property
    def titles(self) -> list[str]:
        return [message["title"] for message in self.messages]

    @property
    def url(self) -> str:
        """The Apprise URL of this server."""
        return f"json://{self.host}:{self.port}"

    @property
    def heartbeat_url(self) -> str:
        return f"http://{self.host}:{self.port}/beat"

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()
