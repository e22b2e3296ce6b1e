"""A real server with a virtual clock for tests. Installing the package registers this module as a pytest plugin."""

from __future__ import annotations

import dataclasses
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pytest

from ._wire import Duration, Message, parse_timestamp, seconds, timestamp
from .app import App
from .client import Client
from .worker import Worker

EPOCH = datetime(2026, 1, 1, tzinfo=timezone.utc)
"""The default initial time of the virtual clock."""

_TIMEOUT = 30.0


class Server:
    """Starts `carillon serve`, which is found through CARILLON_BINARY or PATH, in a temporary directory.

    The virtual clock starts at `at`. With None, the server uses the real clock. Use it as a context manager, or call close.
    """

    def __init__(self, at: datetime | None = EPOCH) -> None:
        self._workers: list[tuple[Worker, Future[None]]] = []
        with ExitStack() as self._cleanup:
            self.address = self._start(at)
            self.client = self._cleanup.enter_context(
                Client(self.address, token=None, tls_ca=None, tls_client_cert=None, tls_client_key=None)
            )
            self._cleanup = self._cleanup.pop_all()

    def __enter__(self) -> Server:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Stops the workers and the server, and gives the apps their own clients back."""
        self._cleanup.close()

    def connect(self, app: App) -> None:
        """Makes an app enqueue its jobs here."""
        self._cleanup.callback(setattr, app, "client", app.client)
        app.client = self.client

    def work(self, app: App, *, force_replay: bool = False, **options: Any) -> Worker:
        """Connects an app and starts a worker for it in this process, so that tasks see the test's mocks. The options are Worker's.

        With force_replay, a task is replayed from the top after every durable call. If a replay does not reach all the recorded steps,
        the job fails with an error that says so.
        """
        self.connect(app)
        defaults: dict[str, Any] = {"name": f"test-{len(self._workers) + 1}", "grace": 0, "wait_for_upgrade": 0, "linger": 0}
        defaults["health_address"] = ""  # Workers would compete for the address in the environment.
        worker = Worker(app, **(defaults | options))
        worker._carillon_run.options = dataclasses.replace(worker._carillon_run.options, forces_replay=force_replay)
        run = self._cleanup.enter_context(ThreadPoolExecutor(1)).submit(worker.run)
        self._cleanup.callback(worker.stop)
        self._workers.append((worker, run))
        _wait_until(lambda: worker.name in self._worker_states(), "the worker did not start")
        return worker

    def now(self) -> datetime:
        return parse_timestamp(self._clock()["time"])

    def advance(self, duration: Duration) -> None:
        """Moves the clock forward from one due time to the next, and waits at each until the workers are idle.

        Even a job without a delay needs an advance of a millisecond. The clock stands still while a task runs, so no lease expires.
        """
        goal = self.now() + timedelta(milliseconds=round(seconds("duration", duration) * 1000))
        while True:
            _wait_until(self._is_idle, "a task is still running")
            clock = self._clock()
            now = parse_timestamp(clock["time"])
            if now >= goal:
                return
            due = parse_timestamp(clock["nextDueTime"]) if "nextDueTime" in clock and self._workers else goal
            self._advance_to(min(goal, max(due, now)))

    def _start(self, at: datetime | None) -> str:
        name = os.environ.get("CARILLON_BINARY") or "carillon"
        if not (binary := shutil.which(name)):
            raise FileNotFoundError(f"cannot find the program {name}; put carillon on PATH, or set CARILLON_BINARY to its path")
        data = Path(self._cleanup.enter_context(tempfile.TemporaryDirectory(prefix="carillon-")))
        command = [binary, "serve", "--data", str(data), "--listen", "127.0.0.1:0", "--log-level", "error", "--disk-reserve-bytes", "0"]
        if at is not None:
            command += ["--virtual-clock", timestamp("at", at)]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("CARILLON_")}
        process = self._cleanup.enter_context(subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL))
        self._cleanup.callback(process.kill)

        def is_listening() -> bool:
            if process.poll() is not None:
                raise RuntimeError(f"{binary} serve exited with status {process.returncode}; see its standard error")
            return (data / "address").exists() and (data / "address").read_text() != ""

        _wait_until(is_listening, "the server did not start")
        return (data / "address").read_text().strip()

    def _clock(self) -> Message:
        clock: Message = self.client.call("ClusterService/GetClock", {}, idempotent=True)["clock"]
        return clock

    def _advance_to(self, goal: datetime) -> None:
        """Returns when the server has nothing more to fire or deliver."""
        while not self.client.call("ClusterService/AdvanceClock", {"to": timestamp("goal", goal)}, idempotent=True).get("done"):
            pass

    def _worker_states(self) -> dict[str, Message]:
        for _, run in self._workers:
            if run.done():
                run.result()  # Raises the error that has ended the worker, if any.
        return {
            worker["name"]: worker for worker in self.client.call("ActivityService/ListWorkers", {}, idempotent=True).get("workers", [])
        }

    def _is_idle(self) -> bool:
        """A claim counts as waiting just before it gets a job, so the workers must also be idle after the server has caught up."""

        def all_waiting() -> bool:
            states = self._worker_states()
            active = [states.get(worker.name, {}) for worker, run in self._workers if not run.done()]
            return all(state.get("waitingClaims") and not state.get("running") for state in active)

        started = [worker.attempts_started for worker, _ in self._workers]
        if not all_waiting():
            return False
        self._advance_to(self.now())
        return all_waiting() and started == [worker.attempts_started for worker, _ in self._workers]


def _wait_until(condition: Callable[[], bool], problem: str) -> None:
    deadline, interval = time.monotonic() + _TIMEOUT, 0.001
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"{problem} after {_TIMEOUT:.0f} seconds")
        time.sleep(interval)
        interval = min(2 * interval, 0.02)


@pytest.fixture
def carillon_server() -> Iterator[Server]:
    """A Carillon server of the test's own, with a virtual clock."""
    with Server() as server:
        yield server
