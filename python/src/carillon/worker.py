"""The worker, which runs tasks in threads and on an event loop.

Package _leases talks to the server for it, from a child process. That also supervises the task processes, which can run the tasks instead.
"""

from __future__ import annotations

import asyncio
import contextvars
import dataclasses
import logging
import math
import os
import pickle
import re
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal

from . import _health, _loading, _logs, _resources, _sentry, _signals, _threads, _tracing
from ._attempt import Attempt, AttemptOptions, Host, packages_of
from ._leases.channel import Config, LeaseProcess, PoolConfig
from ._wire import Duration, Message, duration, seconds
from .app import App

log = logging.getLogger("carillon.worker")

_MAX_PROCESSES = 1024
_DEFAULT_MAX_PREFETCH = 250
_DEFAULT_KILL_AFTER = 5.0
_MAX_KILL_AFTER = 600


class Worker:
    """Claims an app's jobs and runs their tasks. It runs once.

    queues: by default, those of the app's tasks. A mapping gives each queue a weight from 1 to 1,000.
    concurrency: how many tasks run at once without processes. Default: 10.
    processes: runs tasks in this many supervised processes, one at a time in each; "auto" is one per usable core. Each process imports
        the modules that declare the app and its tasks.
    max_tasks_per_process: replaces a process after this many tasks.
    max_memory_per_process: replaces a process whose resident memory exceeds this after a task. In bytes, or such as "500MiB".
    max_prefetch: at most how many claimed jobs wait for a slot while tasks are short, up to 1,000. 0 turns that off. Default: 250.
    kill_after: how long a task in a process has to clean up after Interrupted is raised in it, up to 10 minutes. Its process is then
        killed. Default: 5 seconds.
    lease: how long the worker may go without a heartbeat before it loses a job. Default: each job's own lease.
    grace: how long running tasks may continue after a stop. They are then interrupted, and their jobs released.
    name: identifies the worker in histories. Default: the host name and process id.
    capture_logs: whether to store what tasks log with their attempts.
    stuck_after: when a task that is still running counts as stuck. The retry of an attempt that has timed out waits no longer than
        this. Default: 10 seconds after its timeout, and 5 minutes after a cancellation or a lost lease.
    max_stuck: at this many stuck tasks, the worker shuts down and raises WorkerStuck. Default and maximum: all its slots. -1: never.
    wait_for_upgrade: how long a job with an unknown task or argument waits for a newer worker, up to 7 days.
    linger: how long a task that waits in a durable call stays in memory before it is suspended, up to a minute. 0 turns that off.
        One task is suspended sooner whenever the worker has no free slot.
    health_address: where to serve the health probe, GET /healthz, such as ":8080". Default: CARILLON_HEALTH_ADDRESS, or nowhere.
    """

    def __init__(
        self,
        app: App,
        queues: Sequence[str] | Mapping[str, int] | None = None,
        *,
        concurrency: int | None = None,
        processes: int | Literal["auto"] | None = None,
        max_tasks_per_process: int | None = None,
        max_memory_per_process: int | str | None = None,
        max_prefetch: int | None = None,
        lease: Duration | None = None,
        grace: Duration = 20,
        name: str | None = None,
        capture_logs: bool = False,
        stuck_after: Duration | None = None,
        max_stuck: int | None = None,
        wait_for_upgrade: Duration = 3600,
        linger: Duration = 1,
        kill_after: Duration | None = None,
        health_address: str | None = None,
    ) -> None:
        if isinstance(queues, str):
            queues = [queues]
        if not app.tasks:
            raise ValueError("the app has no tasks; import the modules that declare them before starting a worker")
        self.queues = sorted({task.queue for task in app.tasks.values()}) if queues is None else list(queues)
        if not 1 <= len(self.queues) <= 64:
            raise ValueError(f"a worker needs 1 to 64 queues, but has {len(self.queues)}")
        slots = _slots(concurrency, processes)
        if processes is None and (max_tasks_per_process, max_memory_per_process) != (None, None):
            raise ValueError("max_tasks_per_process and max_memory_per_process need processes")
        if processes is None and kill_after is not None:
            raise ValueError("kill_after needs processes, because a thread cannot be killed")
        if stuck_after is not None and not seconds("stuck_after", stuck_after):
            raise ValueError("stuck_after must be positive")
        upgrade_seconds = seconds("wait_for_upgrade", wait_for_upgrade)
        if upgrade_seconds > 7 * 24 * 3600:
            raise ValueError(f"wait_for_upgrade must be at most 7 days, but is {wait_for_upgrade}")
        if seconds("linger", linger) > 60:
            raise ValueError(f"linger must be at most a minute, but is {linger}")
        if lease is not None and not 1 <= seconds("lease", lease) <= 24 * 3600:
            raise ValueError(f"lease must be 1 second to 24 hours, but is {lease}")
        self.name = name or f"{re.sub(r'[^A-Za-z0-9.-]', '-', socket.gethostname())[:100]}-{os.getpid()}"
        self.attempts_started = 0
        claim = {
            "worker": self.name,
            "queues": self.queues,
            "weights": dict(queues) if isinstance(queues, Mapping) else None,
            "lease": None if lease is None else duration("lease", lease),
        }
        config = Config(
            app.client.aio._carillon_settings,
            claim,
            slots,
            _DEFAULT_MAX_PREFETCH if max_prefetch is None else _count("max_prefetch", max_prefetch, 0, 1000),
            seconds("grace", grace),
            stuck_after=None if stuck_after is None else seconds("stuck_after", stuck_after),
            max_stuck=math.inf if max_stuck == -1 else slots if max_stuck is None else _count("max_stuck", max_stuck, 1, slots),
            pool=None if processes is None else _pool(max_tasks_per_process, max_memory_per_process, kill_after, capture_logs),
            health_address=_health.parse_address(health_address),
            blocked_after=_health.BLOCKED_AFTER,
        )
        options = AttemptOptions(upgrade_seconds, seconds("linger", linger), in_own_process=processes is not None)
        self._carillon_run = _Run(self, app, config, capture_logs, options)

    def run(self) -> None:
        """Works until stop is called or, in the main thread, until SIGTERM, SIGINT or SIGHUP. A second signal ends the grace period.

        It outlasts outages. It raises CarillonError if the server rejects its claims permanently, WorkerStuck at max_stuck, and
        RuntimeError if its processes or its health probe cannot start. It calls run_async, so a subclass needs to override only that.
        """
        with _signals.on_stop_signals(self._carillon_run.shutdown, self.stop):
            asyncio.run(self._carillon_run.run_on_own_loop())

    async def run_async(self) -> None:
        """Is like run, but async tasks use the caller's event loop and signals are left alone. Cancelling it calls stop."""
        await self._carillon_run.run()

    def stop(self) -> None:
        """Begins a graceful shutdown and returns. A second call ends the grace period. It is safe in any thread and in signal handlers."""
        self._carillon_run.stop()

    def health_problem(self) -> str | None:
        """Returns why the worker cannot work, or None if it can, as its health probe does. It is safe in any thread, and never blocks.

        A worker is healthy while it is busy, while it stops gracefully, and while the server is unreachable.
        """
        return self._carillon_run.health_problem()


