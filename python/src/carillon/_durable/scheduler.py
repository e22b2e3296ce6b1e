"""Decides when each durable call of an attempt continues.

Outcomes are released one at a time, in the journal's order, and the task runs until it is idle after each. A replay therefore takes the
branches that the first run took. New work begins only when no outcome is left to release, because the task may yet cancel it.
"""

from __future__ import annotations

import asyncio
import contextvars
import json
import logging
import math
import time
from collections.abc import Iterable

from .._outcomes import Interrupted
from .._wire import Message, to_base64
from .cancellation import Cancellation
from .entries import details_of, has_failed, is_pending, kind_of
from .failures import Failures
from .guesses import Guesses, note_for
from .journal import Failure, Journal, Suspended
from .linger import Linger
from .names import Names
from .requests import Activity, Permit, Reply, Request, State, StepError
from .session import Session
from .store import Store

log = logging.getLogger("carillon.worker")

ORDINARY_WORK_LIMIT = 10.0
"""For how many seconds ordinary work delays an outcome or a cancellation, and work that nothing awaits delays a suspension."""
_LONG_POLL = 30.0
_POLL_MARGIN = 0.1
"""How long after the end of the linger its poll may respond. Cancelling a poll costs its connection."""
_MAX_AWAITS = 1000
_ORDER_STEP = 1 / 4096
"""The distance between unrecorded errors, more of which fit between two orders than into a journal."""
_TIMER_ADVICE = (
    "races an ordinary timer or timeout, which a replay would start again; use the timeout of wait, wait_any or first, "
    "race it against sleep_async, or give a function a timeout through with_policy"
)


