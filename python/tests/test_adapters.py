"""The outbox and once with every database library. test_outbox.py has the rules that do not depend on the library."""

import asyncio
import contextvars
import functools
import inspect
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, closing, contextmanager, suppress

import databases
import libraries as lib
import psycopg
import pytest
import sqlalchemy
from support import HANG, SOURCE, run

import carillon
from carillon import outbox

ALCHEMY = (lib.Connection, lib.Session, lib.ScopedSession, lib.AsyncConnection, lib.AsyncSession)
ALL = (lib.Django, *ALCHEMY, lib.Psycopg, lib.Psycopg2, lib.AsyncPsycopg, lib.Asyncpg, lib.PooledAsyncpg, lib.Custom)
KINDS = {lib.Django: databases.KINDS, lib.Connection: databases.KINDS, lib.Session: databases.KINDS, lib.Custom: ["sqlite"]}
JOB = carillon.App().job("a", "'%s :name $1 🔔")


def all_except(*excluded):
    return [library for library in ALL if library not in excluded]


@functools.cache
def shared_database(kind, config, number=0):
    database = databases.create(kind, config)
    database.query("CREATE TABLE effects (name VARCHAR(64))")
    return database


def deliver(id=None, attempt=1):
    lease = {"executionId": id or uuid.uuid4().hex, "jobId": "j", "tenant": "t", "queue": "q", "attempt": attempt, "maxAttempts": 9}
    carillon.execution.running.set(carillon.Execution({**lease, "fencingNumber": attempt, "nominalTime": "2026-01-01T00:00:00Z"}))


def redeliver():
    deliver(carillon.current().id, carillon.current().attempt + 1)


def connected(library, database, body, autocommit=False):
    async def main():
        async with AsyncExitStack() as stack:
            db = library()
            db.database = database
            await db.open(database, stack, autocommit)
            return await body(db)

    return contextvars.copy_context().run(library.run, main())


def scenario(*libraries, autocommit=False, kinds=databases.KINDS):
    """Runs a coroutine as a task's first attempt, with each library on each of its databases. Its later parameters are fixtures."""

    def decorate(function):
        @pytest.mark.parametrize(
            ("library", "kind"), [(each, kind) for each in libraries for kind in KINDS.get(each, ["postgresql"]) if kind in kinds]
        )
        def test(library, kind, request):
            database = shared_database(kind, request.config)
            for table in ("effects", "carillon_outbox", "carillon_once"):
                database.query(f"DELETE FROM {table}")
            fixtures = [request.getfixturevalue(name) for name in list(inspect.signature(function).parameters)[1:]]

            async def body(db):
                deliver()
                await function(db, *fixtures)

            connected(library, database, body, autocommit)

        return test

    return decorate


def effects(db):
    return sorted(name for (name,) in db.database.query("SELECT name FROM effects"))


def outbox_size(db):
    return len(db.database.query("SELECT id FROM carillon_outbox"))


@scenario(*ALL)
async def test_a_job_commits_and_rolls_back_with_the_transaction(db, caplog):
    with suppress(OSError):
        async with db.block():
            await db.enqueue(JOB)
            raise OSError
    async with db.block():
        await db.enqueue(JOB, sequence_key="€")
        assert outbox_size(db) == 0
    assert outbox_size(db) == 1 and not caplog.text


@scenario(*ALL, autocommit=True)
async def test_a_job_outside_a_transaction_is_refused(db):
    with pytest.raises(RuntimeError, match="needs a transaction"):
        await db.enqueue(JOB)
    assert outbox_size(db) == 0


@scenario(lib.Django, lib.Psycopg2, autocommit=True)
async def test_a_block_is_a_transaction_in_autocommit_mode_too(db):
    async with db.block():
        await db.enqueue(JOB)
    assert outbox_size(db) == 1


@scenario(*ALL)
async def test_an_effect_commits_once_until_it_is_pruned(db):
    with pytest.raises(OSError):
        await db.once(db.effect("failed", OSError()))
    assert await db.once(db.effect("first")) == "first"
    assert await db.prune(3600) == 0
    redeliver()
    assert await db.once(db.effect("second")) == "first"
    assert effects(db) == ["first"]
    db.database.query("UPDATE carillon_once SET created_at = 0")
    assert await db.prune(3600) == 1
    assert not db.database.query("SELECT id FROM carillon_once")


@scenario(*ALL)
async def test_a_second_call_needs_a_key(db):
    for _ in range(2):
        await db.once(db.effect("debit"))
        with pytest.raises(carillon.NonRetryable, match="without a key"):
            await db.once(db.effect("credit"))
        await db.once(db.effect("fee"), key="fee")
        redeliver()
    assert effects(db) == ["debit", "fee"]


@scenario(lib.Custom)
async def test_a_call_whose_commit_has_failed_may_be_repeated(db, monkeypatch):
    transaction = db.target.transaction

    @contextmanager
    def losing_the_response():
        monkeypatch.undo()
        with transaction() as handle:
            yield handle
        raise ConnectionError

    for _ in range(2):
        monkeypatch.setattr(db.target, "transaction", losing_the_response)
        with pytest.raises(ConnectionError):
            await db.once(db.effect("debit"))
        assert await db.once(db.effect("debit")) == "debit"
        redeliver()
    assert effects(db) == ["debit"]


