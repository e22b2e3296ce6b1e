from __future__ import annotations

import gc
import os
import subprocess
import sys
import threading
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from support import SOURCE, LeaseProxy, Proxy

import carillon
from carillon.testing import Server


@pytest.fixture(autouse=True)
def clean_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in os.environ:
        if name.startswith("CARILLON_") and name != "CARILLON_BINARY":
            monkeypatch.delenv(name)


@pytest.fixture
def caplog(caplog: pytest.LogCaptureFixture) -> pytest.LogCaptureFixture:
    """Collects garbage first, so that asyncio's "Task exception was never retrieved" from an earlier test is not captured."""
    gc.collect()
    return caplog


@pytest.fixture(scope="session")
def server() -> Iterator[Server]:
    """A server with the real clock, which tests share by using queues of their own."""
    with Server(at=None) as server:
        yield server


@pytest.fixture
def cleanup() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def queue() -> str:
    return uuid.uuid4().hex


@pytest.fixture
def make_app(server: Server, queue: str, cleanup: ExitStack) -> Callable[..., carillon.App]:
    def make(addresses: object = server.address, **options) -> carillon.App:
        app = carillon.App(addresses, defaults={"queue": queue}, **options)
        cleanup.enter_context(app.client)
        return app

    return make


@pytest.fixture
def app(make_app) -> carillon.App:
    return make_app()


@pytest.fixture
def proxy(server: Server, cleanup: ExitStack) -> Proxy:
    return cleanup.enter_context(Proxy(server.address))


@pytest.fixture
def lease_proxy(cleanup: ExitStack) -> LeaseProxy:
    return cleanup.enter_context(LeaseProxy(cleanup.enter_context(Server())))


@pytest.fixture
def work(cleanup: ExitStack) -> Callable[..., carillon.Worker]:
    """Starts a worker in a thread."""

    def start(app: carillon.App, **options) -> carillon.Worker:
        worker = carillon.Worker(app, **{"grace": 0, "wait_for_upgrade": 0, **options})
        thread = threading.Thread(target=worker.run)
        thread.start()
        cleanup.callback(thread.join)
        cleanup.callback(worker.stop)
        return worker

    return start


@pytest.fixture
def python(server: Server, tmp_path: Path, cleanup: ExitStack) -> Callable[..., subprocess.Popen[str]]:
    """Starts Python in the test's directory and in a process group of its own."""

    def start(*args: str, **options) -> subprocess.Popen[str]:
        environment = {**os.environ, "PYTHONPATH": str(SOURCE), "CARILLON_ADDR": server.address}
        process = subprocess.Popen([sys.executable, *args], cwd=tmp_path, env=environment, text=True, start_new_session=True, **options)
        cleanup.enter_context(process)
        cleanup.callback(process.kill)
        return process

    return start
