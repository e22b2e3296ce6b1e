"""Serves the health probe. It runs in threads of the lease process, so it responds while a task holds the worker's GIL."""

from __future__ import annotations

import logging
import socket
import socketserver
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler

from .._health import Address
from .._wire import clean_text
from .channel import StartFailed

log = logging.getLogger("carillon.worker")

_MAX_CONNECTIONS = 64


class _Handler(BaseHTTPRequestHandler):
    server: _Server
    timeout = 5

    def do_GET(self) -> None:
        if self.path.partition("?")[0] != "/healthz":
            status, text = 404, "not found; the health probe is at /healthz"
        elif problem := self.server.problem():
            status, text = 503, problem
        else:
            status, text = 200, "ok"
        body = clean_text(text)
        self.send_response(status)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Cache-Control", "no-store")
        self.send_header("X-Content-Type-Options", "nosniff")
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    do_HEAD = do_GET

    def log_message(self, *arguments: object) -> None:
        pass


class _Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = _MAX_CONNECTIONS

    def __init__(self, address: Address, problem: Callable[[], str | None]) -> None:
        self.problem = problem
        self._connections = threading.Semaphore(_MAX_CONNECTIONS)  # Idle ones must not use up the descriptors that heartbeats need.
        if ":" in address[0] or (not address[0] and socket.has_dualstack_ipv6()):
            self.address_family = socket.AF_INET6
        super().__init__(address, _Handler)

    def server_bind(self) -> None:
        if self.address_family == socket.AF_INET6:
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, False)
        super().server_bind()

    def verify_request(self, *request: object) -> bool:
        return self._connections.acquire()

    def shutdown_request(self, request: socket.socket | tuple[bytes, socket.socket]) -> None:
        self._connections.release()
        super().shutdown_request(request)

    def handle_error(self, *request: object) -> None:
        """Clients abandon requests."""


def serve(address: Address, problem: Callable[[], str | None]) -> None:
    """Listens until the process ends. It raises StartFailed if it cannot."""
    try:
        server = _Server(address, problem)
    except (OSError, TypeError) as error:  # socket raises TypeError for a host name that it cannot encode.
        raise StartFailed(f"the health probe cannot listen on {_text(*address)}: {error}") from None
    log.info("the health probe is at http://%s/healthz", _text(*server.socket.getsockname()[:2]))
    threading.Thread(target=server.serve_forever, args=[3600], name="carillon-health", daemon=True).start()


def _text(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
