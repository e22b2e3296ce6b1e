from sqlalchemy.ext.asyncio import AsyncSession

import carillon
from models import Invoice, Session

app = carillon.App()


@app.task(retry=carillon.Retry(max_attempts=40, max_delay=10), attempt_timeout=60)
async def create_invoice(order_id: str, cents: int) -> None:
    async def insert(session: AsyncSession) -> None:
        session.add(Invoice(order_id=order_id, cents=cents))

    async with Session.begin() as session:
        await carillon.outbox.once_async(session, insert, strict=True)
