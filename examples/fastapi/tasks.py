import asyncio

from sqlalchemy.ext.asyncio import AsyncSession

import carillon
from models import Invoice, LedgerEntry, Session

app = carillon.App()


@app.task(retry=carillon.Retry(max_attempts=40, max_delay=10), attempt_timeout=60)
async def create_invoice(order_id: str, cents: int) -> None:
    async def insert(session: AsyncSession) -> None:
        session.add(Invoice(order_id=order_id, cents=cents))

    async with Session.begin() as session:
        await carillon.outbox.once_async(session, insert)


@app.task(name="fulfil")
async def fulfil(order: str, items: list[str], approval_seconds: int = 86400) -> int:
    """Runs from the top after every wait or crash, and skips the steps that it has recorded. Returns the last ledger entry."""
    try:
        return await sell(order, items, approval_seconds)
    except carillon.Cancelled:
        # This may have interrupted the charge or a refund, so a refund returns whatever was paid, and happens once for an order.
        return await with_policy().run_async("cleanup", book, order, "refund")


async def sell(order: str, items: list[str], approval_seconds: int) -> int:
    job = carillon.current()
    await step(order, "charge")
    if not await is_approved(approval_seconds):
        return await step(order, "refund")
    try:
        await with_policy().run_async("reserve", reserve, order, items)
    except carillon.StepFailed:
        return await step(order, "refund")
    parcels = [await job.start_async(f"parcel {i}", ship.job(order, item)) for i, item in enumerate(items)]
    if any(isinstance(outcome, carillon.JobFailed) for outcome in await job.gather_async(parcels)):
        return await step(order, "refund")
    await job.sleep_async("return period", 10)  # weeks in a real shop
    return await step(order, "settle")


async def is_approved(seconds: int) -> bool:
    """Races a signal against a timer. Every replay has the same winner."""
    job = carillon.current()
    answer = asyncio.create_task(job.wait_async("approved"))
    timer = asyncio.create_task(job.sleep_async("approval period", seconds))
    try:
        done, _ = await asyncio.wait([answer, timer], return_when=asyncio.FIRST_COMPLETED)
        return bool(done.pop().result())
    finally:
        answer.cancel()
        timer.cancel()


def with_policy() -> carillon.StepRunner:
    """Retries a step on its own, and records its final failure."""
    return carillon.current().with_policy(max_attempts=5, timeout=60)


async def step(order: str, action: str) -> int:
    return await with_policy().run_async(action, book, order, action)


async def reserve(order: str, items: list[str]) -> int:
    if "unicorn" in items:
        raise carillon.NonRetryable("unicorns are sold out")
    return await book(order, "reserve")


@app.task(name="ship", retry=carillon.Retry(max_attempts=15))
async def ship(order: str, item: str) -> int:
    return await book(order, f"ship {item}")


async def book(order: str, action: str) -> int:
    """Adds a ledger entry, and returns its id. once_async covers a crash between the commit and the recording of the step."""

    async def insert(session: AsyncSession) -> int:
        session.add(entry := LedgerEntry(order_id=order, action=action))
        await session.flush()
        return entry.id

    key = f"refund/{order}" if action == "refund" else None  # two steps can make it
    async with Session.begin() as session:
        return await carillon.outbox.once_async(session, insert, key=key)
