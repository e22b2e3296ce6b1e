"""The app of test_pool.py. Its tasks use files in the current directory as signals."""

import asyncio
import atexit
import contextlib
import contextvars
import ctypes
import os
import resource
import signal
import subprocess
import time
from pathlib import Path

import carillon

if os.path.exists("broken"):
    raise ConnectionError("the database is down")

kind = contextvars.ContextVar("kind")
leaked = []


@contextlib.asynccontextmanager
async def remember_kind(execution):
    kind.set(execution.kind)
    yield


app = carillon.App(middleware=[remember_kind])


def record(name, *pids):
    Path(name + ".new").write_text(" ".join(map(str, pids)))
    os.rename(name + ".new", name)


@app.task
def pid(leak_mib: int = 0) -> int:
    leaked.append(b"x" * (leak_mib << 20))
    return os.getpid()


@app.task
def length(text: str) -> int:
    return len(text)


@app.task
def wait_for(name: str) -> None:
    atexit.register(record, "exited")
    record("waits for " + name, os.getpid(), os.getppid())
    while not os.path.exists(name):
        time.sleep(0.01)


@app.task
def wait_if_marked() -> None:
    if os.path.exists(carillon.current().job_id):
        wait_for("end")


@app.task
def crash(how: str) -> None:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    if how == "segfault":
        ctypes.string_at(0)
    if how == "kill":
        os.kill(os.getpid(), signal.SIGKILL)
    if os.fork() == 0:  # It keeps the sockets open.
        time.sleep(600)
    os._exit(3)


@app.task
def hang(detach: bool = False) -> list[int]:
    """A retry returns the task process of the first attempt, if that still exists."""
    if carillon.current().attempt > 1:
        return [int(pid) for pid in Path("hangs").read_text().split()[:1] if os.path.exists(f"/proc/{pid}")]
    record("hangs", os.getpid(), subprocess.Popen(["sleep", "600"], start_new_session=detach).pid)
    return ctypes.PyDLL(None).sleep(600)  # It keeps the GIL.


@app.task
async def cooperate() -> None:
    try:
        record("cooperates", subprocess.Popen(["sleep", "600"]).pid)
        await asyncio.sleep(600)
    finally:
        record(carillon.current().reason)


@app.task
def resume() -> list:
    execution = carillon.current()
    if execution.checkpoint is None:
        execution.logger.info("about to crash")
        execution.save_checkpoint(7)
        crash("segfault")
    return [kind.get(), execution.checkpoint]


@app.task
async def delegate() -> list:
    job = await length.options(queue=carillon.current().queue).enqueue_async("abc")
    return [kind.get(), await job.result_async()]


@app.task
def results_of(step: str) -> list:
    return [item.result() for item in carillon.current().items(step)]
