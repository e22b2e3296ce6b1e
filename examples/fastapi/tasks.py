from sqlalchemy.ext.asyncio import AsyncSession

import carillon
from models import Invoice, LedgerEntry, Session

app = carillon.App()


@app.task(retry=carillon.Retry(max_attempts=40, max_delay=10), attempt_timeout=60)
async def create_invoice(order_id: str, cents: int) -> None:
    async def insert(session: AsyncSession) -> None:
        session.add(Invoice(order_id=order_id, cents=cents))

    async with Session.begin() as session:
        await carillon.outbox.once_async(session, insert, strict=True)


@app.task(name="fulfil")
async def fulfil(order: str, items: list[str]) -> int:
    """Runs from the top after every wait or crash, and skips the steps that it has recorded. Returns the last ledger entry."""
    job = carillon.current()
    await job.run_async("charge", book, order, "charge")
    if not await job.wait_async("approved", timeout=86400):
        return await job.run_async("refund", book, order, "refund")
    parcels = [await job.start_async(f"parcel {i}", ship.job(order, item)) for i, item in enumerate(items)]
    if any(isinstance(outcome, carillon.JobFailed) for outcome in await job.gather_async(parcels)):
        return await job.run_async("refund", book, order, "refund")
    await job.sleep_async("return period", 10)  # weeks in a real shop
    return await job.run_async("settle", book, order, "settle")


@app.task(name="ship", retry=carillon.Retry(max_attempts=15))
async def ship(order: str, item: str) -> int:
    return await book(order, f"ship {item}")


async def book(order: str, action: str) -> int:
    """Adds a ledger entry, and returns its id. once_async covers a crash between the commit and the recording of the step."""

    async def insert(session: AsyncSession) -> int:
        session.add(entry := LedgerEntry(order_id=order, action=action))
        await session.flush()
        return entry.id

    async with Session.begin() as session:
        return await carillon.outbox.once_async(session, insert, strict=True)
