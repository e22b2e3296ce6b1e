"""Parses a response as its bytes arrive. Each generator yields when it needs more of them, and is thrown EOFError if none will come."""

from __future__ import annotations

import re
from collections.abc import Generator
from typing import NamedTuple

Headers = dict[str, str]
"""By lower-case name. The values of a repeated header are joined by commas."""

_MAX_HEAD_BYTES = 256 << 10
_PROTOCOL = b"HTTP/1."
_END_OF_HEAD = re.compile(rb"\n\r?\n")
_END_OF_LINE = re.compile(rb"\n")
_CHUNK_SIZE = re.compile(r"([0-9a-fA-F]{1,16})[ \t]*(;|\r?$)")


class Reply(NamedTuple):
    status: int
    headers: Headers
    body: bytes
    keeps_connection: bool


def read_reply(received: bytearray, *, is_tunnel: bool) -> Generator[None, None, Reply]:
    """Removes one response from received, or raises ValueError. The body of a response to CONNECT is not read."""
    status = 100
    while status < 200:  # Interim responses precede the real one.
        while len(received) < len(_PROTOCOL):
            yield
        if not received.startswith(_PROTOCOL):  # Another protocol may never send the empty line.
            raise ValueError(f"it begins with {bytes(received[:40])!r}")
        keeps_connection, status, headers = _parse_head((yield from _read_until(received, _END_OF_HEAD)))
    if is_tunnel:
        body, keeps_connection = b"", status < 300
    elif status in (204, 304):
        body = b""
    elif "transfer-encoding" in headers:
        if headers["transfer-encoding"].lower() != "chunked":
            raise ValueError(f"unsupported Transfer-Encoding {headers['transfer-encoding']!r:.80}")
        body = yield from _read_chunks(received)
    elif "content-length" in headers:
        body = yield from _read_exactly(received, _parse_length(headers["content-length"]))
    else:
        body, keeps_connection = (yield from _read_to_end(received)), False
    return Reply(status, headers, body, keeps_connection)


def _parse_head(head: str) -> tuple[bool, int, Headers]:
    """Returns whether the connection stays open, the status and the headers."""
    first, *lines = head.split("\n")
    headers: Headers = {}
    for line in lines:
        name, _, value = line.partition(":")
        name, value = name.lower(), value.strip()
        headers[name] = f"{headers[name]}, {value}" if name in headers else value
    return first.startswith("HTTP/1.1") and "close" not in headers.get("connection", "").lower(), int(first[9:13]), headers


def _parse_length(text: str) -> int:
    length, *repeats = text.split(", ")
    if not length.isdecimal() or repeats.count(length) != len(repeats):
        raise ValueError(f"invalid Content-Length {text!r:.80}")
    return int(length)


def _read_until(received: bytearray, end: re.Pattern[bytes]) -> Generator[None, None, str]:
    while not (match := end.search(received)):
        if len(received) > _MAX_HEAD_BYTES:
            raise ValueError("its headers are too long")
        yield
    text = received[: match.start()].decode(errors="replace")
    del received[: match.end()]
    return text


def _read_exactly(received: bytearray, count: int) -> Generator[None, None, bytes]:
    while len(received) < count:
        yield
    data = bytes(received[:count])
    del received[:count]
    return data


def _read_chunks(received: bytearray) -> Generator[None, None, bytes]:
    chunks = []
    while True:
        if not (match := _CHUNK_SIZE.match((yield from _read_until(received, _END_OF_LINE)))):
            raise ValueError("a chunk has no size")
        if not (size := int(match[1], 16)):
            break
        chunks.append((yield from _read_exactly(received, size)))
        if (yield from _read_until(received, _END_OF_LINE)).strip():
            raise ValueError("a chunk exceeds its size")
    while (yield from _read_until(received, _END_OF_LINE)).strip():  # trailers
        pass
    return b"".join(chunks)


def _read_to_end(received: bytearray) -> Generator[None, None, bytes]:
    try:
        while True:
            yield
    except EOFError:
        return bytes(received)
