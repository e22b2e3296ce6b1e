"""The lease process's main program: it fills the worker's slots, relays messages, and shuts down gracefully."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import math
import os
import socket
import sys
import time
from collections.abc import AsyncIterator, Callable
from typing import Any

from .._connection import Connection
from .._sources import TIMEOUT_TYPE, origin
from .._wire import Message
from ..errors import CarillonError, WorkerStuck
from ..execution import Reason
from .channel import Config, StartFailed, receive
from .claims import Claims
from .health import Health
from .heartbeats import Heartbeats
from .lease import UNSTARTED, Lease, failure
from .lingering import Lingering
from .parent import Parent
from .pool import Pool
from .prefetch import Demand, Prefetch
from .reporter import Reporter
from .runner import InWorker, Runner
from .stalls import DeadlockWarning, StuckTasks, UpgradeWarning
from .tasks import Tasks
from .waiting import Waiting

log = logging.getLogger("carillon.worker")

_INTERRUPT_WAIT = 3.0
"""How many seconds interrupted tasks have to return at shutdown before their jobs are released without them. A pool may take longer."""
_DRAIN_TIMEOUT = 10.0
"""For at least how many seconds a stopping worker retries its last outcomes."""
_CHECKPOINT_WAIT = 5.0
"""For at most how many seconds an outcome waits for its attempt's last checkpoint to be stored."""
_ORPHAN_TIMEOUT = 3.0
"""For how many seconds outcomes are delivered and jobs handed back after the worker has been killed."""
_CHECK_INTERVAL = 0.2
_MAX_UNREPORTED = 1000
"""Claims pause while this many outcomes are waiting for the server."""