@scenario(lib.Session)
async def test_each_database_may_have_a_call_without_a_key(db, kind, pytestconfig):
    other = shared_database(kind, pytestconfig, 1)
    for _ in range(2):
        await db.once(db.effect("same"))
        with closing(other.connect()) as connection:
            carillon.once(connection, lambda cursor: "same")
        for database in (db.database, other):
            database.query("UPDATE carillon_once SET created_at = 1")
        redeliver()


@scenario(*all_except(lib.Psycopg2))
async def test_once_joins_a_transaction_block(db):
    if isinstance(db, lib.Psycopg):
        db.target.autocommit = True
    elif isinstance(db, lib.AsyncPsycopg):
        await db.target.set_autocommit(True)
    with suppress(OSError):
        async with db.block():
            await db.once(db.effect("rolled back with the block"))
            raise OSError
    async with db.block():
        await db.once(db.effect("before"), key="before")
        with pytest.raises(OSError):
            await db.once(db.effect("failed", OSError()))
        await db.once(db.effect("joined"))
        assert effects(db) == []
    redeliver()
    async with db.block():
        assert await db.once(db.effect("again")) == "joined"
        await db.enqueue(JOB)
    assert effects(db) == ["before", "joined"] and outbox_size(db) == 1


@scenario(*ALCHEMY, lib.Psycopg2, lib.AsyncPsycopg)
async def test_once_refuses_a_transaction_that_may_never_commit(db):
    await db.enqueue(JOB)
    with pytest.raises(RuntimeError, match="has one open"):
        await db.once(db.effect("lost"))
    assert outbox_size(db) == 0


@scenario(lib.Session, lib.AsyncSession)
async def test_a_session_that_has_only_read_gets_advice_that_works(db):
    await db.sql(db.target, "SELECT 1")
    with pytest.raises(RuntimeError, match=r"even a read.*inside `with session.begin\(\)`"):
        await db.once(db.effect("refused"))
    if ending := db.target.rollback():
        await ending
    async with db.block():
        await db.sql(db.target, "SELECT 1")
        await db.once(db.effect("joined"))
    assert effects(db) == ["joined"]


@scenario(lib.Psycopg, lib.AsyncPsycopg)
async def test_once_refuses_a_block_that_is_only_a_savepoint(db):
    await db.sql(db.target, "SELECT 1")
    async with db.block():
        with pytest.raises(RuntimeError, match=r"has one open.*in autocommit mode"):
            await db.once(db.effect("lost"))


@scenario(lib.Connection)
async def test_a_session_follows_the_transaction_of_its_connection(db):
    def apply():
        with lib.orm.Session(db.target) as session:
            carillon.once(session, lambda session: session.add(lib.MappedEffect(name="joined")))

    db.target.begin()
    with pytest.raises(RuntimeError, match="has one open"):
        apply()
    db.target.rollback()
    with db.target.begin():
        apply()
    assert effects(db) == ["joined"]


@scenario(*ALCHEMY, autocommit=True)
async def test_once_refuses_an_engine_without_transactions(db):
    with pytest.raises(RuntimeError, match="AUTOCOMMIT"):
        await db.once(db.effect("unprotected"))


@scenario(lib.Django)
async def test_django_cannot_drop_the_effect_silently(db):
    async def abandon(cursor):
        db.target.set_rollback(True)

    with pytest.raises(lib.transaction.TransactionManagementError):
        await db.once(abandon)
    db.target.set_autocommit(False)
    with pytest.raises(RuntimeError, match="autocommit mode"):
        await db.once(db.effect("lost"))


@scenario(lib.AsyncPsycopg)
async def test_a_rollback_that_psycopg_swallows_is_a_failure(db):
    with pytest.raises(RuntimeError, match="rolled back"):
        await db.once(db.effect("lost", psycopg.Rollback()))


@scenario(*ALL)
async def test_changes_after_a_rollback_are_discarded_or_not_retried(db):
    async def recover(handle):
        await db.sql(handle, "ROLLBACK")
        await db.add(handle, "unrecorded")

    with pytest.raises(Exception, match="rolled back while") as raised:
        await db.once(recover)
    assert raised.type is carillon.NonRetryable or effects(db) == []


@scenario(*ALL)
async def test_a_database_error_stays_retryable(db):
    with pytest.raises(Exception, match="missing") as raised:
        await db.once(lambda handle: db.sql(handle, "DELETE FROM missing"))
    assert raised.type is not carillon.NonRetryable
    assert await db.once(db.effect("retried")) == "retried"


@scenario(lib.Session, lib.AsyncSession)
async def test_a_failed_flush_stays_retryable_and_spares_the_block(db):
    async with db.block():
        with pytest.raises(lib.sqlalchemy.exc.SQLAlchemyError):
            await db.once(lambda session: db.add(session, lib.sqlalchemy.func.missing()))
        await db.once(db.effect("retried"))
    assert effects(db) == ["retried"]


