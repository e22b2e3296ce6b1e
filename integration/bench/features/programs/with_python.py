"""The Python SDK's program. The worker imports it for its tasks."""

import asyncio
import dataclasses
import json
import os
import sqlite3
import time
from typing import Any

import pydantic
from protocol import SMALL, Call, expect, in_threads, schedule_operations, serve

import carillon
from carillon import outbox

app = carillon.App()


@dataclasses.dataclass
class Item:
    id: int
    name: str
    price: float


class Model(pydantic.BaseModel):
    id: int
    name: str
    price: float


@app.task
def empty(text: str) -> None:
    pass


@app.task
def echo(text: str) -> str:
    return text


@app.task
def sleep(seconds: float) -> None:
    time.sleep(seconds)


@app.task
def log(n: int) -> int:
    for _ in range(n):
        carillon.current().logger.info("a line")
    return n


@app.task
def steps(n: int) -> int:
    return sum(carillon.current().run(str(i), lambda: 1) for i in range(n))


@app.task
def signals(n: int) -> int:
    return sum(bool(carillon.current().wait(str(i), timeout=60)) for i in range(n))


@app.task
def items(n: int) -> int:
    return n


@app.task
def item(index: int) -> None:
    pass


@app.task(name="dataclasses")
def take_dataclasses(items: list[Item]) -> None:
    pass


@app.task(name="models")
def take_models(items: list[Model]) -> None:
    pass


@app.task(name="text")
def take_text(items: str) -> None:
    pass


def argument_operations(size: int) -> dict[str, Call]:
    plain: list[dict[str, Any]] = [{"id": 12345, "name": "an item", "price": 9.5} for _ in range(size)]
    encoded, adapter = json.dumps(plain), pydantic.TypeAdapter(list[Model])
    instances, models = [Item(**fields) for fields in plain], adapter.validate_python(plain)
    return {
        "send-dataclasses": lambda: take_dataclasses.job(instances),
        "send-models": lambda: take_models.job(models),
        "dump": lambda: json.dumps(plain),
        "load-dataclasses": lambda: [Item(**fields) for fields in json.loads(encoded)],
        "load-models": lambda: adapter.validate_json(encoded),
    }


def operations(size: int) -> dict[str, Call]:
    payload, loop = "x" * size, asyncio.Runner()
    database = sqlite3.connect(os.environ["OUTBOX"])
    first = items.step()
    workflow = app.workflow(first, item.step(for_each=first), payload=size)

    async def enqueue_concurrently() -> None:
        await asyncio.gather(*(empty.enqueue_async(SMALL) for _ in range(size)))

    def commit() -> None:
        with database:
            for _ in range(size):
                outbox.enqueue(database, empty.job(SMALL))

    def send_signals() -> None:
        handle = signals.enqueue(size)
        for i in range(size):
            handle.signal(str(i), True)
        expect(handle.result(), size)

    def list_jobs() -> None:
        listed, token = 0, ""
        while True:
            page = app.client.call("JobService/ListJobs", {"recurring": True, "pageToken": token})
            listed += len(page.get("jobs", []))
            if not (token := page.get("nextPageToken", "")):
                return expect(listed, size)

    return {
        **argument_operations(size),
        **schedule_operations(app, lambda: empty.job(SMALL), size),
        "enqueue": lambda: empty.enqueue(payload),
        "enqueue-concurrent": lambda: loop.run(enqueue_concurrently()),
        "enqueue-threads": in_threads(size, lambda: empty.enqueue(SMALL)),
        "enqueue-many": lambda: app.enqueue_many(empty.job(SMALL) for _ in range(size)),
        "outbox": commit,
        "result": lambda: expect(echo.job(payload).enqueue_and_wait(), payload),
        "steps": lambda: expect(steps.job(size).enqueue_and_wait(), size),
        "logs": lambda: expect(log.job(size).enqueue_and_wait(), size),
        "signals": send_signals,
        "workflow": lambda: expect(workflow.enqueue_and_wait(), {"count": size}),
        "list": list_jobs,
    }


if __name__ == "__main__":
    serve(operations)
