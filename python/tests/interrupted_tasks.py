"""The app of test_interruption.py. Its tasks use files in the current directory as signals."""

import asyncio
import contextlib
import ctypes
import logging
import multiprocessing
import os
import signal
import socket
import time
from multiprocessing import shared_memory
from pathlib import Path

import carillon

app = carillon.App()


@contextlib.contextmanager
def lock(release_time=0.0):
    path = Path(carillon.current().job_id)
    path.write_text("held")
    try:
        yield
    finally:
        time.sleep(release_time)
        path.write_text("released")


def compute():
    while True:
        pass


@app.task
def sleep() -> None:
    with lock():
        time.sleep(600)


@app.task
def receive() -> None:
    silent, peer = socket.socketpair()
    with lock(), silent, peer:
        silent.recv(1)


@app.task
def log_forever() -> None:
    with lock():
        while True:
            logging.getLogger("shop").warning("%s", "x" * 500_000)


logging.getLogger("shop").addFilter(lambda record: bool(record.args))  # The worker gets no arguments, so it prints none of that.


@app.task
def cooperate_slowly() -> None:
    with lock(release_time=1):
        carillon.current().cancelled.wait()
        carillon.current().raise_if_cancelled()


@app.task
async def sleep_async() -> None:
    with lock(release_time=1):
        await asyncio.sleep(600)


@app.task
async def block_loop() -> None:
    with lock():
        compute()


@app.task
async def compute_in_thread() -> None:
    def work():
        with lock():
            compute()

    await asyncio.to_thread(work)


@app.task
def ignore() -> None:
    while True:
        with contextlib.suppress(BaseException), lock():
            time.sleep(600)


@app.task
def share_memory(ending: str) -> None:
    memory = shared_memory.SharedMemory(create=True, size=1024)
    semaphore = multiprocessing.get_context("spawn").Lock()
    Path("names.new").write_text(f"/dev/shm/{memory.name} /dev/shm/sem.{semaphore._semlock.name.lstrip('/')}")
    os.rename("names.new", "names")
    while not os.path.exists("seen"):
        time.sleep(0.01)
    if ending == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    ctypes.PyDLL(None).sleep(600)