class _Manager:
    def __init__(self, config: Config, parent: Parent, tasks: Tasks) -> None:
        connection = Connection(config.settings, for_worker=True)
        self._config = config
        self._parent = parent
        self._tasks = tasks
        self._reporter = Reporter(connection, config.claim["worker"], tasks, self._settled)
        self._heartbeats = Heartbeats(connection, config.claim["worker"], tasks, self._interrupt, self._confirmed, parent.is_suspended)
        self._prefetch = Prefetch(config.max_prefetch)
        self._claims = Claims(connection, config, self._reporter, self._prefetch)
        self._runner: Runner = (
            Pool(config.concurrency, config.pool, self._handle, self._dispatch)
            if config.pool
            else InWorker(config.concurrency, parent.send, self._handle)
        )
        self._stuck = StuckTasks(config.stuck_after)
        self._health = Health(parent, config.blocked_after)
        self._upgrades = UpgradeWarning()
        self._lingering = Lingering(self._runner.suspend)
        self._numbers = itertools.count()
        self._running: dict[int, Lease] = {}  # including the waiting and the unconfirmed
        self._waiting = Waiting(self._waited_too_long)
        self._unconfirmed: dict[Lease, Message] = {}  # These have a slot.
        self._unreported: set[Lease] = set()
        self._stops = 0
        self._has_ended = False
        self._error: Exception | None = None
        self._waiters: dict[asyncio.Future[None], Callable[[], object]] = {}

    async def run(self, messages: AsyncIterator[list[tuple[Any, ...]]], first: list[tuple[Any, ...]]) -> None:
        try:
            self._health.serve(self._config.health_address)
        except StartFailed as error:
            self._fail(error)
        self._handle(*first)
        self._tasks.start(self._receive(messages))
        self._tasks.start(self._heartbeats.renew_forever())
        self._tasks.start(self._heartbeats.send_logs_forever())
        self._tasks.start(self._heartbeats.send_checkpoints_forever(self._notify))
        self._tasks.start(self._watch())
        claiming = self._tasks.start(self._fill_slots())
        await self._wait_until(lambda: self._stops or self._error)
        claiming.cancel()
        await asyncio.wait([claiming])
        await self._shut_down()
        await self._runner.wait_closed()
        self._has_ended = True
        self._notify()
        self._parent.send("exit", self._error)
        if isinstance(self._error, WorkerStuck):
            await self._parent.enforce_exit(self._error, self._config.may_kill_worker)

    async def _receive(self, batches: AsyncIterator[list[tuple[Any, ...]]]) -> None:
        async for messages in batches:
            self._handle(*messages)
        await self._exit_as_orphan()

    def _handle(self, *messages: tuple[Any, ...]) -> None:
        for message in messages:
            self._apply(message)
        self._dispatch()

    def _apply(self, message: tuple[Any, ...]) -> None:
        match message:
            case ("finish", number, outcome) if number in self._running:
                self._prefetch.task_ended()
                self._finish(self._running[number], outcome)
            case ("line", number, created, level, text) if number in self._running:
                self._running[number].log.add(created, level, text)
            case ("checkpoint", number, data) if number in self._running:
                self._running[number].checkpoint = data
            case ("waiting", number, change) if number in self._running:
                self._running[number].awaited_results += change
            case ("lingering", number, is_lingering) if number in self._running:
                self._lingering.update(self._running[number], is_lingering)
                self._free_slots()
            case ("lost", number) if number in self._running:
                self._interrupt(self._running[number], self._running[number].why_ended())
            case ("signalled", number) if number in self._running:
                self._interrupt(self._running[number], "shutdown")
            case ("confirm", number, granted) if number in self._running:
                self._running[number].cancel_timer()
                self._start(self._running[number], granted)
            case ("timeout", number):
                self._interrupt(self._running[number], "timeout")
            case ("record" | "started" | "report" | "sentry" | "untraced" | "killed", *_):
                self._parent.send(*message)
            case ("alive",):
                self._parent.responded()
            case ("pong",):
                self._health.worker_responded()
            case ("fatal", error):
                self._fail(error)
            case ("stop",):
                self._stops += 1

    def _fail(self, error: Exception) -> None:
        self._error = self._error or error
        self._notify()

    async def _watch(self) -> None:
        deadlock = DeadlockWarning(self._config.concurrency)
        while not self._parent.is_gone():
            deadlock.check(self._running.values(), time.monotonic())
            if not self._parent.is_suspended():
                self._check_stuck()
            self._health.update(self._problem())
            self._runner.report_starts()
            await asyncio.sleep(_CHECK_INTERVAL)
        await self._exit_as_orphan()

    def _problem(self) -> str | None:
        """Returns why the worker cannot work. The probe needs no credentials, so it shows no details."""
        if self._error:
            return f"the worker is ending after an error ({type(self._error).__name__}); see its log"
        if self._stops:
            return None
        if self._claims.problem:
            return self._claims.problem
        if self._runner.cannot_start():
            return "the task processes cannot start; see the worker's log"
        if len(self._stuck.leases) >= self._config.concurrency:
            return "every slot is held by a task that cannot be stopped"
        return None

    def _check_stuck(self) -> None:
        for lease in self._stuck.check(time.monotonic()):
            self._parent.report_stuck(lease)
            self._notify()
        for lease in self._stuck.leases:
            if lease.has_timed_out and not lease.is_reported and lease in self._heartbeats.leases:
                self._report(lease, failure("the task cannot be stopped", origin(TIMEOUT_TYPE)))  # It keeps its slot.
        is_blocked = self._parent.check_blocked() and bool(self._stuck.leases)
        if (self._config.concurrency if is_blocked else len(self._stuck.leases)) >= self._config.max_stuck:
            tasks = ", ".join(sorted({lease.kind for lease in self._stuck.leases}))
            advice = "" if self._config.pool else "; run tasks in processes, which can be killed"
            self._fail(
                WorkerStuck(f"the worker has ended, because {len(self._stuck.leases)} of its tasks cannot be stopped ({tasks}){advice}")
            )

    async def _exit_as_orphan(self) -> None:
        """Shuts down without a grace period, so that finished jobs do not run again, and waiting ones need not wait for their leases."""
        self._stops = 2
        self._runner.drain()
        for lease in list(self._running.values()):
            self._interrupt(lease, "lease_lost")
        self._runner.kill()
        if not self._config.pool:  # The remaining tasks may have crashed the worker, so their leases must count as lost.
            for lease in list(self._running.values()):
                self._vacate(lease)
                self._heartbeats.leases.discard(lease)
        self._notify()
        await self._wait_until(lambda: self._has_ended, _ORPHAN_TIMEOUT)
        os._exit(0)

    def _demand(self) -> Demand | None:
        return self._prefetch.demand(self._runner.slots(), len(self._running)) if len(self._unreported) < _MAX_UNREPORTED else None

    async def _fill_slots(self) -> None:
        while True:
            await self._wait_until(self._demand)
            if self._claims.linger and self._runner.lingers and not self._prefetch.is_active:
                await self._wait_until(lambda: not self._running, self._claims.linger)
            while self._parent.is_suspended():  # Every further lease would expire, and bring its job closer to being a dead letter.
                await asyncio.sleep(0.2)
            if not (demand := self._demand()):
                continue
            try:
                response, began = await self._claims.claim(demand)
            except CarillonError as error:
                return self._fail(error)
            self._accept(response.get("leases", []), began, demand.free_slots)
            if response.get("heartbeatNow"):
                self._heartbeats.expedite()

    def _accept(self, leases: list[Message], began: float, free_slots: int) -> None:
        deadline = time.monotonic() + self._prefetch.max_wait()
        for index, granted in enumerate(leases):
            lease = Lease(next(self._numbers), granted, began, is_prefetched=index >= free_slots)
            self._running[lease.number] = lease
            self._heartbeats.leases.add(lease)
            if index < free_slots and self._idle_slots() >= 0:  # A pool may have lost a process meanwhile.
                self._start(lease, granted)
            else:
                self._waiting.add(lease, granted, deadline)
        self._dispatch()
        self._free_slots()

    def _idle_slots(self) -> int:
        return self._runner.slots() - len(self._running) + len(self._waiting)

    def _dispatch(self) -> None:
        """Starts waiting jobs and claims others. It is called whenever a slot may have become idle."""
        while self._idle_slots() > 0 and (first := self._waiting.pop()):
            self._start(*first)
        if not self._waiting:  # The worker is not woken for each job of a backlog.
            self._runner.report_starts()
        self._notify()

    def _waited_too_long(self, lease: Lease) -> None:
        self._prefetch.reset()
        self._finish(lease, UNSTARTED)
        self._notify()

    def _start(self, lease: Lease, granted: Message) -> None:
        """Is for a lease that counts as having a slot. If it may have ended, or is about to, it first waits for a heartbeat."""
        now = time.monotonic()
        if lease.reason or self._stops or self._error or self._idle_slots() < 0:
            self._finish(lease, UNSTARTED)
        elif now >= lease.confirm_after:
            self._unconfirmed[lease], lease.next_heartbeat = granted, -math.inf
        else:  # The worker and durable steps check the lease again. time.monotonic is the same in all processes.
            granted["received"], granted["confirmAfter"] = now, lease.confirm_after
            self._runner.start(lease, granted)

    def _confirmed(self, lease: Lease) -> None:
        if granted := self._unconfirmed.pop(lease, None):
            self._start(lease, granted)
            self._dispatch()

    def _free_slots(self) -> None:
        """A worker without a free slot makes no claim, so it cannot know that no job needs one."""
        self._lingering.free(len(self._running) if self._stops or self._error else len(self._running) - self._runner.slots() + 1)

    def _interrupt(self, lease: Lease, reason: Reason) -> None:
        if lease.number in self._running and (lease.reason is None or reason == "timeout"):
            lease.reason, lease.has_timed_out = lease.reason or reason, reason == "timeout"
            if self._unconfirmed.pop(lease, None) is not None or self._waiting.remove(lease):
                self._finish(lease, UNSTARTED)
                return self._dispatch()
            self._stuck.interrupted(lease, reason, time.monotonic() + self._runner.stop_time)
            self._runner.interrupt(lease, reason)

    def _finish(self, lease: Lease, outcome: Message) -> None:
        """Reports even an attempt whose lease is lost. The server rejects that, but records it and stores its log."""
        self._vacate(lease)
        self._report(lease, outcome)

    def _vacate(self, lease: Lease) -> None:
        self._running.pop(lease.number, None)
        self._lingering.update(lease, False)
        self._stuck.returned(lease)
        lease.cancel_timer()

    def _report(self, lease: Lease, outcome: Message) -> None:
        self._unreported.add(lease)
        item = lease.completion(outcome)
        if "waitForUpgrade" in item.get("failed", ()):
            self._upgrades.report(lease, item["failed"]["error"], time.monotonic())
        if lease.checkpoint and lease in self._heartbeats.leases:
            self._tasks.start(self._report_after_checkpoint(lease, item))
        else:
            self._reporter.report(lease, item)

    async def _report_after_checkpoint(self, lease: Lease, item: Message) -> None:
        lease.next_checkpoint = -math.inf
        await self._wait_until(lambda: not lease.checkpoint, _CHECKPOINT_WAIT)
        self._reporter.report(lease, item)

    def _settled(self, states: list[tuple[Lease, str]]) -> None:
        for lease, state in states:
            self._settle(lease, state)
        self._notify()

    def _settle(self, lease: Lease, state: str) -> None:
        """Is called a second time if a stuck task returns after its timeout was reported."""
        if state == "EXECUTION_STATE_DEAD" and lease.asks_for_restart and not lease.is_settled:
            log.warning("%s has become a dead letter, because it may not start again", lease)
        if not lease.is_settled and (state == "EXECUTION_STATE_DEAD" or (not state and lease.may_be_dead())):
            self._parent.send("dead", lease.number, *lease.dead_letter(), bool(state))
        elif lease.failed:
            self._parent.send("not dead", lease.number)
        lease.is_settled = True
        self._unreported.discard(lease)
        self._heartbeats.leases.discard(lease)

    async def _shut_down(self) -> None:
        def stoppable() -> int:
            return len(self._running) - len(self._stuck.leases)

        self._claims.stop_exchanging()
        for lease in [*self._waiting, *self._unconfirmed]:
            self._interrupt(lease, "shutdown")
        self._runner.drain()
        self._runner.report_starts()
        self._free_slots()
        recovery = self._tasks.start(self._release_interrupted_claim())
        if stoppable():
            log.info("stopping: %d running tasks have %g seconds to finish", stoppable(), self._config.grace)
        grace_end = time.monotonic() + self._config.grace
        await self._wait_until(lambda: not stoppable() or self._stops > 1, self._config.grace)
        for lease in self._running.values():
            self._interrupt(lease, "shutdown")
        await self._wait_until(lambda: not stoppable(), max(_INTERRUPT_WAIT, self._runner.stop_time + 1))
        for lease in list(self._stuck.leases):
            self._finish(lease, failure("the task cannot be stopped", origin("carillon.WorkerStuck")))
        for lease in list(self._running.values()):
            log.warning("releasing %s, although its task has not returned", lease.id)
            self._finish(lease, {"released": {}})
        await recovery
        drain_end = time.monotonic() + _DRAIN_TIMEOUT
        await self._wait_until(lambda: not self._unreported or self._stops > 1, grace_end - time.monotonic())
        await self._wait_until(lambda: not self._unreported, drain_end - time.monotonic())
        for lease in self._unreported:
            log.warning("the outcome of %s was not delivered, so the attempt will count as lost when its lease expires", lease.id)

    async def _release_interrupted_claim(self) -> None:
        for granted in await self._claims.recover():
            self._finish(Lease(next(self._numbers), granted), UNSTARTED)

    async def _wait_until(self, condition: Callable[[], object], timeout: float | None = None) -> None:
        if condition():
            return
        waiter = asyncio.get_running_loop().create_future()
        self._waiters[waiter] = condition
        try:
            await asyncio.wait([waiter], timeout=timeout)
        finally:
            del self._waiters[waiter]

    def _notify(self) -> None:
        for waiter, condition in self._waiters.items():
            if not waiter.done() and condition():
                waiter.set_result(None)


async def _serve(output: int, parent_pid: int) -> None:
    reader = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin.buffer)
    _, writer = await asyncio.open_connection(sock=socket.socket(fileno=output))
    parent, tasks, messages = Parent(parent_pid, writer), Tasks(), receive(reader)
    logging.getLogger("carillon").addHandler(parent)
    logging.getLogger("carillon").setLevel(logging.INFO)
    with contextlib.suppress(StopAsyncIteration):
        (_, config), *first = await anext(messages)
        tasks.start(_Manager(config, parent, tasks).run(messages, first))
        await tasks.failure  # The worker ends this process when it has read the last message.


def main(output: int, parent_pid: int) -> None:
    asyncio.run(_serve(output, parent_pid))
