"""The handle of a job that was enqueued in a transaction."""

from __future__ import annotations

import asyncio
import dataclasses
import time
from datetime import datetime, timezone
from typing import Any

from .. import _background
from .._wire import Duration, seconds
from ..app import Job
from ..client import JobHandle
from ..errors import CarillonError

_LONG_AGO = datetime(1971, 1, 1, tzinfo=timezone.utc)
_RELAY_TIMEOUT = 30.0
"""For how many seconds a call without a timeout of its own waits for the relay."""


class OutboxHandle:
    """Stands in for a JobHandle. After the commit, it waits until the relay has created the job, and forwards to that job's handle.

    It finds the job by repeating the relay's create with a deadline in the past, which returns a receipt but never creates a job.
    """

    def __init__(self, job: Job[Any], id: str | None, connection: Any) -> None:
        if id is not None:
            self.id = id
        self.tenant = job.spec.get("tenant") or "default"
        self._job = dataclasses.replace(job, create_before=_LONG_AGO)
        self._handle: JobHandle[Any] | None = None
        self._may_have_committed = not connection.commit_on_exit  # Django does not report the commits of a manual transaction.
        if connection.commit_on_exit:
            connection.on_commit(lambda: setattr(self, "_may_have_committed", True))

    def __repr__(self) -> str:
        return f"<JobHandle {vars(self).get('id', 'in the outbox')}>"

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        if not name.endswith("_async"):
            return getattr(_background.run(self._relayed(_RELAY_TIMEOUT)), name)

        async def call(*args: object, **kwargs: object) -> Any:
            return await getattr(await self._relayed(_RELAY_TIMEOUT), name)(*args, **kwargs)

        return call

    def result(self, timeout: Duration | None = None) -> Any:
        handle, left = _background.run(self._relayed_within(timeout))
        return handle.result(left)

    async def result_async(self, timeout: Duration | None = None) -> Any:
        handle, left = await self._relayed_within(timeout)
        return await handle.result_async(left)

    async def _relayed_within(self, timeout: Duration | None) -> tuple[JobHandle[Any], float | None]:
        """Also returns what is left of the timeout."""
        if timeout is None:
            return await self._relayed(_RELAY_TIMEOUT), None
        deadline = time.monotonic() + seconds("timeout", timeout)
        return await self._relayed(seconds("timeout", timeout)), max(0, deadline - time.monotonic())

    async def _relayed(self, timeout: float) -> JobHandle[Any]:
        if not self._may_have_committed:
            raise RuntimeError("the job's transaction is still open or was rolled back; use the job's handle only after the commit")
        deadline, pause = time.monotonic() + timeout, 0.02
        while self._handle is None:
            try:
                self._handle = await self._job.app.client.aio.enqueue(self._job)
            except CarillonError as error:
                if error.code != "failed_precondition":
                    raise
                if (left := deadline - time.monotonic()) <= 0:
                    raise TimeoutError("the job is still in the outbox; check that a relay is running (manage.py carillon_relay)") from None
                await asyncio.sleep(min(pause, left))
                pause = min(2 * pause, 1)
        return self._handle
