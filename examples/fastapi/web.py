from fastapi import FastAPI, HTTPException
from pydantic import BaseModel, Field
from sqlalchemy import func, select
from sqlalchemy.exc import IntegrityError

from carillon import outbox
from models import Invoice, Order, Session
from tasks import create_invoice

api = FastAPI()


class NewOrder(BaseModel):
    id: str = Field(pattern=r"^[\w-]{1,64}$")
    cents: int = Field(ge=1, le=1_000_000_000)


@api.post("/orders", status_code=201)
async def place_order(order: NewOrder) -> NewOrder:
    try:
        async with Session.begin() as session:
            session.add(Order(id=order.id, cents=order.cents))
            await outbox.enqueue_async(session, create_invoice.job(order.id, order.cents))
    except IntegrityError:
        raise HTTPException(409, "the order exists") from None
    return order


@api.get("/orders/{id}")
async def show_order(id: str) -> dict[str, object]:
    async with Session() as session:
        if (order := await session.get(Order, id)) is None:
            raise HTTPException(404, "no such order")
        invoices = await session.scalar(select(func.count()).where(Invoice.order_id == id))
        return {"id": order.id, "cents": order.cents, "invoices": invoices}