@scenario(*ALL, kinds=("postgresql", "mysql"))
async def test_a_lost_connection_stays_retryable(db, kind):
    statement = {"postgresql": "SELECT pg_terminate_backend(pg_backend_pid())", "mysql": "KILL CONNECTION_ID()"}[kind]
    with pytest.raises(Exception, match=r"terminat|closed|interrupted|Lost|released") as raised:
        await db.once(lambda handle: db.sql(handle, statement))
    assert raised.type is not carillon.NonRetryable and not db.database.query("SELECT id FROM carillon_once")


@scenario(*ALL)
async def test_racing_deliveries_apply_one_effect(db):
    id, together = carillon.current().id, threading.Barrier(3)

    async def race(attempt, own):
        deliver(id, attempt)
        together.wait(HANG)
        return await own.once(own.effect(str(attempt)))

    with ThreadPoolExecutor(3) as pool:
        results = list(pool.map(lambda attempt: connected(type(db), db.database, functools.partial(race, attempt)), (1, 2, 3)))
    assert results == effects(db) * 3


@scenario(lib.Session)
async def test_a_record_that_is_newer_than_the_snapshot_is_read(db):
    async with db.block():
        db.target.execute(lib.sqlalchemy.text("SELECT id FROM carillon_once")).all()
        with closing(db.database.connect()) as other:
            carillon.once(other, lambda cursor: "winner", key="k")
        assert await db.once(db.effect("loser"), key="k") == "winner"


@scenario(lib.AsyncSession, lib.AsyncConnection, lib.AsyncPsycopg, lib.Asyncpg)
async def test_cancellation_rolls_back(db):
    async def cancelled(handle):
        await db.add(handle, "cancelled")
        asyncio.current_task().cancel()
        await asyncio.Event().wait()

    with pytest.raises(asyncio.CancelledError):
        await asyncio.create_task(db.once(cancelled))
    await db.once(db.effect("retried"))
    assert effects(db) == ["retried"]


@scenario(lib.PooledAsyncpg)
async def test_a_pool_serves_once_but_not_the_outbox(db):
    db.target = db.pool
    results = await asyncio.gather(db.once(db.effect("a")), db.once(db.effect("b")), return_exceptions=True)
    assert {type(result) for result in results} == {str, carillon.NonRetryable} and len(effects(db)) == 1
    with pytest.raises(RuntimeError, match="needs a transaction"):
        await db.enqueue(JOB)


@scenario(lib.AsyncSession)
async def test_the_wrong_kind_of_connection_is_explained(db):
    with pytest.raises(TypeError, match="use enqueue_async"):
        outbox.enqueue(db.target, JOB)
    with pytest.raises(TypeError, match="is a blocking connection"):
        await outbox.enqueue_async(db.target.sync_session, JOB)
    with pytest.raises(TypeError, match="not AsyncEngine"):
        await outbox.enqueue_async(db.target.bind, JOB)


@scenario(lib.Custom)
async def test_an_async_function_needs_once_async(db):
    with pytest.raises(carillon.NonRetryable, match="use once_async"):
        outbox.once(db.target, db.effect("never"))


def test_no_library_is_imported_unless_it_is_used():
    modules = run(sys.executable, "-B", "-c", "import carillon, sys; print(*sys.modules)", cwd=SOURCE).split()
    assert not {"django", "sqlalchemy", "psycopg", "psycopg2", "asyncpg", "pymysql"} & set(modules)


def bound_session(db, binds):
    """Replaces the library's session by one that has no default bind."""
    db.target = type(db.target)(binds=binds)


@scenario(lib.Session, lib.AsyncSession)
async def test_a_session_whose_binds_name_one_database_needs_no_default(db):
    bound_session(db, {lib.MappedEffect: db.target.bind})
    async with db.block():
        await db.enqueue(JOB)
    for _ in range(2):
        await db.once(db.effect("a"))
        redeliver()
    assert outbox_size(db) == 1 and effects(db) == ["a"]


@scenario(lib.Session)
async def test_a_session_with_several_databases_uses_the_one_that_it_changes_or_names(db, cleanup):
    cleanup.callback((other := sqlalchemy.create_engine("sqlite://")).dispose)
    engine, metadata = db.target.bind, sqlalchemy.MetaData()
    binds = {sqlalchemy.Table("audit", metadata): other, lib.MappedEffect: engine}
    bound_session(db, binds)
    for call in (db.enqueue(JOB), db.once(db.effect("refused"))):
        with pytest.raises(TypeError, match=r"add Table\('carillon_outbox'"):
            await call
    async with db.block():
        await db.add(db.target, "a")
        await db.enqueue(JOB)
        db.target.flush()
        await db.enqueue(JOB)
    bound_session(db, {**binds, sqlalchemy.Table("carillon_outbox", metadata): engine})
    await db.once(db.effect("b"))
    assert outbox_size(db) == 2 and effects(db) == ["a", "b"]
