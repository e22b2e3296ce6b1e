import os

from sqlalchemy import Text, make_url
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

url = make_url(os.environ["DATABASE_URL"]).set(drivername="postgresql+psycopg")
Session = async_sessionmaker(create_async_engine(url, pool_pre_ping=True))


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"

    id: Mapped[str] = mapped_column(Text, primary_key=True)
    cents: Mapped[int]


class Invoice(Base):
    """No constraint prevents a second invoice for an order. carillon.outbox.once_async does."""

    __tablename__ = "invoices"

    id: Mapped[int] = mapped_column(primary_key=True)
    order_id: Mapped[str] = mapped_column(Text, index=True)
    cents: Mapped[int]


class LedgerEntry(Base):
    __tablename__ = "ledger"

    id: Mapped[int] = mapped_column(primary_key=True)
    order_id: Mapped[str] = mapped_column(Text)
    action: Mapped[str] = mapped_column(Text)
