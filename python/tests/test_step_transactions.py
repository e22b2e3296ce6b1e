"""Durable steps whose changes are in a transaction that the task could still roll back."""

import asyncio
from contextlib import closing

import asyncpg
import databases
import libraries as lib
import psycopg
import pytest
import sqlalchemy
from sqlalchemy import orm
from sqlalchemy.ext import asyncio as aio
from support import HANG

import carillon
from carillon import current, outbox

INSERT = sqlalchemy.text("INSERT INTO effects VALUES ('new')")


@pytest.fixture
def database(pytestconfig):
    database = databases.create("postgresql", pytestconfig)
    database.query("CREATE TABLE effects AS SELECT 'old'::text AS name")
    return database


@pytest.fixture
def engine(database, cleanup):
    cleanup.callback((engine := sqlalchemy.create_engine(lib.engine_url(database))).dispose)
    return engine


@pytest.fixture
def async_engine(database):
    return aio.create_async_engine(lib.engine_url(database, "asyncpg"), poolclass=sqlalchemy.NullPool)


def start(app, work, function):
    job = app.task(name="task")(function).enqueue()
    work(app)
    return job


def expect_refusal(job, transaction):
    with pytest.raises(carillon.JobFailed, match=rf"step 'write' has left its changes in an open transaction \(.*{transaction}"):
        job.result(HANG)
    assert "write" not in [entry.name for entry in job.journal()]


@pytest.mark.parametrize(
    "write",
    [
        lambda session, old: session.execute(INSERT),
        lambda session, old: session.add(lib.MappedEffect(name="new")),
        lambda session, old: session.delete(old),
        lambda session, old: setattr(old, "name", "new"),
        lambda session, old: carillon.once(session, lambda session: None),
    ],
)
def test_a_step_cannot_write_in_the_transaction_of_its_task(app, work, engine, write):
    def task():
        with orm.Session(engine) as session, session.begin():
            old = session.get(lib.MappedEffect, "old")
            current().run("write", lambda: write(session, old) and None)

    expect_refusal(start(app, work, task), "SQLAlchemy")


def test_a_step_cannot_leave_the_commit_to_its_task(app, work, engine):
    def task():
        with engine.connect() as connection:
            current().with_policy(max_attempts=3).run("write", lambda: connection.execute(INSERT).close())
            connection.commit()

    expect_refusal(start(app, work, task), "on the database 'test_")


def test_an_async_step_cannot_change_what_an_earlier_one_has_loaded(app, work, async_engine):
    async def task():
        async with aio.AsyncSession(async_engine) as session:
            loaded = []

            async def load():
                loaded.append(await session.get(lib.MappedEffect, "old"))

            await current().run_async("load", load)
            await current().run_async("write", lambda: setattr(loaded[0], "name", "new"))

    expect_refusal(start(app, work, task), "SQLAlchemy")


def test_a_step_may_read_in_an_open_transaction_or_commit_it(app, work, engine, database):
    def task():
        with orm.Session(engine) as session, engine.connect().execution_options(isolation_level="AUTOCOMMIT") as plain:
            current().run("read", lambda: session.scalar(sqlalchemy.select(sqlalchemy.select(lib.MappedEffect.name).cte())))
            current().run("write", lambda: (session.execute(INSERT), session.commit())[1])
            session.add(lib.MappedEffect(name="of the task"))
            current().run("alone", lambda: plain.execute(INSERT).close())

    start(app, work, task).result(HANG)
    assert len(database.query("SELECT name FROM effects")) == 3


def test_the_transaction_of_a_parallel_branch_does_not_concern_a_step(app, work, async_engine, database):
    async def task():
        written, recorded = asyncio.Event(), asyncio.Event()

        async def write():
            async with aio.AsyncSession(async_engine) as session, session.begin():
                await session.execute(INSERT)
                session.add(lib.MappedEffect(name="added"))
                written.set()
                await recorded.wait()

        async def other():
            await written.wait()
            asyncio.current_task().add_done_callback(lambda _: recorded.set())

        await asyncio.gather(current().run_async("write", write), current().run_async("other", other))

    start(app, work, task).result(HANG)
    assert len(database.query("SELECT name FROM effects")) == 3


def test_once_in_a_step_cannot_join_a_block_of_psycopg(app, work, database):
    def task():
        with psycopg.connect(database.url, autocommit=True) as connection:
            current().run("alone", carillon.once, connection, lambda cursor: None)
            with connection.transaction():
                current().run("write", carillon.once, connection, lambda cursor: None)

    expect_refusal(start(app, work, task), "psycopg")


def test_a_step_may_read_with_psycopg_after_its_commit(app, work, database):
    def task():
        with psycopg.connect(database.url) as connection:

            def commit_and_read():
                outbox.enqueue(connection, app.job("mail"))
                connection.commit()
                connection.execute("SELECT 1")

            current().run("read", commit_and_read)
            current().run("write", outbox.enqueue, connection, app.job("mail"))

    expect_refusal(start(app, work, task), "psycopg")


def test_a_step_cannot_enqueue_in_an_outer_transaction_of_asyncpg(app, work, database):
    async def task():
        async with asyncpg.create_pool(database.url, min_size=1) as pool:
            await current().run_async("alone", outbox.once_async, pool, lambda connection: None)
            async with pool.acquire() as connection, connection.transaction():
                await current().run_async("write", outbox.enqueue_async, connection, app.job("mail"))

    expect_refusal(start(app, work, task), "asyncpg")


def test_a_step_cannot_enqueue_in_sqlite_without_a_commit(app, work, pytestconfig):
    database = databases.create("sqlite", pytestconfig)

    def task():
        with closing(database.connect()) as connection:
            current().run("write", outbox.enqueue, connection, app.job("mail"))

    expect_refusal(start(app, work, task), "sqlite3")
