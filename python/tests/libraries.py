"""Gives each database library the same async face, so that one scenario tests all of them."""

import asyncio
import sqlite3
import uuid
from contextlib import asynccontextmanager, contextmanager

import asyncpg
import django
import psycopg
import psycopg2
import pymysql
import sqlalchemy
from django.conf import settings
from django.db import connections, models, transaction
from sqlalchemy import orm
from sqlalchemy.ext import asyncio as aio

from carillon import outbox
from carillon._databases.bridge import run_inline

pymysql.install_as_MySQLdb()
settings.configure(LOGGING_CONFIG=None, INSTALLED_APPS=["carillon.django", "django_app"])
django.setup()


class DjangoEffect(models.Model):
    name = models.TextField(primary_key=True)

    class Meta:
        app_label = "tests"
        db_table = "effects"


class MappedEffect(orm.declarative_base()):
    __tablename__ = "effects"
    name = sqlalchemy.Column(sqlalchemy.Text, primary_key=True)


def engine_url(database, driver="psycopg"):
    return database.url.replace("postgres:", f"postgresql+{driver}:").replace("mysql:", "mysql+pymysql:").replace("sqlite:", "sqlite:///")


class Library:
    """A subclass sets target, which is passed to Carillon. Functions of once are coroutines, even with a blocking library."""

    async def add(self, handle, name):
        await self.sql(handle, f"INSERT INTO effects VALUES ('{name}')")

    def effect(self, name, error=None):
        async def apply(handle):
            await self.add(handle, name)
            if error:
                raise error
            return name

        return apply

    def begin(self):
        return self.target.transaction()


class Blocking(Library):
    run = staticmethod(run_inline)

    async def once(self, function, **options):
        return outbox.once(self.target, lambda handle: run_inline(function(handle)), **options)

    async def enqueue(self, job, **options):
        outbox.enqueue(self.target, job, **options)

    async def prune(self, age):
        return outbox.prune_once(self.target, age)

    async def sql(self, handle, statement):
        handle.execute(statement)

    @asynccontextmanager
    async def block(self):
        with self.begin():
            yield


class Async(Library):
    run = staticmethod(asyncio.run)

    async def once(self, function, **options):
        return await outbox.once_async(self.target, function, **options)

    async def enqueue(self, job, **options):
        await outbox.enqueue_async(self.target, job, **options)

    async def prune(self, age):
        return await outbox.prune_once_async(self.target, age)

    async def sql(self, handle, statement):
        await handle.execute(statement)

    def block(self):
        return self.begin()


class Django(Blocking):
    async def open(self, database, stack, autocommit):
        self.alias = uuid.uuid4().hex
        connections.settings[self.alias] = connections.configure_settings({"default": database.django_settings()})["default"]
        self.target = connections[self.alias]
        stack.callback(self.target.close)

    async def add(self, handle, name):
        DjangoEffect.objects.using(self.alias).create(name=name)

    def begin(self):
        return transaction.atomic(self.alias)


class Connection(Blocking):
    async def open(self, database, stack, autocommit):
        engine = sqlalchemy.create_engine(engine_url(database), **({"isolation_level": "AUTOCOMMIT"} if autocommit else {}))
        stack.callback(engine.dispose)
        self.target = self.connect(engine)
        stack.callback(self.target.close)

    def connect(self, engine):
        return engine.connect()

    async def sql(self, handle, statement):
        handle.execute(sqlalchemy.text(statement))

    def begin(self):
        return self.target.begin()


class UsesModels:
    async def add(self, handle, name):
        handle.add(MappedEffect(name=name))


class Session(UsesModels, Connection):
    connect = orm.Session


class ScopedSession(Session):
    def connect(self, engine):
        return orm.scoped_session(orm.sessionmaker(engine, autoflush=False))


class AsyncConnection(Async):
    driver = "psycopg"

    async def open(self, database, stack, autocommit):
        engine = aio.create_async_engine(engine_url(database, self.driver), **({"isolation_level": "AUTOCOMMIT"} if autocommit else {}))
        stack.push_async_callback(engine.dispose)
        self.target = await stack.enter_async_context(self.connect(engine))

    def connect(self, engine):
        return engine.connect()

    async def sql(self, handle, statement):
        await handle.execute(sqlalchemy.text(statement))

    def begin(self):
        return self.target.begin()


class AsyncSession(UsesModels, AsyncConnection):
    driver = "asyncpg"
    connect = aio.AsyncSession


class Psycopg(Blocking):
    connect = staticmethod(psycopg.connect)

    async def open(self, database, stack, autocommit):
        self.target = self.connect(database.url)
        self.target.autocommit = autocommit
        stack.callback(self.target.close)


class Psycopg2(Psycopg):
    connect = staticmethod(psycopg2.connect)

    def begin(self):
        return self.target


class AsyncPsycopg(Async):
    async def open(self, database, stack, autocommit):
        self.target = await psycopg.AsyncConnection.connect(database.url, autocommit=autocommit, row_factory=psycopg.rows.dict_row)
        stack.push_async_callback(self.target.close)


class Asyncpg(Async):
    async def open(self, database, stack, autocommit):
        self.target = await asyncpg.connect(database.url)
        stack.push_async_callback(self.target.close)


class PooledAsyncpg(Async):
    async def open(self, database, stack, autocommit):
        self.pool = await stack.enter_async_context(asyncpg.create_pool(database.url, min_size=1))
        self.target = await stack.enter_async_context(self.pool.acquire())


class UsersAdapter(outbox.Adapter):
    dialect = "sqlite"

    def __init__(self, db: sqlite3.Connection):
        self.db = db

    def execute(self, sql, parameters):
        return self.db.execute(sql.replace("%s", "?"), parameters).rowcount

    def fetch_one(self, sql, parameters):
        return self.db.execute(sql.replace("%s", "?"), parameters).fetchone()

    def autocommits(self):
        return not self.db.in_transaction

    @contextmanager
    def transaction(self):
        self.db.execute("SAVEPOINT s")
        try:
            yield self.db
        except BaseException:
            self.db.execute("ROLLBACK TO s")
            raise
        finally:
            self.db.execute("RELEASE s")


class Custom(Blocking):
    async def open(self, database, stack, autocommit):
        self.target = UsersAdapter(database.connect(isolation_level=None))
        stack.callback(self.target.db.close)