class _Run:
    """The private state and methods of a Worker. They are kept apart, so that its subclasses can use any name."""

    def __init__(self, worker: Worker, app: App, config: Config, capture_logs: bool, options: AttemptOptions) -> None:
        self.load: Callable[[], App] | None = None  # Set by a command that knows how task processes can load the app.
        self.options = options
        self.shutdown = _signals.Shutdown()
        self._worker = worker
        self._app = app
        self._config = config
        self._capture_logs = capture_logs
        self._leases = LeaseProcess()
        self._attempts: dict[int, Attempt] = {}  # By the numbers that the lease process gives them.
        self._threads = _threads.Threads()
        self._own_executor: _threads.Executor | None = None  # That of the loop that Worker.run has created.
        self._is_in_run_async = False
        self._has_run = self._has_warned_of_traces = False
        self._status: _health.Status | None = None  # Set while the lease process runs.
        self._reports = _sentry.Reports()

    async def run_on_own_loop(self) -> None:
        self._own_executor = self._install_executor(owns_loop=True)
        if self._is_in_run_async:  # An override of run_async has called run in another thread, and would be called without end.
            return await self.run()
        self._is_in_run_async = True
        try:
            await self._worker.run_async()
        finally:
            self._is_in_run_async = False

    async def run(self) -> None:
        _loading.refuse_nested_worker()
        if self._has_run:
            raise RuntimeError("a worker runs only once; create another")
        self._has_run = True
        serving = asyncio.create_task(self._serve(self._install_executor(owns_loop=False) or self._own_executor))
        try:
            await asyncio.shield(serving)
        except asyncio.CancelledError:
            self._worker.stop()
            await serving
            raise

    def stop(self) -> None:
        self.shutdown.begin()
        self._leases.stop()

    def health_problem(self) -> str | None:
        status = self._status
        return status.problem() if status else "the worker is not running"

    def _install_executor(self, *, owns_loop: bool) -> _threads.Executor | None:
        return _threads.install_executor(self._config.concurrency + 32, owns_loop)

    async def _serve(self, executor: _threads.Executor | None) -> None:
        _logs.enable_own_loggers()
        config = self._final_config()
        name = self._worker.name
        loop = asyncio.get_running_loop()
        host = Host(name, self._app, loop, self.options, self.shutdown, self._leases.send_paced, self._finish, self._reports.hold)
        capture = _logs.Capture(host)
        if self._capture_logs and not config.pool:
            logging.root.addHandler(capture)
        processes = f" with {config.concurrency} processes" if config.pool else ""
        log.info("worker %s is serving the queues %s%s", name, ", ".join(self._worker.queues), processes)
        status = self._status = _health.Status("the worker's event loop or its lease process", config.blocked_after)
        try:
            await self._leases.run(config, lambda message: self._receive(host, status, message))
        finally:
            self._status = None
            if stuck := self._stuck():
                _threads.limit_exit(stuck)
                if executor:
                    executor.has_stuck_calls = True
            for attempt in stuck:
                attempt.abandon()
            for attempt in list(self._attempts.values()):
                attempt.interrupt("lease_lost")
            self._threads.close()
            logging.root.removeHandler(capture)

    def _stuck(self) -> list[Attempt]:
        return [attempt for attempt in list(self._attempts.values()) if attempt.is_stuck]

    def _final_config(self) -> Config:
        """Adds what is known only when the worker runs."""
        if not self._config.pool:
            return dataclasses.replace(self._config, may_kill_worker=threading.current_thread() is threading.main_thread())
        loader = _loading.Loader(self._app, self.load)
        setup = pickle.dumps((self._worker.name, loader, _logs.Levels(), _sentry.relay(), self._capture_logs, self.options))
        return dataclasses.replace(self._config, pool=dataclasses.replace(self._config.pool, packages=packages_of(self._app), setup=setup))

    def _receive(self, host: Host, status: _health.Status, message: tuple[Any, ...]) -> None:
        match message:
            case ("start", number, lease) if time.monotonic() >= lease["confirmAfter"]:  # This process was blocked or suspended.
                self._leases.send(("confirm", number, lease))
            case ("start", number, lease):
                started = self._attempts[number] = Attempt(host, number, lease)
                self._worker.attempts_started += 1
                started.start(contextvars.copy_context(), lambda work: self._threads.run(work, len(self._attempts)))
            case ("interrupt", number, reason):
                if attempt := self._attempts.get(number):
                    attempt.interrupt(reason)
            case ("suspend", number):
                if attempt := self._attempts.get(number):
                    attempt.give_up_slot()
            case ("stuck", number, text):
                self._leases.send(("alive",))
                if attempt := self._attempts.get(number):
                    attempt.is_stuck = True
                    text += "\n" + attempt.stack()
                    if failed := attempt.final_timeout():
                        self._reports.send_now(number, failed, attempt.sentry_tags())
                log.warning("%s", text.strip())
            case ("started", total):
                self._worker.attempts_started = total
            case ("log", level, text):
                log.log(level, "%s", text)
            case ("record", *details):
                _logs.replay(*details)
            case ("ping", problem):
                status.update(problem)
                self._leases.send(("pong",))
            case ("report", number, data):
                self._reports.hold(number, data)
            case ("dead", *details):
                self._reports.send(*details)
            case ("not dead", number):
                self._reports.discard(number)
            case ("killed", lease, failed) if notify := self._app._carillon_on_killed:
                host.loop.run_in_executor(None, notify, lease, failed, host.worker)
            case ("sentry", data):
                _sentry.Report.unpack(data).send()
            case ("untraced",) if _tracing.has_provider() and not self._has_warned_of_traces:
                self._has_warned_of_traces = True
                log.warning("the spans of tasks are lost, because OpenTelemetry is not set up in a module that task processes import")

    def _finish(self, number: int, outcome: Message) -> None:
        del self._attempts[number]
        self._leases.send(("finish", number, outcome))


