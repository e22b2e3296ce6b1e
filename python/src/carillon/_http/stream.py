"""One connection, which carries one request at a time."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from collections.abc import Callable, Generator

from .replies import Reply, read_reply

_IDLE_TIMEOUT = 5.0
"""The seconds for which an idle connection is kept. A firewall may drop an older one without notice."""
_READ_BYTES = 32 << 10


class Stream(asyncio.BufferedProtocol):
    """It also reads while it is idle, and so notices at once that the server has closed it."""

    transport: asyncio.Transport

    def __init__(self) -> None:
        self.is_open = False
        self._buffer = memoryview(bytearray(_READ_BYTES))  # For a plain Protocol, asyncio allocates 256 KiB in every read.
        self._received = bytearray()
        self._reply: asyncio.Future[Reply] | None = None
        self._parser: Generator[None, None, Reply]
        self._release: Callable[[Stream], None]
        self._expiry: asyncio.TimerHandle
        self._last_used = time.monotonic()

    @property
    def is_usable(self) -> bool:
        """It checks the time itself, because the timer is late in a process that was suspended."""
        return self.is_open and not self.transport.is_closing() and time.monotonic() - self._last_used < _IDLE_TIMEOUT

    def send(self, request: bytes, reply: asyncio.Future[Reply], release: Callable[[Stream], None]) -> None:
        """Settles reply, and calls release if the stream can be used again. If another party ends reply first, the stream is closed."""
        self._reply, self._release = reply, release
        self._parser = read_reply(self._received, is_tunnel=request.startswith(b"CONNECT "))
        next(self._parser)
        reply.add_done_callback(self._close_if_unfinished)
        self.transport.write(request)

    def close(self, error: BaseException | None = None) -> None:
        if self.is_open and not self.transport.is_closing():
            with contextlib.suppress(OSError):  # A forked child may have a copy of the socket, which would keep the request alive.
                if raw := self.transport.get_extra_info("socket"):
                    with raw.dup() as duplicate:  # uvloop's own object refuses shutdown.
                        duplicate.shutdown(socket.SHUT_RDWR)
            self.transport.abort()
        self._mark_closed()
        reply, self._reply = self._reply, None
        if reply and not reply.done():
            reply.set_exception(error or ConnectionError("the connection broke"))

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        self.transport, self.is_open, self._last_used = transport, True, time.monotonic()
        self._expiry = asyncio.get_running_loop().call_later(_IDLE_TIMEOUT, self._expire)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._received += self._buffer[:nbytes]
        self._parse(has_ended=False)

    def eof_received(self) -> None:
        self._parse(has_ended=True)

    def connection_lost(self, exc: Exception | None) -> None:
        self._mark_closed()
        if exc:
            self.close(exc)
        else:
            self._parse(has_ended=True)

    def _mark_closed(self) -> None:
        if self.is_open:
            self.is_open = False
            self._expiry.cancel()

    def _parse(self, *, has_ended: bool) -> None:
        if not self._reply or self._reply.done():  # Nobody has asked for these bytes, so they must not become the next response.
            return self.close()
        try:
            self._parser.throw(EOFError()) if has_ended else next(self._parser)
        except StopIteration as end:
            self._reply.set_result(end.value)
            self._reply, self._last_used = None, time.monotonic()
            # A proxy may refuse a request before it has all of it.
            if end.value.keeps_connection and not self._received and not self.transport.get_write_buffer_size():
                self._release(self)
            else:
                self.close()
        except EOFError:
            self.close()
        except ValueError as error:
            self.close(ConnectionError(f"the response is not valid HTTP/1.1: {error}"))

    def _close_if_unfinished(self, reply: asyncio.Future[Reply]) -> None:
        if self._reply is reply:
            self.close()

    def _expire(self) -> None:
        left = _IDLE_TIMEOUT if self._reply else self._last_used + _IDLE_TIMEOUT - time.monotonic()
        if left > 0:
            self._expiry = asyncio.get_running_loop().call_later(left, self._expire)
        else:
            self.close()
