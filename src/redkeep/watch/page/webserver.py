"""Serves the status page (``content.py``) from a separate thread."""

from __future__ import annotations

import asyncio
import secrets
import socket
import threading
from contextlib import suppress
from functools import partial
from importlib.resources import files
from typing import Any

import uvicorn
from starlette.applications import Starlette
from starlette.middleware.base import BaseHTTPMiddleware, RequestResponseEndpoint
from starlette.middleware.trustedhost import TrustedHostMiddleware
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, RedirectResponse, Response

from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.state.localstate import LocalState
from redkeep.watch.page.content import TOKEN_FILE, StatusPage

#: Enough for ten browsers that load the page at the same time.
_MAX_CONNECTIONS = 64
#: File in ``web/`` -> its media type.
_FILES = {
    "index.html": "text/html; charset=utf-8",
    "page.css": "text/css",
    **dict.fromkeys(("basics.js", "charts.js", "overview.js", "usage.js", "page.js"), "text/javascript"),
    **dict.fromkeys(("text.woff2", "bold.woff2", "mono.woff2"), "font/woff2"),
}
_HEADERS = {
    # No external resources or inline scripts: node names and logs are untrusted.
    "Content-Security-Policy": "default-src 'self'; img-src data:; frame-ancestors 'none'",
    "Cache-Control": "no-store",
    "X-Content-Type-Options": "nosniff",
}


class _Listener(socket.socket):
    """A listening socket that closes its oldest connection if there are too many.

    Otherwise idle clients, which need no access token, could use up the file descriptors that ``redkeep watch``
    needs for its probes and messages. Uvicorn limits only the number of requests.
    """

    _accepted: tuple[socket.socket, ...] = ()

    def accept(self) -> tuple[socket.socket, Any]:
        connection, address = super().accept()
        accepted = [other for other in self._accepted if other.fileno() >= 0]
        if len(accepted) >= _MAX_CONNECTIONS:
            with suppress(OSError):
                accepted.pop(0).shutdown(socket.SHUT_RDWR)
        self._accepted = (*accepted, connection)
        return connection, address


def serve(page: StatusPage) -> None:
    """Starts the web server. With TLS, it requires an access token. Raises ``UsageError`` if the port is in use."""
    try:
        listener = _Listener(fileno=socket.create_server((page.address, page.port)).detach())
    except OSError as error:
        raise UsageError(
            tr(
                "the page cannot use port {port} of {address}: {reason}",
                port=page.port,
                address=page.address,
                reason=error.strerror,
            ),
            where="redkeep watch --page",
            next=tr("choose another port: {watch}", watch=Run("watch", "--page", page.port + 1)),
        ) from None
    app = Starlette()
    for path in ("/", "/{name}"):
        app.add_route(path, partial(_respond, page))
    # Prevents DNS rebinding, which would let any website read this page.
    app.add_middleware(TrustedHostMiddleware, allowed_hosts=page.host_names)
    tls: dict[str, Any] = {}
    if page.certificate:
        local_state = LocalState(page.file, page.name)
        token = (local_state.read(TOKEN_FILE) or b"").strip()
        if not token:
            token = secrets.token_urlsafe().encode()
            local_state.write(TOKEN_FILE, token + b"\n")
        app.add_middleware(BaseHTTPMiddleware, dispatch=partial(_authorize, token, f"redkeep-{page.port}"))
        tls = {"ssl_certfile": page.certificate, "ssl_keyfile": page.key}
    config = uvicorn.Config(
        app, log_level="error", access_log=False, lifespan="off", ws="none", backlog=_MAX_CONNECTIONS, **tls
    )
    server = uvicorn.Server(config)
    threading.Thread(target=lambda: asyncio.run(server.serve([listener])), daemon=True).start()


async def _respond(page: StatusPage, request: Request) -> Response:
    name = request.path_params.get("name", "index.html")
    if name == "state":
        return JSONResponse(page.current_state(), headers=_HEADERS)
    if name == "band":  # the data of the chart
        hours = {"24": 24, "720": 720}.get(request.query_params.get("hours", ""), 1)
        return Response(page.chart(hours), media_type="application/json", headers=_HEADERS)
    if name == "metrics":
        return PlainTextResponse(page.metrics(), headers=_HEADERS)
    if name in _FILES:
        content = files("redkeep.watch.page").joinpath("web", name).read_bytes()
        return Response(content, media_type=_FILES[name], headers=_HEADERS)
    return Response(status_code=404)


async def _authorize(
    token: bytes, cookie_name: str, request: Request, call_next: RequestResponseEndpoint
) -> Response:
    """Accepts the token as a bearer token or a cookie. A token in the URL is moved into the cookie."""
    in_url = request.query_params.get("token")
    bearer = request.headers.get("authorization", "").removeprefix("Bearer ")
    if not secrets.compare_digest((in_url or bearer or request.cookies.get(cookie_name, "")).encode(), token):
        return PlainTextResponse("Open this page with /?token=TOKEN\n", 403, _HEADERS)
    if not in_url:
        return await call_next(request)
    response = RedirectResponse("/", headers=_HEADERS)
    # samesite="strict" would break links from a chat. "lax" is safe, because the page is read-only.
    response.set_cookie(cookie_name, in_url, 365 * 86400, secure=True, httponly=True, samesite="lax")
    return response
