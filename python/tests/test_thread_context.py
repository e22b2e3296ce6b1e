"""A thread that several jobs use has the context of none of the others."""

import asyncio
import contextvars
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import HANG

import carillon
from carillon import _thread_context

tenant = contextvars.ContextVar("tenant", default=None)


@pytest.fixture(autouse=True)
def inheriting_threads(monkeypatch):
    """Gives every build of Python the threads of the free-threaded one."""
    original = threading.Thread.start

    def start(self):
        run, context = self.run, contextvars.copy_context()
        self.run = lambda: context.run(run)
        original(self)

    if not _thread_context._THREADS_INHERIT:
        monkeypatch.setattr(threading.Thread, "start", start)
        monkeypatch.setattr(_thread_context, "_THREADS_INHERIT", True)


def seen():
    try:
        return [carillon.current().job_id, tenant.get()]
    except RuntimeError:
        return [None, tenant.get()]


def test_the_default_executor_runs_a_call_in_the_context_of_its_own_job(app, work):
    @app.task
    async def look(name: str) -> list:
        tenant.set(name)
        return await asyncio.get_running_loop().run_in_executor(None, seen)

    work(app)
    for name in "abc":
        job = look.enqueue(name)
        assert job.result(HANG) == [job.id, name]


def test_a_pool_of_the_application_does_not_keep_the_job_that_started_its_thread(app, work, cleanup):
    pool = cleanup.enter_context(ThreadPoolExecutor(1))

    @app.task
    def look(name: str) -> list:
        tenant.set(name)
        return [pool.submit(seen).result(), pool.submit(contextvars.copy_context().run, seen).result()]

    work(app)
    for name in "ab":
        job = look.enqueue(name)
        assert job.result(HANG) == [[None, None], [job.id, name]]
