"""Single requests to one node, in the Connect protocol with JSON. A Node belongs to one event loop."""

from __future__ import annotations

import asyncio
import contextlib
import enum
import json
import math
import re
import ssl
import time
from typing import Any, NamedTuple

from ._http import Deadlines, Headers, NotSent, Pool, Reply
from ._settings import Settings
from ._wire import Message, parse_duration
from .errors import CarillonError

GET_CLOCK = "carillon.v1.ClusterService/GetClock"
_HEALTH_CHECK = "grpc.health.v1.Health/Check"
_PROBE_TIMEOUT = 1.0
_MIN_REVISION = 6
"""The API revision of version 0.6.0. From then on, a server refuses the fields that it does not know."""
_RECHECK_INTERVAL = 1.0
"""After how many seconds a node that was too old is asked again."""

_HEADERS = "Content-Type: application/json\r\nConnect-Protocol-Version: 1\r\nUser-Agent: carillon-python\r\n"
_to_json = json.JSONEncoder(separators=(",", ":")).encode

_PROXY_CODES = {400: "invalid_argument", 401: "unauthenticated", 403: "permission_denied", 404: "unimplemented", 405: "unimplemented"}


class Unreachable(CarillonError):
    """The node did not respond, or reported that it is cut off from the majority."""


class Isolated(Unreachable):
    """The node cannot reach a majority."""


class Abandoned(Unreachable):
    """The request was ended because another node is healthier."""


class TLSError(Unreachable):
    """The handshake failed, which usually points to the configuration."""


class TooLarge(CarillonError):
    """A proxy refused the size of the request."""


class ServerTooOld(CarillonError):
    """No address has a server that the call may be sent to. It fails a single call, but a worker keeps trying until the upgrade."""


class Health(enum.IntEnum):
    """Greater is better."""

    UNREACHABLE = 0
    ISOLATED = 1
    DEGRADED = 2
    """The node cannot serve some shards, which may be true of every node."""
    HEALTHY = 3


class Response(NamedTuple):
    message: Message
    headers: Headers

    @property
    def isolated(self) -> bool:
        return self.headers.get("carillon-isolated") == "true"

    @property
    def is_suspect(self) -> bool:
        """Whether the node may be unable to serve, although the request succeeded."""
        return self.isolated or any(item.get("error", {}).get("code") == "unavailable" for item in self.message.get("results", ()))

    @property
    def leader(self) -> str:
        """Which node leads most shards: "self", "other", "none", or "" if the response does not say."""
        return self.headers.get("carillon-leader", "")

    @property
    def home(self) -> str:
        """The opaque name of a node that leads shards, or "". A claim names the worker's home, and a health check its own node."""
        return self.headers.get("carillon-home", "")


class Status(NamedTuple):
    health: Health
    leader: str = ""
    name: str = ""
    """Empty unless the node is healthy and leads a shard."""


class FailoverEpoch:
    """The highest failover epoch of the cluster that a client saw last. The nodes of an old home refuse requests that carry it."""

    _HEADER = "carillon-failover"
    _FORMAT = re.compile(r"([\w-]{1,64})/([1-9]\d{0,14})", re.ASCII)

    def __init__(self) -> None:
        self._cluster_id, self._epoch = "", 0

    def observe(self, response: Headers) -> None:
        match = self._FORMAT.fullmatch(response.get(self._HEADER, ""))
        if match and (match[1] != self._cluster_id or int(match[2]) > self._epoch):
            self._cluster_id, self._epoch = match[1], int(match[2])

    def header(self) -> str:
        return f"{self._HEADER}: {self._cluster_id}/{self._epoch}\r\n" if self._epoch else ""


