"""Programs extend the SDK with subclasses and middleware."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import HANG

import carillon

OWN_NAMES = (
    *("_app", "_config", "_run", "_load", "_serve", "_finish", "_threads", "_stuck", "_settings", "_connections", "_defaults"),
    *("_journal", "_checkpoint", "_send_checkpoint", "_items", "_as_current", "_message", "lease", "token", "config", "journal"),
)
"""Names that a program might choose. Most are, or once were, in use inside the SDK."""


def store_own_names(target: object) -> None:
    for name in OWN_NAMES:
        setattr(target, name, "mine")


def has_own_names(target: object) -> bool:
    return all(getattr(target, name) == "mine" for name in OWN_NAMES)


@contextlib.contextmanager
def running(worker: carillon.Worker, run=None):
    with ThreadPoolExecutor(1) as pool:
        ended = pool.submit(run or worker.run)
        try:
            yield
        finally:
            worker.stop()
            ended.result(HANG)


def test_run_calls_an_override_of_run_async(app):
    events = []

    class Managed(carillon.Worker):
        async def run_async(self):
            events.append("opened")
            await super().run_async()
            events.append("closed")

    task = app.task(name="note")(lambda: events.append("task"))
    with running(Managed(app)):
        task.enqueue().result(HANG)
    assert events == ["opened", "task", "closed"]


def test_an_override_of_run_async_keeps_the_executor_that_it_installs(app):
    class Pooled(carillon.Worker):
        async def run_async(self):
            asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(thread_name_prefix="mine"))
            await super().run_async()

    @app.task
    async def thread_name() -> str:
        return await asyncio.to_thread(lambda: threading.current_thread().name)

    with running(Pooled(app)):
        assert thread_name.enqueue().result(HANG).startswith("mine")


def test_an_override_of_run_async_may_call_run_in_a_thread(app):
    calls = []

    class Threaded(carillon.Worker):
        async def run_async(self):
            calls.append("run_async")
            assert len(calls) < 5, "run and run_async call each other without end"
            await asyncio.to_thread(self.run)

    task = app.task(name="answer")(lambda: 42)
    worker = Threaded(app)
    with running(worker, lambda: asyncio.run(worker.run_async())):
        assert task.enqueue().result(HANG) == 42


def test_cancelling_run_async_calls_an_override_of_stop(app):
    stops = []

    class Observed(carillon.Worker):
        def stop(self):
            stops.append("stop")
            super().stop()

    async def cancel_after_a_job():
        run = asyncio.create_task(Observed(app).run_async())
        await (await task.enqueue_async()).result_async(HANG)
        run.cancel()
        with pytest.raises(asyncio.CancelledError):
            await run

    task = app.task(name="nothing")(lambda: None)
    asyncio.run(cancel_after_a_job())
    assert stops == ["stop"]


def test_tasks_and_handles_call_the_overrides_of_a_client(app, server):
    calls = []

    class Observed(carillon.AsyncClient):
        async def enqueue(self, job):
            calls.append("enqueue")
            return await super().enqueue(job)

        async def call(self, method, request, *, idempotent=False):
            calls.append(method.partition("/")[2])
            return await super().call(method, request, idempotent=idempotent)

    app.client.aio = Observed(server.address)
    job = app.task(name="nothing")(lambda: None).options(delay=3600).enqueue()
    job.cancel()
    assert calls == ["enqueue", "WaitJob", "CancelExecution"]


def test_middleware_may_store_any_name_on_the_execution(make_app, work):
    @contextlib.contextmanager
    def annotate(execution):
        store_own_names(execution)
        yield

    app = make_app(middleware=[annotate])

    @app.task
    def durable() -> list:
        execution = carillon.current()
        execution.save_checkpoint("saved")
        value = execution.run("step", lambda: 7)
        execution.sleep("nap", 0.01)
        return [value, execution.checkpoint, has_own_names(execution)]

    work(app)
    assert durable.options(retry=carillon.Retry(max_attempts=1)).enqueue().result(HANG) == [7, "saved", True]


def test_subclasses_may_store_any_name_on_the_worker_the_app_and_the_client(server, queue, cleanup):
    def extended(base):
        class Extended(base):
            def __init__(self, *args, **options):
                super().__init__(*args, **options)
                store_own_names(self)

        return Extended

    app = extended(carillon.App)(defaults={"queue": queue})
    app.client = cleanup.enter_context(extended(carillon.Client)(server.address))
    app.client.aio = extended(carillon.AsyncClient)(server.address)
    task = app.task(name="answer")(lambda: 42)
    worker = extended(carillon.Worker)(app)
    with running(worker):
        assert task.enqueue().result(HANG) == 42
    assert all(map(has_own_names, (app, app.client, app.client.aio, worker)))


def test_objects_that_programs_extend_have_only_reserved_private_names(app):
    app.task(name="nothing")(lambda: None)
    lease = {"executionId": "e", "jobId": "j", "tenant": "t", "queue": "q", "attempt": 1, "maxAttempts": 1}
    execution = carillon.Execution({**lease, "nominalTime": "2026-01-01T00:00:00Z"})
    for value in (execution, carillon.Worker(app), app, app.client, app.client.aio, carillon.Snooze(1)):
        private = [name for name in dir(value) if name.startswith("_") and not name.endswith("__")]
        assert [name for name in private if not name.startswith("_carillon_")] == [], value
