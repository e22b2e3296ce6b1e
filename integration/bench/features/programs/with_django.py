"""The Django backend's program. Its tasks are in the app shop."""

import asyncio

import django
from django.db import transaction
from protocol import SMALL, Call, serve


def operations(size: int) -> dict[str, Call]:
    django.setup()
    from shop.tasks import empty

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
    }


if __name__ == "__main__":
    serve(operations)
