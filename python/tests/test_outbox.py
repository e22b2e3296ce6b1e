import json
import subprocess
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import make_dataclass
from datetime import datetime, timezone
from decimal import Decimal
from pathlib import Path

import databases
import psycopg.rows
import pymysql.cursors
import pytest
from support import HANG, binary, eventually, execution_of, jobs_in

import carillon
from carillon import outbox


@pytest.fixture(scope="module", params=["sqlite", "postgresql", "mysql"])
def database(request):
    database = databases.create(request.param, request.config)
    database.query("CREATE TABLE effects (name VARCHAR(64))")
    return database


@pytest.fixture
def connection(database):
    database.query("DELETE FROM effects")
    with closing(database.connect()) as connection:
        yield connection


def deliver(id, fencing=1):
    lease = {"executionId": id, "jobId": "j", "tenant": "t", "queue": "q", "attempt": 1, "maxAttempts": 1, "fencingNumber": fencing}
    return carillon.execution.running.set(carillon.Execution({**lease, "nominalTime": "2026-01-01T00:00:00Z"}))


@pytest.fixture
def delivery():
    """Makes the test look like a running task."""
    token = deliver(uuid.uuid4().hex)
    yield
    carillon.execution.running.reset(token)


def once_again(connection, function):
    """Calls once in a new delivery of the running execution."""
    deliver(carillon.current().id, carillon.current().fencing + 1)
    return carillon.once(connection, function)


def effect(name, result=None):
    def apply(cursor):
        cursor.execute(f"INSERT INTO effects VALUES ('{name}')")
        if isinstance(result, Exception):
            raise result
        return result

    return apply


def effects(database):
    return sorted(name for (name,) in database.query("SELECT name FROM effects"))


def test_a_committed_job_is_relayed_and_takes_effect_once(database, connection, app, server, work, queue, tmp_path, cleanup):
    @app.task(retry=carillon.Retry(first_delay=0.01))
    def pay(name: str, note: str) -> list:
        attempt = carillon.current().attempt
        with closing(database.connect()) as own:
            result = carillon.once(own, effect(name, [attempt, note]))
        if attempt == 1:
            raise OSError("failed after the commit")
        return result

    outbox.enqueue(connection, pay.job("rolled back", ""))
    connection.rollback()
    for _ in range(2):
        outbox.enqueue(connection, pay.options(idempotency_key=queue).job("committed", "'%s\\ 🔔"), sequence_key="account")
    connection.commit()

    (tmp_path / "url").write_text(database.url)
    command = [binary(), "outbox", "run", "--addr", server.address, "--database-url-file", tmp_path / "url"]
    cleanup.callback(cleanup.enter_context(subprocess.Popen(command)).kill)
    work(app)
    eventually(lambda: not database.query("SELECT id FROM carillon_outbox"))
    [job] = jobs_in(app.client, queue)
    assert app.client.handle(job["id"]).result(HANG) == [1, "'%s\\ 🔔"]
    assert effects(database) == ["committed"]


def test_racing_deliveries_get_the_same_result(database, connection, delivery):
    id, together = carillon.current().id, threading.Barrier(4)

    def race(number):
        deliver(id, number)
        with closing(database.connect()) as own:
            together.wait(HANG)
            return carillon.once(own, effect(number, number))

    with ThreadPoolExecutor(4) as pool:
        deliveries = [pool.submit(race, number) for number in range(4)]
    [winner] = effects(database)
    assert [future.result() for future in deliveries] == [int(winner)] * 4


def test_a_failure_commits_nothing(database, connection, delivery):
    with pytest.raises(OSError):
        carillon.once(connection, effect("raised", OSError()))
    with pytest.raises(carillon.NonRetryable, match="as JSON"):
        carillon.once(connection, effect("not JSON", object()))
    largest = "x" * ((256 << 10) - len('""'))
    with pytest.raises(carillon.NonRetryable, match="256 KiB"):
        carillon.once(connection, effect("too large", largest + "x"))
    assert carillon.once(connection, effect("largest", largest)) == once_again(connection, effect("again")) == largest
    assert effects(database) == ["largest"]