class Scheduler:
    """Its methods are called on the clients' event loop. With forces_replay, every new outcome ends the attempt, for tests."""

    def __init__(self, journal: Journal, store: Store, linger: Linger, *, received_order: int = 0, forces_replay: bool = False) -> None:
        self.journal = journal
        self.has_server = store.has_server
        self._session = Session(journal, store, self.wake)
        self._entries = self._session.entries
        self.names = Names(self._entries)
        self._linger = linger
        self._forces_replay = forces_replay
        self._requests: dict[Request, None] = {}  # an ordered set
        self._queue: list[Request] = []  # the same by their outcomes, the next one last; it is emptied when that may have changed
        self._driver: asyncio.Task[None] | None = None
        self._wakeup: asyncio.Future[None] | None = None
        self._arrivals: list[Request] | None = []  # until the journal is loaded
        self._loaded_order = 0
        self._received_order = self._error_order = 0.0
        self._repeated_order = received_order
        self._unreplayed: list[float] = []  # the orders of earlier attempts' outcomes that are still ahead, the next one last
        self._progress_time = time.monotonic()
        self._cancellation = Cancellation(journal, self._entries)
        self._failures = Failures(ORDINARY_WORK_LIMIT)
        self._guesses = Guesses(self.names)
        self._awaited_children: set[str] = set()
        self._suspended_threads: set[int | None] = set()
        self._awaits: dict[str, None] = {}
        self._withdrawals = 0

    def submit(self, request: Request) -> None:
        if self._arrivals is None:
            self._admit(request)
        else:
            self._arrivals.append(request)
        self.wake()

    def report(self, request: Request, item: Message) -> None:
        """Records the result or the failure of a function. The error of one without a policy only gets its place among the outcomes."""
        if not (error := request.error):
            return self._session.record(request, {**item, "hadRoom": True})
        after = self._received_order if error.is_guess else max(self._entries.last_order, self._error_order)
        error.order = self._error_order = max(after, self._error_order) + _ORDER_STEP
        request.state = State.FAILED
        self.wake()

    def lost_children(self) -> list[int]:
        """Returns the positions of the unfinished children that the task has begun to wait for."""
        entries = [self._entries.by_name[name] for name in self._awaited_children]
        return sorted(entry["position"] for entry in entries if is_pending(entry))

    def withdraw(self, request: Request) -> None:
        """Ends a call that was cancelled, or whose function was stopped."""
        if self._arrivals and request in self._arrivals:
            self._arrivals.remove(request)
        if request in self._requests:
            self._remove(request)
            self._withdrawals += 1
            if request.kind in ("sleep", "wait") or (request.kind != "results" and request.state is not State.RECORDING):
                self.names.free(request.name)
        self.wake()

    def give_up_slot(self) -> None:
        self._linger.give_up()
        self.wake()

    async def close(self) -> None:
        """Waits until the functions that the task has left running are recorded."""
        has_returned = not self.journal.has_failed and not self.journal.snoozed and not self._guesses.errors
        if self._forces_replay and has_returned:
            if not self.journal.is_used:
                await self._load()
            self._check_determinism()
        for request in list(self._requests):
            if request.thread is None and not self._loop_threads():  # The task has stopped a loop of its own.
                self._remove(request)
        if has_returned and not self.journal.failure:
            self._record_errors(self._failures.unrecorded)
        await self._drain()
        if self._guesses.errors and not self.journal.failure and not self.journal.interrupted.is_set():
            self._refute_guesses(Activity())
            await self._drain()

    async def _drain(self) -> None:
        self.wake()
        while self._driver:
            await asyncio.shield(self._driver)

    def wake(self) -> None:
        self._queue = []
        if self._wakeup and not self._wakeup.done():
            self._wakeup.set_result(None)
        if not self._driver and (self._requests or self._arrivals or self._session.recording):
            self._driver = contextvars.Context().run(lambda: asyncio.create_task(self._drive()))

    async def _drive(self) -> None:
        if self._arrivals is not None:
            await self._load()
        while self._requests or self._session.recording:
            self._wakeup = asyncio.get_running_loop().create_future()
            try:
                withdrawals, activity = self._withdrawals, await self._observe()
                delay = self._advance(activity) if withdrawals == self._withdrawals else 0  # The call's branch has gone on since.
            except Exception as error:  # Otherwise the task would wait for ever.
                log.exception("the scheduler of durable steps has failed")
                self.journal.note_failure(Failure.RETRYABLE, f"the scheduler of durable steps has failed: {error!r}")
                delay = self._advance(Activity())
            if delay > 0 and not self._wakeup.done():
                await asyncio.wait([self._wakeup], timeout=None if delay == math.inf else delay)
        self._session.stop_polling()
        self._driver = None

    async def _load(self) -> None:
        await self._session.load()
        self._loaded_order, self._unreplayed = self._entries.last_order, self._entries.outcome_orders()
        arrivals, self._arrivals = self._arrivals or [], None
        for request in arrivals:
            self._admit(request)

    def _admit(self, request: Request) -> None:
        self._requests[request] = None
        self._note_progress()
        if request.thread is not None:
            self.journal.threads.note(request.thread)
        if request.thread in self._suspended_threads:
            return self._end(request, Suspended())
        if request.kind != "results" and (problem := self.names.reserve(request)):
            return self.journal.note_failure(Failure.PERMANENT, problem)
        if request.kind == "results" or request.name in self._entries.by_name:
            request.state = State.RECORDED
        request.received_order = self._received_order
        self._awaited_children.update(request.children)
        self._failures.admit(request)
        self._cancellation.admit(request)

    async def _observe(self) -> Activity:
        activity = Activity()
        if self.journal.failure or self.journal.is_closed:
            return activity
        for branches in self.journal.loops.copy().values():
            if len(branches):
                await branches.observe(activity)
        if self.journal.threads.root is None:  # An async task awaits the threads that are in durable calls.
            del activity.work[: sum(request.thread is not None for request in self._requests)]
        self.journal.threads.observe(activity, self._requests, self._loop_threads())
        return activity

    def _loop_threads(self) -> set[int]:
        return {branches.thread for branches in self.journal.loops.copy().values() if branches.loop.is_running()}

    def _advance(self, activity: Activity) -> float:
        """Takes the next action, and returns for how many seconds nothing but a call or a response can make another one possible."""
        if self._dismiss_calls():
            return 0
        if self.journal.failure or not self._requests:
            return math.inf
        order, request = self._next_outcome()
        if activity.is_settling or self._awaits_ordinary_work(order, activity):
            return self._recheck_delay()
        if order == math.inf:
            return self._begin_work(activity)
        if self._must_replay(order, request):
            return self._force_replay(activity)
        if self._may_be_preceded(math.ceil(order)):
            return math.inf
        self._release(order, request, activity)
        return 0

    def _must_replay(self, order: float, request: Request | None) -> bool:
        if self.journal.is_closed or (request and request.error) or self._guesses.errors:
            return False
        is_forced = self._forces_replay and order > self._loaded_order
        is_needed = self._entries.must_suspend and not self._session.recording and not self._in_state(State.RUNNING)
        return (is_forced or is_needed) and bool(self._finished_name())

    def _dismiss_calls(self) -> bool:
        """Ends the calls that cannot continue, because the attempt is ending."""
        journal, dismissed = self.journal, list[Request]()
        if journal.failure or journal.interrupted.is_set() or journal.is_closed:
            for request in self._in_state(State.NEW, State.FAILED, State.RECORDED):
                is_effect = request.state is State.NEW and request.kind in ("run", "child") and not self._cancellation.stops(request)
                may_begin = is_effect and not (journal.has_failed or journal.interrupted.is_set() or self._guesses.errors)
                if journal.failure or not (may_begin or self._order_of(request) < math.inf):
                    dismissed.append(request)
        if dismissed and not journal.failure and not journal.is_closed:
            journal.note_failure(Failure.INTERRUPTED, "the attempt was interrupted")
        if dismissed and journal.failure and not journal.interrupted.is_set() and not self._in_state(State.RUNNING):
            journal.unwind()
        for request in dismissed:
            self._end(request, Interrupted(journal.error or "the task has returned"))
        return bool(dismissed)

    def _in_state(self, *states: State) -> list[Request]:
        return [request for request in self._requests if request.state in states]

    def _order_of(self, request: Request) -> float:
        """Returns the order of a call's outcome, which is infinite while it has none that the task may receive."""
        if request.cancelled_order:
            return request.cancelled_order
        if request.state is State.FAILED and request.error:
            return request.error.order
        if request.state is not State.RECORDED:
            return math.inf
        field = "position" if request.kind == "child" else "finishOrder"
        order = max((self._entries.by_name[name].get(field) or math.inf for name in request.names), default=0)
        return order if request.kind in ("run", "child") or order < self._cancellation.position else math.inf

    def _next_outcome(self) -> tuple[float, Request | None]:
        """Returns the earliest outcome that the task has asked for. The interruption has no request."""
        if not self._queue:
            self._queue = sorted(self._requests, key=self._order_of)[::-1]
        request = self._queue[-1]
        order = self._order_of(request)
        return (self._cancellation.order, None) if self._cancellation.order < order else (order, request)

    def _awaits_ordinary_work(self, order: float, activity: Activity) -> bool:
        """Reports whether a branch may still ask for an earlier outcome, or win a race with the one that it has."""
        is_behind = bool(self._unreplayed) and self._unreplayed[-1] < order
        if order == self._cancellation.order <= self._loaded_order:
            _, missing = self._cancellation.match(self._requests)
            is_behind = is_behind or bool(missing)
        may_ask = is_behind and bool(activity.work or activity.background or activity.may_grow)
        if self._is_recent():
            return may_ask or (activity.is_deciding and order < math.inf)
        if may_ask:
            self._unreplayed.clear()
            self._warn_of_work("continues its replay", activity)
        return False

    def _may_be_preceded(self, order: int) -> bool:
        """Reports whether another call may have finished earlier without this attempt knowing, and if so finds out."""
        if order <= self._loaded_order:
            return False
        sent = [as_of for request, as_of in self._session.recording.items() if request in self._requests]
        if sent and self._entries.has_gap(min(sent), order):
            return True
        pending = self._pending_names(request for request in self._requests if request.kind != "run")
        if pending and self._entries.has_gap(min(self._entries.as_of[name] for name in pending), order):
            self._session.poll(pending, 0)
            return True
        return False

    def _pending_names(self, requests: Iterable[Request]) -> list[str]:
        waiting = (request for request in requests if request.state is State.RECORDED and request.kind != "child")
        return list({name: None for request in waiting for name in request.names if is_pending(self._entries.by_name[name])})

    def _release(self, order: float, request: Request | None, activity: Activity) -> None:
        while self._unreplayed and self._unreplayed[-1] <= order:
            self._unreplayed.pop()
        self._received_order = max(self._received_order, order)
        if int(order) > self._repeated_order:
            self.journal.is_repeating = False
        if request is None:
            self._cancellation.release(self._requests)
            self._queue = []
        elif request.cancelled_order:
            self.names.free(request.name)
            self._end(request, self._cancellation.error_for(request))
        else:
            self._deliver(request, activity)

    def _deliver(self, request: Request, activity: Activity) -> None:
        error, entries = request.error, [] if request.error else [self._entries.by_name[name] for name in request.names]
        if not self.journal.is_closed:
            self._confirm_guesses([request])
            if error or (request.kind != "child" and any(map(has_failed, entries))):
                self.journal.has_seen_failure = True
                self._failures.note_received(request, self._requests, activity)
            if error:
                (self._guesses.errors if error.is_guess else self.journal.step_errors).append(error)
        if error or (request.kind == "run" and details_of(entries[0])):
            self.names.note_failed_try(request.name)
        self.names.note_received(request)
        self._end(request, error.copy if error else entries)

    def _record_errors(self, errors: list[StepError]) -> None:
        for error in list(errors):
            self._failures.unrecorded.remove(error)
            error.is_recorded = True  # Otherwise the attempt fails.
            details = to_base64(json.dumps({"order": error.order, "python": error.description}).encode())
            self._session.record(
                Request("run", error.name, error=error), {"failure": error.failure | {"details": details}, "hadRoom": True}
            )

    def _settle_errors(self, activity: Activity) -> float | None:
        """Does what must precede new work after an error. It returns None if there is nothing, and otherwise as _advance does."""
        self._confirm_guesses(self._requests)
        new = self._in_state(State.NEW)
        if doubtful := [request for request in new if self._entries.has_old_entries and self._guesses.applies_to(request)]:
            if self._expects_calls(activity):
                return self._recheck_delay()
            for request in doubtful:
                request.state = State.RUNNING
                request.reply(Permit(1, is_guess=True))
            return math.inf
        if self._guesses.errors:
            if self._expects_calls(activity):
                return self._recheck_delay()
            if self.journal.is_closed or self._session.recording or self._in_state(State.RUNNING):
                return math.inf
            self._refute_guesses(activity)
            return 0
        if activity.work and self._is_recent() and self._failures.concern_only_siblings(new):
            return self._recheck_delay()  # The error may be on its way out of the task.
        self._record_errors(self._failures.due(new))
        if self.journal.failure:
            return 0
        return math.inf if any(request.error for request in self._session.recording) else None

    def _confirm_guesses(self, requests: Iterable[Request]) -> None:
        if self._guesses.are_confirmed_by(requests):
            errors = self._guesses.take()
            self.journal.step_errors += errors
            self._record_errors(errors)

    def _refute_guesses(self, activity: Activity) -> None:
        if doubt := self._guesses.doubt():
            return self.journal.note_failure(Failure.PERMANENT, doubt)
        notes = [note_for(error.name) for error in self._guesses.take()]
        for note in notes:
            self._session.record(Request("run", note), {"run": {}})
        self._failures.unrecorded.clear()  # The task has only reacted to the guesses.
        self._suspend(notes, activity)

    def _expects_calls(self, activity: Activity) -> bool:
        """Reports whether a branch in ordinary code may still make a call."""
        return self._is_recent() and bool(activity.work or activity.background or activity.may_grow)

    def _is_recent(self) -> bool:
        return time.monotonic() - self._progress_time < ORDINARY_WORK_LIMIT

    def _is_held(self, request: Request) -> bool:
        """Reports whether a call that has no outcome waits for the interruption."""
        return self._cancellation.stops(request) and request.state in (State.NEW, State.RECORDED)

    def _interrupt(self, activity: Activity) -> float:
        """Records the held calls, which are the only ones left, unless a branch may still add one."""
        if self._session.recording or self._may_be_preceded(int(self._cancellation.position)):
            return math.inf
        if self._expects_calls(activity):
            return self._recheck_delay()
        self._cancellation.is_recording = True
        self._session.record_interruption([self._cancellation.name_of(request) for request in self._requests])
        return math.inf

    def _is_between_tries(self, request: Request) -> bool:
        return request.kind == "run" and request.state is State.RECORDED and is_pending(self._entries.by_name[request.name])

    def _begin_work(self, activity: Activity) -> float:
        """Is called when the task has received every outcome that it has asked for."""
        if (delay := self._settle_errors(activity)) is not None:
            return delay
        if self._forces_replay and not self._check_determinism():
            return 0
        now, next_retry, has_begun = time.monotonic(), math.inf, False
        room = self._entries.free_entries - len(self._in_state(State.RUNNING)) - len(self._session.recording)
        room -= len(self._failures.unrecorded)
        if not (unheld := [request for request in self._requests if not self._is_held(request)]):
            return self._interrupt(activity)
        blockers = self._failures.blockers(unheld, activity, now)
        if self._failures.is_pausing:
            next_retry = now + self._recheck_delay()
        for request in unheld:
            if request.is_withheld:
                self._check_deferral(request, blockers, activity)
            elif request.state is State.NEW:
                has_begun |= self._begin(request, has_room=room > 0)
                room -= 1
            elif self._is_between_tries(request) and self._entries.deadline(request.name) <= now:
                has_begun |= self._begin(request, has_room=True)
            elif self._is_between_tries(request):
                next_retry = min(next_retry, self._entries.deadline(request.name))
            if self.journal.failure:
                return 0
        return 0 if has_begun and self._pending_names(self._requests) else min(next_retry - now, self._wait(activity))

    def _check_deferral(self, request: Request, blockers: list[Request], activity: Activity) -> None:
        if activity.blocks_loop and request.thread in self._loop_threads() and any(other.thread is None for other in blockers):
            problem = f"must wait for {blockers[0].name!r}, but blocks its event loop; await the call that ends in _async instead"
            self.journal.note_failure(Failure.PERMANENT, f"the durable step {request.name!r} {problem}")

    def _begin(self, request: Request, *, has_room: bool) -> bool:
        """Records a new sleep, wait or child, or lets a function run if its outcome can be recorded."""
        self.journal.is_repeating = False
        if isinstance(request.item, Exception):
            self.names.free(request.name)
            self._end(request, request.item)
        elif request.kind != "run":
            self._session.record(request, request.item)
        elif not has_room or self._entries.free_bytes <= 0:
            problem = "was not run, because the journal is full: its limits are 2,000 entries and 8 MiB"
            self.journal.note_failure(Failure.PERMANENT, f"the durable step {request.name!r} {problem}")
        elif self._session.has_lease():
            request.state = State.RUNNING
            self.names.called.add(request.name)
            request.reply(Permit(self._entries.by_name.get(request.name, {}).get("failures", 0) + 1))
        else:
            return False
        self._note_progress()
        return True

    def _wait(self, activity: Activity) -> float:
        """Polls for pending outcomes while a branch can continue or the task lingers, and then suspends the task."""
        unheld = {request: None for request in self._requests if not self._is_held(request)}
        pending = self._pending_names(unheld)
        if not pending or any(request.kind != "run" for request in self._session.recording):
            return math.inf
        if self._session.unchecked.intersection(pending):  # One request for all lets the server finish them in the order of their events.
            self._session.poll(pending, 0)
            return math.inf
        if timed := self._pending_names(request for request in activity.timed if request in unheld):
            self.journal.note_failure(Failure.PERMANENT, f"the durable step {timed[0]!r} {_TIMER_ADVICE}")
            return 0
        if delay := self._recheck_delay() if self._failures.is_pausing else self._busy_delay(activity):
            self._linger.reset()
            self._session.poll(pending, _LONG_POLL)
            return delay
        may_linger = not activity.blocks_loop and not self._entries.must_suspend
        if may_linger and (remaining := self._linger.remaining(min(map(self._earliest_end, pending)))):
            self._session.poll(pending, min(remaining, _LONG_POLL))
            return remaining + _POLL_MARGIN
        self._suspend(pending, activity)
        return 0

    def _busy_delay(self, activity: Activity) -> float:
        """Returns 0 if no branch can continue, and otherwise when to check again."""
        if activity.work or (activity.background and self._is_recent()):
            return self._recheck_delay()
        return math.inf if self._session.recording or self._in_state(State.RUNNING) or self._session.is_renewing else 0

    def _earliest_end(self, name: str) -> float:
        return self._entries.deadline(name) if kind_of(self._entries.by_name[name]) in ("sleep", "run") else -math.inf

    def _force_replay(self, activity: Activity) -> float:
        if delay := self._busy_delay(activity):
            return delay
        self._suspend([self._finished_name()], activity)
        return 0

    def _finished_name(self) -> str:
        """Returns an entry, if there is one, that the server resumes the task for at once."""
        return next((name for name, entry in self._entries.by_name.items() if not is_pending(entry)), "")

    def _check_determinism(self) -> bool:
        if skipped := self.names.skipped():
            instead = ", ".join(repr(request.name) for request in self._in_state(State.NEW))
            self.journal.note_failure(
                Failure.PERMANENT,
                f"the task is not deterministic: its replay {f'called {instead}' if instead else 'went on'} without reaching the recorded "
                f"step {skipped[0]!r}; move clocks, random values and queries into run",
            )
        return not skipped

    def _suspend(self, names: list[str], activity: Activity) -> None:
        """Ends every call. Only a thread that has made no durable call yet may still make some, because it was invisible until now."""
        unnoticed = self._failures.unnoticed(activity)
        if self._failures.unrecorded and not unnoticed:
            return self._record_errors(self._failures.unrecorded)
        if activity.background:
            self._warn_of_work("is suspended", activity)
        requests = list(self._requests)
        needs_all = not self._awaits and len(requests) == 1 and requests[0].kind == "results"
        self._awaits.update(dict.fromkeys(names))
        awaits = list(self._awaits)
        if len(awaits) > _MAX_AWAITS:  # Those that are left out are noticed at the next resumption.
            awaits = sorted(awaits, key=self._urgency)[:_MAX_AWAITS]
        snoozed = {"awaits": awaits, "awaitsAll": needs_all, "receivedOrder": int(self._received_order)}
        self.journal.suspend(snoozed, unnoticed.copy if unnoticed else None)
        self._suspended_threads = {None, self.journal.threads.root, *self.journal.threads.known}
        self.journal.unwind()
        for request in requests:
            self._end(request, Suspended())

    def _urgency(self, name: str) -> tuple[bool, float]:
        return kind_of(self._entries.by_name[name]) == "child", self._earliest_end(name)

    def _warn_of_work(self, action: str, activity: Activity) -> None:
        places = ", ".join(sorted({*activity.work, *activity.background}))
        log.warning(
            "execution %s %s, although its task is still busy at %s; put slow work into run", self.journal.execution_id, action, places
        )

    def _end(self, request: Request, reply: Reply) -> None:
        self._remove(request)
        request.reply(reply)

    def _remove(self, request: Request) -> None:
        del self._requests[request]
        self._queue = self._queue[:-1] if request in self._queue[-1:] else []
        self._note_progress()
        if request.thread is not None:
            self.journal.threads.note(request.thread)

    def _note_progress(self) -> None:
        self._progress_time = time.monotonic()
        self._linger.reset()

    def _recheck_delay(self) -> float:
        """Ordinary work does not announce its end."""
        return min(max((time.monotonic() - self._progress_time) / 4, 0.0005), 0.1)