def _count(name: str, value: object, least: int, most: int) -> int:
    if not isinstance(value, int) or not least <= value <= most:
        raise ValueError(f"{name} must be {least} to {most:,}, but is {value!r}")
    return value


def _slots(concurrency: int | None, processes: int | str | None) -> int:
    if processes is None:
        return 10 if concurrency is None else _count("concurrency", concurrency, 1, 100_000)
    if concurrency not in (None, processes):
        raise ValueError("concurrency cannot be combined with processes, because each process runs one task at a time")
    if processes == "auto":
        return min(_resources.usable_cores(), _MAX_PROCESSES)
    if isinstance(processes, bool | str):
        raise ValueError(f'processes must be a number or "auto", but is {processes!r}')
    return _count("processes", processes, 1, _MAX_PROCESSES)


def _pool(max_tasks: int | None, max_memory: int | str | None, kill_after: Duration | None, capture_logs: bool) -> PoolConfig:
    if kill_after is not None and seconds("kill_after", kill_after) > _MAX_KILL_AFTER:
        raise ValueError(f"kill_after must be at most 10 minutes, but is {kill_after}")
    return PoolConfig(
        max_tasks=math.inf if max_tasks is None else _count("max_tasks_per_process", max_tasks, 1, 10**9),
        max_memory=math.inf if max_memory is None else _resources.memory_limit("max_memory_per_process", max_memory),
        kill_after=_DEFAULT_KILL_AFTER if kill_after is None else seconds("kill_after", kill_after),
        capture_logs=capture_logs,
        interpreter_flags=subprocess._args_from_interpreter_flags(),  # type: ignore[attr-defined]  # such as -O, as in multiprocessing
    )