def test_keys_are_exact_and_limited(database, connection, delivery):
    for key in ("a", "A", "a ", "a", "k" * 508):
        carillon.once(connection, effect(key[:2]), key=key)
    assert effects(database) == ["A", "a", "a ", "kk"]
    for key in ("", "k" * 509, "a\0", "\ud800"):
        with pytest.raises(carillon.NonRetryable, match="1 to 508 bytes"):
            carillon.once(connection, effect("invalid"), key=key)


def test_autocommit_and_dictionary_rows_work(database, connection, delivery):
    def charge(cursor) -> Decimal:
        return effect("charged", Decimal("0.10"))(cursor)

    options = {
        "sqlite": {"isolation_level": None},
        "postgres": {"autocommit": True, "row_factory": psycopg.rows.dict_row},
        "mysql": {"autocommit": True, "cursorclass": pymysql.cursors.DictCursor},
    }[database.url.partition(":")[0]]
    with closing(database.connect(**options)) as own:
        with pytest.raises(OSError):
            carillon.once(own, effect("raised", OSError()))
        assert [once_again(own, charge) for _ in range(2)] == [Decimal("0.10")] * 2
    assert effects(database) == ["charged"]


def test_an_open_transaction_is_refused_and_left_alone(database, connection, delivery):
    effect("pending")(connection.cursor())
    with pytest.raises(RuntimeError, match="has one open"):
        carillon.once(connection, effect("inner"))
    connection.commit()
    assert effects(database) == ["pending"]


def test_changes_after_a_rollback_are_not_committed(database, connection, delivery):
    def recover(cursor):
        connection.rollback()  # MySQL does the same after a deadlock, whose error the function may ignore.
        effect("unrecorded")(cursor)

    if is_mysql := database.url.startswith("mysql"):
        connection.autocommit(True)
    expected = carillon.NonRetryable if database.url.startswith("sqlite") else RuntimeError
    with pytest.raises(expected, match="rolled back while the function was running"):
        carillon.once(connection, recover)
    assert not is_mysql or connection.get_autocommit()
    carillon.once(connection, effect("retried"))
    assert effects(database) == ["retried"]


@pytest.mark.parametrize("result", [None, OSError("declined")])
def test_changes_that_commit_after_a_rollback_are_not_retried(database, connection, delivery, result):
    def recover(cursor):
        cursor.execute("ROLLBACK")
        effect("unrecorded", result)(cursor)

    is_mysql = database.url.startswith("mysql")  # There, once turns autocommit off.
    options = {"isolation_level": None} if database.url.startswith("sqlite") else {"autocommit": True}
    with closing(database.connect(**options)) as own, pytest.raises((RuntimeError, OSError) if is_mysql else carillon.NonRetryable):
        carillon.once(own, recover)
    assert effects(database) == ([] if is_mysql else ["unrecorded"])


def test_a_function_that_commits_and_then_fails_does_not_count_as_done(database, connection, delivery):
    def transfer(cursor):
        effect("debit")(cursor)
        connection.commit()
        raise OSError

    with pytest.raises(OSError):
        carillon.once(connection, transfer)
    with pytest.raises(carillon.NonRetryable, match="committed by itself and did not finish"):
        carillon.once(connection, transfer)
    assert effects(database) == ["debit"]


def test_the_first_delivery_returns_what_later_ones_do(database, connection, delivery):
    def mistyped(cursor) -> int:
        return effect("mistyped", "text")(cursor)

    def pair(cursor) -> tuple[int, dict[int, int]]:
        return effect("pair", (1, {2: 3}))(cursor)

    with pytest.raises(carillon.NonRetryable, match="must be int"):
        carillon.once(connection, mistyped)
    with pytest.raises(carillon.NonRetryable, match="would arrive as list"):
        carillon.once(connection, effect("undeclared", (1, 2)))
    assert [once_again(connection, pair) for _ in range(2)] == [(1, {2: 3})] * 2
    assert effects(database) == ["pair"]


def test_invalid_keys_are_refused_before_the_insert(connection, app):
    outbox.enqueue(connection, app.job("a", idempotency_key="k" * 128), sequence_key="€" * 85)
    with pytest.raises(ValueError, match="idempotency_key"):
        outbox.enqueue(connection, app.job("a", idempotency_key="k" * 129))
    for key in ("", "k" * 256):
        with pytest.raises(ValueError, match="sequence_key"):
            outbox.enqueue(connection, app.job("a"), sequence_key=key)


