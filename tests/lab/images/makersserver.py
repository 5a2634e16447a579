"""The HTTPS server of makers.py: ``makersserver.py ADDRESS FOLDER``.

FOLDER has www/, server.pem, and the file ``rate`` with the bytes per second of each download (0: no limit).
"""

from __future__ import annotations

import ssl
import sys
import time
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import TCPServer
from typing import Any


class _Handler(SimpleHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def copyfile(self, source: Any, outputfile: Any) -> None:
        while True:
            rate = int((Path(self.directory).parent / "rate").read_text() or 0)
            chunk = source.read(max(1, rate // 10) if rate else 1 << 20)
            if not chunk:
                return
            time.sleep(len(chunk) / rate if rate else 0)
            outputfile.write(chunk)


class _Server(ThreadingHTTPServer):
    server_bind = TCPServer.server_bind  # without the look-up of its own name


def main(address: str, folder: str) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(f"{folder}/server.pem")
    server = _Server((address, 443), partial(_Handler, directory=f"{folder}/www"))
    server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    print("ready", flush=True)
    server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
