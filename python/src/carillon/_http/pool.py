"""Opens and reuses the connections to one address."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import ssl
import sys
import weakref
from collections.abc import Iterable
from urllib.parse import SplitResult, quote, unquote, urlsplit

from .._wire import to_base64
from .proxy import port_of, proxy_for
from .replies import Reply
from .stream import Stream

_MAX_IDLE = 32
_NEXT_ADDRESS_DELAY = 0.25
"""After how many seconds a host's next IP address is tried as well."""


class NotSent(OSError):
    """No connection could be made, so the server has seen nothing of the request."""


class Pool:
    """tls is the context for an https URL, and otherwise None."""

    def __init__(self, url: str, tls: ssl.SSLContext | None) -> None:
        self._url, self._tls = urlsplit(url), tls
        self._proxy = urlsplit(proxy) if (proxy := proxy_for(url)) else None
        self._host = self._url.netloc if self._url.netloc.isascii() else self._url.netloc.encode("idna").decode()
        self._prefix = quote(self._url.path, safe="/%:@!$&'()*+,;=")
        self._headers = f"Host: {self._host}\r\nAccept-Encoding: identity\r\n"
        if self._proxy and not tls:  # The proxy reads the request itself.
            self._prefix = f"http://{self._host}{self._prefix}"
            self._headers += _credentials(self._proxy)
        self._streams: weakref.WeakSet[Stream] = weakref.WeakSet()
        self._idle: list[Stream] = []
        self._release = functools.partial(_release, self._idle)  # Streams must not keep their pool alive.
        self._has_finalizer = False

    async def close(self) -> None:
        """Closes all connections, and fails their requests."""
        _close_all(self._streams)
        await asyncio.sleep(0)  # Transports close their sockets in the loop's next iteration.

    def close_idle(self) -> None:
        _close_all(self._idle)

    def post(self, path: str, headers: str, body: bytes) -> asyncio.Future[Reply]:
        """Starts a request, which may fail with OSError. Cancelling or failing the future ends it. Each header ends with CRLF."""
        head = f"POST {self._prefix}/{quote(path)} HTTP/1.1\r\n{self._headers}{headers}Content-Length: {len(body)}\r\n\r\n"
        request, reply = head.encode() + body, asyncio.get_running_loop().create_future()
        while self._idle:
            if (stream := self._idle.pop()).is_usable:
                stream.send(request, reply, self._release)
                return reply
        task = asyncio.create_task(self._connect_and_send(request, reply))
        reply.add_done_callback(lambda _: task.cancel())
        return reply

    async def _connect_and_send(self, request: bytes, reply: asyncio.Future[Reply]) -> None:
        stream = Stream()
        try:
            await self._connect(stream)
            if not stream.is_open:
                raise ConnectionError("the connection was closed")
        except asyncio.CancelledError:
            stream.close()
            raise
        except Exception as error:
            stream.close()
            if not reply.done():
                failure = NotSent(str(error) or "the connection was closed")
                failure.__cause__ = error
                reply.set_exception(failure)
            return
        if not self._has_finalizer:
            self._has_finalizer = True
            weakref.finalize(self, _close_soon, asyncio.get_running_loop(), self._idle).atexit = False  # type: ignore[misc]
        self._streams.add(stream)
        if reply.done():
            self._release(stream)
        else:
            stream.send(request, reply, self._release)

    async def _connect(self, stream: Stream) -> None:
        peer, tls = (self._proxy, self._proxy_tls) if self._proxy else (self._url, self._tls)
        if peer.scheme not in ("http", "https") or not peer.hostname:
            raise ValueError(f"{self._url.scheme.upper()}_PROXY is not an http or https URL; correct it, or add the host to NO_PROXY")
        loop = asyncio.get_running_loop()
        # The alternatives to asyncio's own loop may lack this option.
        delay = {"happy_eyeballs_delay": _NEXT_ADDRESS_DELAY} if isinstance(loop, asyncio.BaseEventLoop) else {}
        await loop.create_connection(lambda: stream, peer.hostname, port_of(peer), ssl=tls, **delay)  # type: ignore[call-overload]
        if self._proxy and self._tls:
            await self._open_tunnel(stream, self._proxy, self._tls)

    @functools.cached_property
    def _proxy_tls(self) -> ssl.SSLContext | None:
        return ssl.create_default_context() if self._proxy and self._proxy.scheme == "https" else None

    async def _open_tunnel(self, stream: Stream, proxy: SplitResult, tls: ssl.SSLContext) -> None:
        loop = asyncio.get_running_loop()
        target = self._host if self._url.port else f"{self._host}:443"
        reply: asyncio.Future[Reply] = loop.create_future()
        stream.send(f"CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{_credentials(proxy)}\r\n".encode(), reply, lambda _: None)
        if (status := (await reply).status) >= 300:
            raise ConnectionError(f"the proxy {proxy.hostname} responded with HTTP {status}; check HTTPS_PROXY and NO_PROXY")
        if sys.version_info < (3, 11) and proxy.scheme == "https":  # TLS inside TLS works there too, but is not declared to.
            stream.transport._start_tls_compatible = True
        stream.transport = await loop.start_tls(stream.transport, stream, tls, server_hostname=self._url.hostname) or stream.transport


def _credentials(proxy: SplitResult) -> str:
    if not proxy.username and not proxy.password:
        return ""
    pair = f"{unquote(proxy.username or '')}:{unquote(proxy.password or '')}"
    return f"Proxy-Authorization: Basic {to_base64(pair.encode())}\r\n"


def _release(idle: list[Stream], stream: Stream) -> None:
    idle.append(stream)
    if len(idle) > _MAX_IDLE:
        idle.pop(0).close()


def _close_all(streams: Iterable[Stream]) -> None:
    for stream in list(streams):
        stream.close()


def _close_soon(loop: asyncio.AbstractEventLoop, streams: list[Stream]) -> None:
    """Closes the connections of a client that was dropped without being closed. In a forked child, the parent's loop never runs."""
    with contextlib.suppress(RuntimeError):  # The loop is closed.
        loop.call_soon_threadsafe(_close_all, streams)