def test_mistakes_are_refused_before_the_insert(connection, app):
    for field in ("id", "tenant", "queue"):
        outbox.enqueue(connection, app.job("a", **{field: "{n}" + "x" * 125}))
        for name in ("a b", "x" * 129):
            with pytest.raises(ValueError, match=f"{field} must have"):
                outbox.enqueue(connection, app.job("a", **{field: name}))
    with pytest.raises(ValueError, match="the relay sets it"):
        outbox.enqueue(connection, app.job("a", idempotency_key="k", create_before=datetime.now(timezone.utc)))
    with pytest.raises(ValueError, match="the payload has"):
        outbox.enqueue(connection, app.job("a", "x" * (3 << 20)))
    with pytest.raises(TypeError, match=r"connection, not \w*Cursor"):
        outbox.enqueue(connection.cursor(), app.job("a"))
    with pytest.raises(TypeError, match=r"task\.job.*not Task"):
        outbox.enqueue(connection, app.task(name="a")(lambda: None))


def test_an_autocommit_connection_needs_an_open_transaction(database, app):
    options = {"isolation_level": None} if database.url.startswith("sqlite") else {"autocommit": True}
    with closing(database.connect(**options)) as own:
        with pytest.raises(RuntimeError, match="needs a transaction"):
            outbox.enqueue(own, app.job("a"))
        own.cursor().execute("BEGIN")
        outbox.enqueue(own, app.job("a"))
    assert not database.query("SELECT id FROM carillon_outbox")


def test_a_record_that_another_client_left_unfinished_is_recognized(database, connection, delivery):
    database.query("INSERT INTO carillon_once (id, fencing, result) VALUES ('key/shared', 1, '[carillon: unfinished]')")
    with pytest.raises(carillon.NonRetryable, match="did not finish"):
        carillon.once(connection, effect("again"), key="shared")


def test_pruning_deletes_only_old_records(database, connection):
    day = 24 * 3600
    database.query("DELETE FROM carillon_once")
    database.query("INSERT INTO carillon_once (id, fencing) VALUES " + ",".join(f"('old{n}', 1)" for n in range(1001)))
    database.query(f"UPDATE carillon_once SET created_at = created_at - {2 * day * 1000}")
    database.query("INSERT INTO carillon_once (id, fencing) VALUES ('new', 2)")
    with pytest.raises(ValueError, match="age"):
        outbox.prune_once(connection, 0)
    assert [outbox.prune_once(connection, days * day) for days in (3, 1)] == [0, 1001]
    assert database.query("SELECT fencing FROM carillon_once") == [(2,)]


def test_a_second_call_without_a_key_fails_in_every_delivery(database, connection, delivery):
    for _ in range(2):
        assert once_again(connection, effect("debit", 1)) == 1
        with pytest.raises(carillon.NonRetryable, match="once was called again without a key"):
            carillon.once(connection, effect("credit", 2))
    assert effects(database) == ["debit"]


def test_a_loop_without_keys_makes_a_dead_letter(database, connection, app, work):
    @app.task
    def pay() -> None:
        with closing(database.connect()) as own:
            for name in "ab":
                carillon.once(own, effect(f"{name}{carillon.current().attempt}"))

    work(app)
    job = pay.enqueue()
    with pytest.raises(carillon.JobFailed, match="give each call its own key"):
        job.result(HANG)
    assert effects(database) == ["a1"] and len(execution_of(app.client, job)["attempts"]) == 1


def test_stop_iteration_reaches_the_caller(connection, delivery):
    with pytest.raises(StopIteration):
        carillon.once(connection, effect("raised", StopIteration()))


def test_a_result_that_would_be_read_as_another_type_commits_nothing(database, connection, delivery):
    Charge, Refund = (make_dataclass(name, [("cents", int)]) for name in ("Charge", "Refund"))

    def refund(cursor) -> Charge | Refund:
        return effect("refund", Refund(500))(cursor)

    with pytest.raises(carillon.NonRetryable, match="Refund"):
        carillon.once(connection, refund)
    assert effects(database) == []


