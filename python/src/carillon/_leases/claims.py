"""Claims executions, together with the delivery of outcomes while the worker is busy."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import time

from .._connection import TRY_TIMEOUT, Connection, backoff, item_results
from .._node import ServerTooOld, TLSError
from .._wire import Message, new_key, parse_duration
from ..errors import CarillonError
from .channel import Config
from .prefetch import Demand, Prefetch
from .reporter import Reporter

log = logging.getLogger("carillon.worker")

_CLAIM, _EXCHANGE = "WorkerService/Claim", "ExchangeService/Exchange"
_WAIT = "30s"
_HOLD_ROUND_TRIPS, _MIN_HOLD, _MAX_HOLD = 4, 0.05, 0.25
"""How long an outcome waits for an exchange, in round trips and in seconds. The previous exchange may just have been sent."""
_RECOVERY_TIMEOUT = 5.0
_FAILURE_LOG_INTERVAL = 60.0
_DENIALS = ("unauthenticated", "permission_denied")
_FINAL = (*_DENIALS, "invalid_argument", "not_found", "failed_precondition", "unimplemented")


class Claims:
    """A claim keeps its id until it has a response, so that a lost response loses no leases."""

    def __init__(self, connection: Connection, config: Config, reporter: Reporter, prefetch: Prefetch) -> None:
        self.linger = 0.0
        """How many seconds free slots should wait for the others, so that short tasks share one exchange."""
        self.problem: str | None = None
        """Why the worker cannot claim, if an operator has to act."""
        self._connection = connection
        self._config = config
        self._reporter = reporter
        self._prefetch = prefetch
        self._unanswered: Message | None = None
        self._exchanges_resume = self._failure_logged = -math.inf
        self._has_tried = False

    async def claim(self, demand: Demand) -> tuple[Message, float]:
        """Returns a ClaimResponse, and the earliest start of its leases. It raises CarillonError only if no retry can succeed."""
        request = self._unanswered = {**self._config.claim, "claimId": new_key(), "maxExecutions": sum(demand), "firstTry": True}
        if demand.prefetch:
            request["prefetch"] = demand.prefetch
        self._connection.claim_sent = math.inf
        response = await self._exchange(request) if self.linger else None
        if response is None:
            if not (demand.prefetch and request["firstTry"]):  # The next exchange may be a long time away.
                self.stop_exchanging()
            response = await self._poll(request, "0s" if demand.prefetch else _WAIT)
        self._unanswered = None
        began, now = self._connection.claim_sent, time.monotonic()
        has_backlog = response.get("suggestExchange", False)
        is_prompt = request["firstTry"] and "waited" not in response
        self._prefetch.observe(now - began if has_backlog and is_prompt else None, now)
        self._prefetch.is_active = len(response.get("leases", ())) > demand.free_slots
        if has_backlog and now >= self._exchanges_resume:
            self.linger = min(max(self._prefetch.round_trip, 0.001), 0.02)
            self._reporter.hold(min(max(_HOLD_ROUND_TRIPS * self._prefetch.round_trip, _MIN_HOLD), _MAX_HOLD))
        else:
            self.stop_exchanging()
        return response, began + parse_duration(response.get("waited", "0s"))

    def stop_exchanging(self) -> None:
        self.linger = 0
        self._reporter.hold(0)

    async def recover(self) -> list[Message]:
        """Repeats the claim that a shutdown has interrupted, and returns the leases that the server may have granted for it."""
        if self._unanswered:
            request = {**self._unanswered, "firstTry": False, "wait": "0s"}
            with contextlib.suppress(CarillonError):
                return list((await self._connection.call(_CLAIM, request, timeout=_RECOVERY_TIMEOUT)).get("leases", []))
        return []

    async def _exchange(self, request: Message) -> Message | None:
        """Is tried once. If it fails in any way, its parts are repeated separately, which deals with outages, proxies and denials."""
        if not (batch := self._reporter.take()):
            return None

        def give_up(error: CarillonError, moves_on: bool) -> None:
            raise error

        response: Message = {}
        try:
            exchange = {"items": [completion.item for completion in batch], "claim": request}
            response = await self._connection.call(_EXCHANGE, exchange, timeout=TRY_TIMEOUT, on_retry=give_up)
        except CarillonError as error:  # A proxy may refuse the call itself.
            self._exchanges_resume = time.monotonic() + (1 if error.retryable else 60)
        finally:
            if len(response.get("results", ())) == len(batch):
                self._reporter.resolve(batch, item_results(response["results"]))
            else:
                self._reporter.resend(batch)
        request["firstTry"] = "claim" in response
        return response.get("claim")

    async def _poll(self, request: Message, wait: str) -> Message:
        def failed(error: CarillonError, moves_on: bool = False) -> None:
            request["firstTry"] = False
            earlier, self.problem = self.problem, _problem_of(error)
            if self.problem:  # A long poll would hide that it has been solved.
                request["wait"] = "0s"
            is_new = self.problem not in (None, earlier)
            if is_new or (not moves_on and time.monotonic() - self._failure_logged >= _FAILURE_LOG_INTERVAL):
                self._failure_logged = time.monotonic()
                log.warning("claim failed, retrying until it is accepted: %s", error)

        request["wait"] = wait
        tries = 4
        while True:
            is_first, self._has_tried = not self._has_tried, True
            try:
                response = await self._connection.call(_CLAIM, request, on_retry=failed)
                break
            except CarillonError as error:
                may_get_new_token = error.code in _DENIALS and self._config.settings.token() is not None
                may_recover = may_get_new_token or isinstance(error, ServerTooOld)
                if (error.code in _FINAL and not may_recover) or (is_first and isinstance(error, TLSError)):
                    self._unanswered = None
                    raise
                failed(error)
                tries += 1
                await asyncio.sleep(backoff(tries, error.retry_after))
        self.problem = None
        if self._failure_logged > -math.inf:
            self._failure_logged = -math.inf
            log.info("claims are succeeding again")
        return response


def _problem_of(error: CarillonError) -> str | None:
    if isinstance(error, ServerTooOld):
        return error.message
    return f"the server refuses the worker's credentials ({error.code})" if error.code in _DENIALS else None