class Node:
    """One address."""

    def __init__(self, url: str, settings: Settings, epoch: FailoverEpoch) -> None:
        self.url = url
        self.requests: set[asyncio.Future[Reply]] = set()
        """The requests that may be abandoned."""
        self.last_success = -math.inf
        self.has_passed_check = False
        """Whether the node is known to be new enough."""
        self._settings = settings
        self._epoch = epoch
        self._next_check = -math.inf
        self._tls = settings.tls_context() if url.startswith("https:") else None
        if self._tls:
            self._tls.set_alpn_protocols(["http/1.1"])
        self._pool = Pool(url, self._tls)
        self._deadlines = Deadlines(lambda: Unreachable("deadline_exceeded", f"{url} did not respond in time"))

    async def close(self) -> None:
        await self._pool.close()

    async def post(self, procedure: str, request: Message, timeout: float, *, may_abandon: bool = False) -> Response:
        """Makes one request. Raises CarillonError."""
        headers, body = _HEADERS + self._epoch.header(), _to_json(request).encode()
        if token := self._settings.token():
            headers += f"Authorization: Bearer {token}\r\n"
        pending = self._pool.post(procedure, headers, body)
        self._deadlines.add(pending, timeout)
        if may_abandon:
            self.requests.add(pending)
        try:
            reply = await pending
        except OSError as error:
            raise self._transport_error(error) from error
        finally:
            self._deadlines.remove(pending)
            self.requests.discard(pending)
        self._epoch.observe(reply.headers)
        if reply.status == 401:
            self._renew_certificate()
        if reply.status == 401 or "carillon-isolated" in reply.headers:
            # Only a new connection can present a renewed certificate, or reach another node through a load balancer.
            self._pool.close_idle()
        return _interpret(reply, self.url, len(body))

    def abandon_requests(self) -> None:
        reason = f"{self.url} has stopped responding or cannot serve, and another node is healthier"
        for pending in self.requests:
            if not pending.done():
                pending.set_exception(Abandoned("unavailable", reason))

    def _transport_error(self, error: OSError) -> CarillonError:
        not_sent = isinstance(error, NotSent)
        cause: BaseException | None = error
        while cause:
            if isinstance(cause, ssl.SSLError) and cause.errno == ssl.SSL_ERROR_SSL and "EOF" not in str(cause):
                self._renew_certificate()
                return TLSError("unavailable", f"TLS with {self.url} failed: {cause}", not_applied=not_sent)
            cause = cause.__cause__ or cause.__context__
        return Unreachable("unavailable", f"cannot reach {self.url}: {str(error) or 'the connection broke'}", not_applied=not_sent)

    def _renew_certificate(self) -> None:
        if self._tls:
            with contextlib.suppress(ValueError):  # The files may be half replaced.
                self._settings.load_certificate(self._tls)

    async def check(self, procedure: str = _HEALTH_CHECK) -> Status:
        """Returns the node's health and role. The health service is not rate limited, so idle workers can call it often."""
        try:
            response = await self.post(procedure, {}, _PROBE_TIMEOUT)
        except Isolated:
            return Status(Health.ISOLATED)
        except CarillonError as error:
            return Status(Health.UNREACHABLE if suggests_failover(error) else Health.HEALTHY)
        if response.isolated:
            return Status(Health.ISOLATED)
        if "NOT_SERVING" in str(response.message.get("status")):
            return Status(Health.DEGRADED, response.leader)
        return Status(Health.HEALTHY, response.leader, response.home)

    async def probe(self) -> Health:
        """Examines the node before the client moves to it. It also calls the API, because a proxy may not pass health checks on."""
        return min(status.health for status in await asyncio.gather(self.check(), self.check(GET_CLOCK)))

    async def is_new_enough(self, timeout: float) -> bool:
        """Reports whether the node has version 0.6.0 or later. Raises CarillonError."""
        if not self.has_passed_check and time.monotonic() >= self._next_check:
            response = await self.post(GET_CLOCK, {}, timeout, may_abandon=True)
            self.has_passed_check = response.message.get("apiRevision", 0) >= _MIN_REVISION
            self._next_check = -math.inf if self.has_passed_check else time.monotonic() + _RECHECK_INTERVAL
        return self.has_passed_check


def suggests_failover(error: CarillonError) -> bool:
    return error.code in ("unavailable", "deadline_exceeded")


def item_error(item: Message) -> CarillonError:
    """Converts the error of one item of a batch."""
    hint = parse_duration(item["retryAfter"]) if "retryAfter" in item else None
    return CarillonError(item.get("code", "unknown"), item.get("message", ""), not_applied=hint is not None, retry_after=hint)


def _interpret(response: Reply, url: str, request_bytes: int) -> Response:
    try:
        body: Any = json.loads(response.body)
    except ValueError:
        body = None
    if isinstance(body, dict) and response.status == 200:
        return Response(body, response.headers)
    if not isinstance(body, dict) or not isinstance(body.get("code"), str):
        raise _proxy_error(response, url, request_bytes)
    hint = None
    for detail in body.get("details", ()):
        if detail.get("type") == "carillon.v1.RetryHint":
            hint = parse_duration(detail.get("debug", {}).get("retryAfter", "0s"))
    if hint is None and response.status == 429 and "retry-after" in response.headers:
        hint = 1.0
    kind = Isolated if "carillon-isolated" in response.headers and response.status in (503, 504) else CarillonError
    rejected = hint is not None or (400 <= response.status < 500 and body["code"] not in ("canceled", "deadline_exceeded"))
    raise kind(body["code"], body.get("message", ""), not_applied=rejected, retry_after=hint)


def _proxy_error(response: Reply, url: str, request_bytes: int) -> CarillonError:
    """Explains a response that is not Carillon's."""
    status = response.status
    if status == 413:
        advice = f"raise its limit, such as nginx's client_max_body_size, to at least {request_bytes} bytes"
        return TooLarge("invalid_argument", f"a proxy refused the request as too large (HTTP 413); {advice}", not_applied=True)
    if 300 <= status < 400:
        return CarillonError("failed_precondition", f"{url} sent a redirect; use the server's own address", not_applied=True)
    text = f"{url} sent HTTP {status} instead of a response from Carillon: {response.body.decode(errors='replace').strip()[:200]!r}"
    if status in _PROXY_CODES:
        return CarillonError(_PROXY_CODES[status], text, not_applied=True)
    return Unreachable("unavailable", text)
