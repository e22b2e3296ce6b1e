"""The Django backend's program. Its tasks are in the app shop."""

import asyncio

import django
from django.db import transaction
from django.tasks import default_task_backend
from protocol import SMALL, Call, expect, schedule_operations, serve

import carillon.django


def operations(size: int) -> dict[str, Call]:
    django.setup()
    from shop.tasks import echo, empty

    payload, loop = "x" * size, asyncio.Runner()

    async def enqueue_concurrently() -> None:
        await asyncio.gather(*(empty.aenqueue(SMALL) for _ in range(size)))

    def commit() -> None:
        with transaction.atomic():
            for _ in range(size):
                empty.enqueue(SMALL)

    return {
        "enqueue": lambda: empty.enqueue(payload),
        "enqueue-concurrent": lambda: loop.run(enqueue_concurrently()),
        "outbox": commit,
        "result": lambda: expect(carillon.django.job(echo, [payload]).enqueue_and_wait(), payload),
        **schedule_operations(default_task_backend.app, lambda: carillon.django.job(empty, [SMALL]), size),
    }


if __name__ == "__main__":
    serve(operations)
