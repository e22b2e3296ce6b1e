"""Celery's program. The worker imports it for its tasks."""

import os

import celery
from protocol import SMALL, Call, expect, in_threads, serve

URL = f"redis://127.0.0.1:{os.environ['REDIS_PORT']}"
app = celery.Celery(broker=URL, backend=URL)
app.conf.task_acks_late = True  # As in Carillon, a job outlives its worker's crash.


@app.task(name="empty", ignore_result=True)  # By default, Celery has no result backend and stores no results.
def empty(text: str) -> None:
    pass


@app.task(name="echo")
def echo(text: str) -> str:
    return text


def operations(size: int) -> dict[str, Call]:
    payload = "x" * size
    return {
        "enqueue": lambda: empty.delay(payload),
        "enqueue-threads": in_threads(size, lambda: empty.delay(SMALL)),
        "enqueue-many": lambda: celery.group(empty.s(SMALL) for _ in range(size)).apply_async(),
        "result": lambda: expect(echo.delay(payload).get(), payload),
    }


if __name__ == "__main__":
    serve(operations)
