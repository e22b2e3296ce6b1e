"""Calls with retries, on top of the choice of a node. A Connection belongs to one event loop."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import math
import random
import time
from collections.abc import Awaitable, Callable

from ._failover import Failover
from ._node import Abandoned, FailoverEpoch, Node, Response, ServerTooOld, TLSError, TooLarge, item_error, suggests_failover
from ._settings import Settings
from ._wire import Message, parse_duration
from .errors import CarillonError

log = logging.getLogger("carillon")

TRY_TIMEOUT = 10.0
"""Limits one try, so that a frozen node costs a try and not the whole call."""
_LAST_TRY_MARGIN = 0.5
_WARNING_INTERVAL = 60.0
_MAX_IN_FLIGHT = 32
"""Limits calls other than long polls, because each needs a connection of its own."""
_CLAIMS = ("WorkerService/Claim", "ExchangeService/Exchange")


def backoff(tries: int, hint: float | None = None) -> float:
    """Returns the seconds to wait after a number of tries. Jitter keeps callers that failed together from retrying together."""
    return max(min(0.01 * 2.0 ** min(tries, 10), 2.0), hint or 0) * random.uniform(1, 1.5)


class _RetryBudget:
    """Limits retries after overload to a tenth of the calls plus one a second, so that clients do not multiply the load."""

    def __init__(self) -> None:
        self._tokens, self._filled = 10.0, time.monotonic()

    def credit(self, tokens: float) -> None:
        self._tokens = min(10, self._tokens + tokens)

    def allows(self, error: CarillonError) -> bool:
        if error.code == "unavailable" or "rate limit" in error.message:  # Neither is overload.
            return True
        self.credit(time.monotonic() - self._filled)
        self._filled = time.monotonic()
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True


class Connection:
    """Makes calls to a cluster. If it belongs to one worker, claims and completions go to the node that the last claim named."""

    def __init__(self, settings: Settings, *, for_worker: bool = False) -> None:
        self.timeout = settings.timeout
        self.budget = _RetryBudget()
        self.claim_sent = math.inf
        """When a claim was first sent since the worker reset this. Choosing and checking a node can make it much later than the call."""
        epoch = FailoverEpoch()
        self._failover = Failover([Node(url, settings, epoch) for url in settings.urls], spread=settings.spread)
        self._home = ""
        self._home_methods = (*_CLAIMS, "WorkerService/Complete") if for_worker else ()
        self._in_flight = asyncio.Semaphore(_MAX_IN_FLIGHT)
        self._warned: dict[str, float] = {}

    async def close(self) -> None:
        await self._failover.close()

    async def call(
        self,
        method: str,
        request: Message,
        *,
        idempotent: bool = True,
        timeout: float | None = None,
        backs_off: bool = True,
        on_retry: Callable[[CarillonError, bool], None] | None = None,
    ) -> Message:
        """Calls a method, such as "JobService/GetJob", until it succeeds, may not be repeated or times out. Raises CarillonError.

        on_retry may change the request, or end the call by raising an exception. Its second argument says whether another address has
        yet to be tried. Without backs_off, the call is repeated only at such an address.
        """
        wait = parse_duration(request.get("wait", "0s"))
        deadline = time.monotonic() + (wait + self.timeout if timeout is None else timeout)
        node_count = len(self._failover.nodes)
        # On a slow link the call itself can make each node in turn fail its health check, so interruptions are limited.
        interruptions = node_count - 1 if idempotent else 0
        tries, tls_failures, ambiguous = 0, 0, False
        self.budget.credit(0.1)
        while True:
            tries += 1
            async with contextlib.nullcontext() if wait else self._in_flight:
                node = await self._failover.choose(long_poll=wait > 0, home=self._home if method in self._home_methods else "")
                try:
                    if not node.has_passed_check and not method.startswith("ClusterService/"):  # Operators need those in an upgrade.
                        node = await self._route(node, min(TRY_TIMEOUT, deadline - time.monotonic()))
                    limit = min(wait + TRY_TIMEOUT, deadline - time.monotonic())
                    return await self._try(node, method, request, limit, interruptions > 0)
                except CarillonError as error:
                    failure = error
            self._set_home(method, "")
            ambiguous = ambiguous or not failure.not_applied
            failure.not_applied = not ambiguous  # The server's word is about one try, but the caller needs to know about all.
            if suggests_failover(failure):
                self._failover.failed(node, failure)
            interruptions -= isinstance(failure, Abandoned)
            tls_failures = tls_failures + 1 if isinstance(failure, TLSError) else 0
            if not failure.retryable or (ambiguous and not idempotent) or tls_failures >= node_count:
                raise failure
            moves_on = isinstance(failure, Abandoned) or (suggests_failover(failure) and tries < node_count)
            delay = 0 if moves_on else _delay(tries, failure, deadline)
            if time.monotonic() + delay >= deadline or not (moves_on or (backs_off and self.budget.allows(failure))):
                raise failure
            if wait:  # Only an outage may use up the time limit, not a second wait. The caller polls again.
                request["wait"], wait = "0s", 0
            if on_retry:
                on_retry(failure, moves_on)
            await asyncio.sleep(delay)

    async def _try(self, node: Node, method: str, request: Message, timeout: float, may_abandon: bool) -> Message:
        if method in _CLAIMS:
            self.claim_sent = min(self.claim_sent, time.monotonic())
        self._failover.watch(node)
        response = await node.post(f"carillon.v1.{method}", request, timeout, may_abandon=may_abandon)
        self._failover.succeeded(node, response)
        if response.is_suspect:
            self._set_home(method, "")
        elif method in _CLAIMS:
            self._set_home(method, response.home)
        self._log_warnings(response)
        return response.message

    def _set_home(self, method: str, name: str) -> None:
        """If the home is out of reach, the worker stays at the node that named it, which knows how long it has been there."""
        if method in self._home_methods and (not name or self._failover.find_home(name)):
            self._home = name

    async def _route(self, node: Node, timeout: float) -> Node:
        """Returns node or, if that is too old, another. A server before 0.6.0 could ignore an option and create a different job."""
        self._failover.watch(node)
        try:
            if await node.is_new_enough(timeout):
                return node
        except CarillonError as error:
            error.not_applied = True
            raise
        for other in self._failover.others(node):
            with contextlib.suppress(CarillonError):
                if await other.is_new_enough(min(timeout, 3)):
                    return other
        raise ServerTooOld("failed_precondition", "the server is older than 0.6.0, and must be upgraded first", not_applied=True)

    def _log_warnings(self, response: Response) -> None:
        if "carillon-warning" not in response.headers:
            return
        with contextlib.suppress(ValueError, KeyError, TypeError):
            for warning in json.loads(f"[{response.headers['carillon-warning']}]"):
                if time.monotonic() - self._warned.get(warning["code"], -math.inf) >= _WARNING_INTERVAL:
                    self._warned[warning["code"]] = time.monotonic()
                    log.warning("server warning %s: %s", warning["code"], warning["message"])


def _delay(tries: int, failure: CarillonError, deadline: float) -> float:
    """A long backoff must not skip the last seconds in which a leader may appear."""
    delay = backoff(tries, failure.retry_after)
    latest = deadline - time.monotonic() - _LAST_TRY_MARGIN
    return min(delay, latest) if latest >= max(failure.retry_after or 0, 0.02) else delay


async def send_batch(
    items: list[Message],
    send: Callable[[list[Message]], Awaitable[Message]],
    send_half: Callable[[list[Message]], Awaitable[list[Message | CarillonError]]] | None = None,
) -> list[Message | CarillonError]:
    """Returns a result or an error for each item.

    A request that is too large for a proxy, or that one item makes invalid, is split until only the items at fault fail.
    The halves are sent one after the other, through send_half if it is given.
    """
    try:
        results = (await send(items)).get("results", [])
    except CarillonError as error:
        if len(items) > 1 and (isinstance(error, TooLarge) or error.message.startswith(("unmarshal", "items["))):
            middle = len(items) // 2
            send_half = send_half or (lambda half: send_batch(half, send))
            halves = await send_half(items[:middle]) + await send_half(items[middle:])
            return halves if error.not_applied else [mark_ambiguous(result) for result in halves]
        return [error] * len(items)
    if len(results) != len(items):
        return [CarillonError("internal", f"the server sent {len(results)} results for {len(items)} items")] * len(items)
    return item_results(results)


def item_results(results: list[Message]) -> list[Message | CarillonError]:
    return [item_error(result["error"]) if "error" in result else result for result in results]


def mark_ambiguous(result: Message | CarillonError) -> Message | CarillonError:
    """Records in an item's error that an earlier try may have been applied."""
    if isinstance(result, CarillonError):
        result.not_applied = False
    return result