def pairs(count):
    return {f"k{index}": "v" for index in range(count)}


@pytest.mark.parametrize(
    ("limit", "make"),
    [
        (256 << 10, lambda app, n: app.job("a", "x" * (n - 2))),
        (128, lambda app, n: app.job("a", unique_key="x" * (n - 2))),
        (128, lambda app, n: app.job("a", debounce_key="x" * (n - 2))),
        (128, lambda app, n: app.job("a", fairness_key="x" * n)),
        (64, lambda app, n: app.job("a", labels=pairs(n))),
        (63, lambda app, n: app.job("a", labels={"x" * n: "v"})),
        (256, lambda app, n: app.job("a", labels={"k": "x" * n})),
        (64, lambda app, n: app.job("a", headers=pairs(n - 1))),
        (128, lambda app, n: app.job("a", headers={"x" * n: "v"})),
        (4096, lambda app, n: app.job("a", headers={"k": "x" * n})),
        (4087, lambda app, n: app.job("a", headers={**dict.fromkeys("abc", "x" * 4095), "d": "x" * n})),
        (9, lambda app, n: app.job("a", priority=n)),
        (1000, lambda app, n: app.job("a", retry=carillon.Retry(max_attempts=n))),
        (100, lambda app, n: app.workflow(*map(app.step, pairs(n)))),
    ],
)
@pytest.mark.parametrize("database", ["sqlite"], indirect=True)
def test_enqueue_agrees_with_the_server_at_each_limit(connection, app, limit, make):
    outbox.enqueue(connection, make(app, limit))
    with pytest.raises(ValueError, match="limit is"):
        outbox.enqueue(connection, make(app, limit + 1))
    with pytest.raises(carillon.CarillonError):
        make(app, limit + 1).enqueue()
    make(app, limit).enqueue()


@pytest.mark.parametrize("database", ["sqlite"], indirect=True)
def test_enqueue_agrees_with_the_server_on_options_and_steps(connection, app):
    for field, valid, invalid in json.loads((Path(__file__).parents[2] / "client/sqljobs/testdata/limits.json").read_text()):
        outbox.enqueue(connection, carillon.Job(app, valid, None, None))
        with pytest.raises(ValueError, match=field):
            outbox.enqueue(connection, carillon.Job(app, invalid, None, None))


@pytest.mark.parametrize("database", ["sqlite"], indirect=True)
def test_a_payload_above_the_default_limit_is_refused_unless_the_limit_is_raised(connection, app, queue):
    with pytest.raises(ValueError, match=r"300002 bytes, and the limit is 262144.*set max_payload_bytes"):
        outbox.enqueue(connection, app.job(queue, "x" * 300_000))
    outbox.enqueue(connection, largest := app.job(queue, "x" * ((1 << 20) - 2)), max_payload_bytes=1 << 20)
    with pytest.raises(ValueError, match="4 bytes, and the limit is 3"):
        outbox.enqueue(connection, app.workflow(app.step("a", payload="xx")), max_payload_bytes=3)
    for limit in (0, (1 << 20) + 1, "1"):
        with pytest.raises(ValueError, match="max_payload_bytes must be"):
            outbox.enqueue(connection, largest, max_payload_bytes=limit)


@pytest.mark.parametrize("database", ["sqlite"], indirect=True)
@pytest.mark.parametrize("key", ["poll", "a key that is hashed: é"])
def test_a_task_cannot_enqueue_itself_under_its_own_unique_key(database, app, work, key):
    @app.task(name="poll", unique_key=key)
    def poll() -> str:
        with closing(database.connect()) as own:
            for other in ({"unique_key": "other"}, {"unique_key": None, "debounce_key": key}, {"queue": "other"}, {"tenant": "other"}):
                outbox.enqueue(own, poll.options(**other).job())
            with pytest.raises(carillon.CarillonError) as refusal:
                outbox.enqueue(own, poll.options(delay=60).job())
        with pytest.raises(carillon.CarillonError) as direct:
            poll.enqueue()
        assert str(refusal.value) == str(direct.value)
        return refusal.value.code

    job = poll.enqueue()
    work(app)
    assert job.result(HANG) == "failed_precondition"
