"""The Django app. This process is the web application; workers and relays are started through Django's command line."""

import asyncio
import io
import socket
import sys
from contextlib import closing, suppress
from datetime import datetime, timedelta, timezone
from pathlib import Path

import databases
import libraries  # noqa: F401 (It configures Django.)
import pytest
from asgiref.sync import async_to_sync
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
from django.db import OperationalError, connections, transaction
from django.tasks import default_task_backend
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
from django.tasks.signals import task_enqueued
from django.test import override_settings
from django_app import tasks
from support import HANG, eventually, execution_of, jobs_in

import carillon.django
from carillon._settings import Settings
from carillon.django._relay import client_environment, database_url

on_every_database = pytest.mark.parametrize("kind", databases.KINDS)
on_postgresql = pytest.mark.parametrize("kind", ["postgresql"])
in_threads_and_processes = pytest.mark.parametrize("mode", ["--concurrency=1", "--processes=1"])


def backend(queues=(), **options):
    return {"default": {"BACKEND": "carillon.django.TaskBackend", "QUEUES": queues, "OPTIONS": options}}


class Project:
    def __init__(self, database, queue, directory, python):
        self.database, self.queue, self._directory, self._python = database, queue, directory, python

    def start(self, *args, max_age=None):
        settings = {
            "DEBUG": True,
            "INSTALLED_APPS": ["carillon.django", "django_app"],
            "DATABASES": {"default": {**self.database.django_settings(), "CONN_MAX_AGE": max_age}},
            "TASKS": backend(app="django_app.tasks.app"),
        }
        prelude = f"import pymysql, sys; pymysql.install_as_MySQLdb(); sys.path.append({str(Path(__file__).parent)!r})"
        if not (path := self._directory / "settings.py").exists():
            path.write_text(f"{prelude}\nglobals().update({settings!r})")
        with open(self._directory / "log", "a") as log:
            return self._python("-m", *args, stdout=log, stderr=log)

    def work(self, *flags, **settings):
        return self.start("django", "carillon_worker", "--queue", self.queue, *flags, **settings)

    def log(self):
        return (self._directory / "log").read_text()

    def enqueue(self, task, *args, **kwargs):
        return task.using(queue_name=self.queue).enqueue(*args, **kwargs)

    def run(self, task, *args, **kwargs):
        return finished(self.enqueue(task, *args, **kwargs))

    def is_connected(self, session):
        return self.database.query(f"SELECT 1 FROM pg_stat_activity WHERE pid = {session}")

    def drop(self, session):
        assert self.database.query(f"SELECT pg_terminate_backend({session})") == [(True,)]
        eventually(lambda: not self.is_connected(session))


def finished(result):
    eventually(lambda: result.refresh() or result.is_finished)
    return result


def connect(alias, database, cleanup):
    connections.settings[alias] = connections.configure_settings({"default": database.django_settings()})["default"]
    connections[alias] = connections.create_connection(alias)
    cleanup.callback(connections[alias].close)


@pytest.fixture
def kind():
    return "sqlite"


@pytest.fixture
def project(kind, pytestconfig, server, queue, tmp_path, python, cleanup, monkeypatch):
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    monkeypatch.setenv("TEST_QUEUE", queue)
    database = databases.create(kind, pytestconfig, tables=False)
    database.query("CREATE TABLE effects (name VARCHAR(64))")
    connect("default", database, cleanup)
    cleanup.enter_context(override_settings(TASKS=backend(addresses=server.address, defaults={"retry": carillon.Retry(max_attempts=1)})))
    cleanup.enter_context(default_task_backend.app.client)
    call_command("migrate", verbosity=0)
    (tmp_path / "log").touch()
    project = Project(database, queue, tmp_path, python)
    yield project
    print(project.log())


@on_every_database
def test_the_migration_is_the_schema_and_keeps_existing_tables(project, kind):
    sql = call_command("sqlmigrate", "carillon", "0001", stdout=io.StringIO())
    assert [part[part.index("CREATE") :] for part in sql.split(";") if "CREATE" in part] == databases.schema(kind)
    with transaction.atomic():
        project.enqueue(tasks.echo, 1)
    call_command("migrate", "carillon", "zero", verbosity=0)
    call_command("migrate", verbosity=0)
    assert len(project.database.query("SELECT id FROM carillon_outbox")) == 1


@on_every_database
def test_a_task_commits_with_atomic_and_takes_effect_once(project, app):
    with transaction.atomic():
        with suppress(OSError), transaction.atomic():
            lost = project.enqueue(tasks.pay, "rolled back")
            raise OSError
        result = project.enqueue(tasks.pay, "committed")
    assert tasks.pay.get_result(result.id) == result and not jobs_in(app.client, project.queue)
    with pytest.raises(TaskResultDoesNotExist):
        lost.refresh()

    project.start("django", "carillon_relay", "--", "--poll-interval=20ms")
    project.work()
    assert finished(result).return_value == result.id
    assert result.attempts == 3 and [error.exception_class for error in result.errors] == [tasks.Declined, KeyError]
    assert result.enqueued_at < result.started_at < result.last_attempted_at <= result.finished_at
    assert project.database.query("SELECT name FROM effects") == [("committed",)]
    assert [project.log().count(f"OSError: signal {result.id} {status}") for status in ("RUNNING", "FAILED", "SUCCESSFUL")] == [3, 2, 1]


@pytest.mark.parametrize(
    "enqueue",
    [
        lambda job: job.enqueue(),
        lambda job: async_to_sync(job.enqueue_async)(),
        lambda job: job.app.enqueue_many(iter([job]))[0],
        lambda job: async_to_sync(job.app.enqueue_many_async)([job])[0],
    ],
)
def test_a_job_is_rolled_back_with_atomic(project, app, enqueue):
    job = carillon.django.job(tasks.echo, [1], queue=project.queue)
    with suppress(OSError), transaction.atomic():
        lost = enqueue(job)
        raise OSError
    with pytest.raises(RuntimeError, match="rolled back"):
        lost.result()
    with transaction.atomic():
        kept = enqueue(job)
    assert project.database.query("SELECT idempotency_key FROM carillon_outbox") == [(kept.id,)]
    direct = enqueue(job)
    assert [job["id"] for job in jobs_in(app.client, project.queue)] == [direct.id]


def test_the_handle_of_a_job_in_the_outbox_finds_that_job(project, app, monkeypatch):
    key = project.queue
    options = [{}, {"unique_key": key}, {"debounce_key": key}, {"idempotency_key": key}, {"sequence_key": key}, {"id": key}]
    with transaction.atomic():
        handles = [carillon.django.job(tasks.echo, [n], queue=key, **more).enqueue() for n, more in enumerate(options)]
        with pytest.raises(RuntimeError, match="still open"):
            handles[0].result()
    with pytest.raises(TimeoutError, match="still in the outbox"):
        handles[1].result(0)
    with monkeypatch.context() as patch, pytest.raises(TimeoutError, match="still in the outbox"):
        patch.setattr("carillon.django._handle._RELAY_TIMEOUT", 0)
        handles[1].result()
    assert not jobs_in(app.client, key)
    project.start("django", "carillon_relay")
    project.work()
    assert [handle.result(HANG)[0] for handle in handles] == list(range(len(options)))
    assert asyncio.run(handles[1].result_async(HANG))[0] == 1 and asyncio.run(handles[1].state_async()) == "succeeded"
    assert {handle.id for handle in handles} == {job["id"] for job in jobs_in(app.client, key)}


def test_a_task_cannot_enqueue_itself_under_its_own_unique_key_in_a_transaction(project):
    job = carillon.django.job(tasks.poll, [project.queue], queue=project.queue, unique_key="inbox").enqueue()
    project.work()
    result = finished(tasks.poll.get_result(job.id))
    assert result.status == "FAILED" and "raise carillon.Snooze" in result.errors[0].traceback
    assert not project.database.query("SELECT id FROM carillon_outbox")


def test_a_result_follows_the_replacement_of_a_debounced_job(project):
    def enqueue(version):
        return carillon.django.job(tasks.echo, [version], queue=project.queue, debounce_key="index").enqueue()

    first = enqueue(1)
    eventually(lambda: enqueue(2).id != first.id)  # Until a job is due, it is replaced in place.
    result = tasks.echo.get_result(first.id)
    assert first.state() == "cancelled" and result.status == "READY"
    project.work()
    assert finished(result).return_value == [2, [], {}]
    assert (result.id, result.errors) == (first.id, [])


def test_what_cannot_be_rolled_back_is_refused_in_a_transaction(project, app):
    job = carillon.django.job(tasks.echo, [1], queue=project.queue)
    with transaction.atomic():
        for call in (job.enqueue_and_wait, async_to_sync(job.enqueue_and_wait_async), lambda: job.schedule(project.queue, every=60)):
            with pytest.raises(RuntimeError, match="open transaction of the database 'default'"):
                call()
        with pytest.raises(ValueError, match="priority"):
            job.app.enqueue_many([job, carillon.django.job(tasks.echo, [1], priority=10)])
    assert not jobs_in(app.client, project.queue) and not project.database.query("SELECT id FROM carillon_outbox")


@in_threads_and_processes
def test_results_report_each_outcome(project, app, mode):
    worker = project.work(mode, "--name=w")
    result = finished(asyncio.run(tasks.echo.using(queue_name=project.queue).aenqueue(1, "🔔", first=None)))
    assert (result.return_value, result.worker_ids) == ([1, ["🔔"], {"first": None}], ["w"])
    result = project.run(tasks.refuse)
    assert (result.status, result.errors[0].exception_class, result.errors[0].traceback) == ("FAILED", carillon.NonRetryable, "no\n")
    result = project.run(tasks.unencodable)
    assert result.status == "SUCCESSFUL"
    with pytest.raises(carillon.ResultUnavailable):
        _ = result.return_value
    assert carillon.django.job(tasks.echo, [1], queue=project.queue, unique_key=project.queue).enqueue().result(HANG) == [1, [], {}]
    for payload, message in (({}, "missing"), ({"*": 1}, "must be a list")):
        job = app.job(tasks.echo.module_path, payload).enqueue()
        assert message in finished(tasks.echo.get_result(job.id)).errors[0].traceback
    worker.terminate()
    assert worker.wait(HANG) == 0
    assert project.log().count("unencodable state=SUCCESSFUL") == 1
    assert project.log().count(", in refuse\n") == 2  # its own traceback, and the context of the broken receiver's


def test_priority_and_run_after_reach_the_job(project, app, cleanup):
    sent, later = [], datetime(2099, 1, 1, tzinfo=timezone.utc)
    task_enqueued.connect(receiver := lambda task_result, **details: sent.append(task_result))
    cleanup.callback(task_enqueued.disconnect, receiver)
    for level, priorities in enumerate([[-100], [-99, -50], [-49, -20], [-19, -5], [-4, -1], [0], [1, 4], [5, 19], [20, 49], [50, 100]]):
        for priority in priorities:
            result = project.enqueue(tasks.echo.using(priority=priority, run_after=later), 1, b=2)
            job = app.client.call("JobService/GetJob", {"id": result.id})["job"]
            assert (job["priority"], job["schedule"]["at"]) == (level, "2099-01-01T00:00:00Z")
            assert tasks.echo.get_result(result.id) == result == sent.pop()
    app.client.handle(result.id).cancel()
    assert "cancelled" in finished(result).errors[0].traceback
    with override_settings(USE_TZ=False):
        result = project.enqueue(tasks.echo.using(run_after=datetime.now() + timedelta(days=1)), 1)
        assert tasks.echo.get_result(result.id).task.run_after == result.task.run_after


@on_postgresql
@in_threads_and_processes
def test_a_persistent_connection_is_replaced_when_it_is_unusable(project, app, mode):
    project.work(mode)
    session = project.run(tasks.session_id).return_value
    assert app.job("plain_session_id").enqueue().result(HANG) == session
    project.drop(session)
    assert project.run(tasks.session_id).return_value != session
    project.run(tasks.abandon_transaction)
    project.run(tasks.pay, "after")
    assert project.database.query("SELECT name FROM effects") == [("after",)]


@on_postgresql
def test_connections_are_closed_and_async_tasks_share_none(project):
    project.work(max_age=0)
    sessions = {finished(result).return_value for result in [project.enqueue(task) for task in (tasks.meet, tasks.meet, tasks.session_id)]}
    assert len(sessions) == 3
    eventually(lambda: not any(map(project.is_connected, sessions)))


@on_postgresql
@in_threads_and_processes
def test_the_plain_worker_reconnects_too(project, app, tmp_path, mode):
    (tmp_path / "plain.py").write_text("import django; django.setup(); from django_app.tasks import app")
    project.start("carillon", "worker", "plain:app", mode)
    for name in ("plain_session_id", "plain_session_id_async", "session_id_in_thread", "session_id_on_own_loop") * 2:
        project.drop(app.job(name, retry=carillon.Retry(max_attempts=1)).enqueue().result(HANG))


def test_a_worker_whose_async_task_hangs_in_a_query_can_exit(project):
    worker = project.work("--concurrency=1", "--stuck-after=1")
    project.enqueue(tasks.hang)
    assert worker.wait(HANG) == 1 and "cannot be stopped" in project.log()


def test_unknown_tasks_and_arguments_wait_and_nothing_is_imported(project, app, tmp_path, monkeypatch):
    (tmp_path / "unlisted.py").write_text(f"open({str(tmp_path / 'imported')!r}, 'w')")
    monkeypatch.syspath_prepend(tmp_path)
    project.work()
    for name, payload in ((tasks.session_id.module_path, {"new": 1}), (tasks.refuse.module_path, {"*": [1]}), ("unlisted.task", {})):
        job = app.job(name, payload, retry=carillon.Retry(max_attempts=1)).enqueue()
        eventually(lambda job=job: any("endTime" in attempt for attempt in execution_of(app.client, job).get("attempts", ())))
        assert job.state() != "dead"
    eventually(lambda: project.log().count("waits for a newer worker") == 3)
    with pytest.raises(TaskResultDoesNotExist, match="not a Django task"):
        default_task_backend.get_result(job.id)
    assert not (tmp_path / "imported").exists() and "unlisted" not in sys.modules


def test_a_missing_relay_and_parked_rows_are_reported(project, server):
    with override_settings(TASKS=backend(addresses=server.address, max_payload_bytes=1 << 20)), transaction.atomic():
        result = project.enqueue(tasks.echo, "x" * (257 << 10))
    assert checks.run_checks(databases=["default"]) == []
    project.database.query("UPDATE carillon_outbox SET created_at = created_at - 30001")
    assert "carillon_relay" in checks.run_checks(databases=["default"])[0].msg
    project.work()
    eventually(lambda: "check that a relay is running" in project.log())
    project.start("django", "carillon_relay")
    assert "parked" in finished(result).errors[0].traceback
    assert "carillon_relay --database default list" in checks.run_checks(databases=["default"])[0].msg
    for arguments in (["--database", "default", "list"], ["discard", "1"]):
        assert project.start("django", "carillon_relay", *arguments).wait(HANG) == 0
    assert not project.database.query("SELECT id FROM carillon_outbox")


def test_a_task_that_is_too_large_is_refused_before_the_commit(project, server):
    with transaction.atomic():
        with pytest.raises(ValueError, match="the limit is 262144"):
            project.enqueue(tasks.echo, "x" * 300_000)
        settings = backend(addresses=server.address, max_payload_bytes=1000)
        with override_settings(TASKS=settings), pytest.raises(ValueError, match="the limit is 1000"):
            project.enqueue(tasks.echo, "x" * 1000)
    assert not project.database.query("SELECT id FROM carillon_outbox")


def test_the_default_transaction_mode_of_sqlite_is_reported(project):
    assert checks.run_checks() == []
    del connections["default"].settings_dict["OPTIONS"]["transaction_mode"]
    connections["default"].close()
    [warning] = checks.run_checks()
    assert warning.id == "carillon.W002" and "['transaction_mode'] to 'IMMEDIATE'" in warning.hint
    with closing(project.database.connect()) as relay, transaction.atomic():
        connections["default"].cursor().execute("SELECT name FROM effects")
        relay.execute("BEGIN IMMEDIATE")
        with pytest.raises(OperationalError, match="transaction_mode"):
            project.enqueue(tasks.echo, 1)


def test_each_run_of_a_schedule_and_each_step_has_its_own_result(project, app, cleanup):
    project.work()
    carillon.django.job(tasks.record_id, ["run"], queue=project.queue).schedule(project.queue, every=1, max_runs=2)
    steps = [app.step(name, payload={"name": name}, headers={"handler": tasks.record_id.module_path}) for name in "ab"]
    app.workflow(*steps).enqueue()
    single = carillon.django.job(tasks.record_id, ["single"], queue=project.queue, id=f"{project.queue}-single").enqueue()
    assert single.result(HANG) == single.id
    eventually(lambda: len(project.database.query("SELECT DISTINCT name FROM effects")) == 5)
    results = [finished(tasks.record_id.get_result(id)) for (id,) in project.database.query("SELECT name FROM effects")]
    assert all(result.return_value == result.id for result in results)
    assert sorted((result.args or [result.kwargs["name"]])[0] for result in results) == ["a", "b", "run", "run", "single"]
    for id in (project.queue, f"{project.queue}~1~s~1", "a~b~c~d"):
        with pytest.raises(TaskResultDoesNotExist):
            tasks.record_id.get_result(id)


def test_an_error_has_the_class_that_was_raised(project):
    project.work()
    for kind in (socket.gaierror, SyntaxError, tasks.Refused, tasks.Declined.lowercase):
        path = f"{kind.__module__}.{kind.__qualname__}"
        [error] = project.run(tasks.throw, path).errors
        assert (error.exception_class_path, error.exception_class) == (path, kind)
    [error] = project.run(tasks.throw, "wave.Error").errors
    assert (error.exception_class.__module__, error.exception_class.__name__) == ("wave", "Error") and "wave" not in sys.modules


@pytest.mark.parametrize(("task", "error"), [(tasks.block, "TimeoutError"), (tasks.crash, "SystemExit")])
def test_task_finished_is_sent_when_the_process_of_a_task_is_killed(project, task, error):
    worker = project.work("--processes=1", "--kill-after=0")
    result = project.run(task)
    worker.terminate()
    assert worker.wait(HANG) == 0
    assert [project.log().count(f"OSError: signal {result.id} {status}") for status in ("RUNNING", "FAILED")] == [1, 1]
    assert f"FAILED builtins.{error}" in project.log()


def test_a_relay_without_tables_names_migrate(project):
    project.database.query("DROP TABLE carillon_outbox")
    project.start("django", "carillon_relay")
    eventually(lambda: "manage.py migrate" in project.log())


def test_once_works_with_the_immediate_backend(project):
    with override_settings(TASKS={"default": {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend"}}), transaction.atomic():
        assert tasks.count_down.enqueue(1).status == "SUCCESSFUL"
    assert project.database.query("SELECT name FROM effects") == [("0",), ("1",)]
    with pytest.raises(RuntimeError, match=r"once works only.*immediate backend"):
        tasks.count_down.call(0)


def test_the_immediate_backend_runs_durable_steps_without_waiting(project):
    with override_settings(TASKS={"default": {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend"}}):
        assert tasks.approve.enqueue().return_value is None
    assert len(project.database.query("SELECT name FROM effects")) == 2


def test_a_suspended_task_is_ready_and_has_not_failed(project, app):
    project.work("--concurrency=1")
    result = project.enqueue(tasks.approve)
    eventually(app.client.handle(result.id).suspension)
    assert tasks.approve.get_result(result.id).status == "READY"
    app.client.handle(result.id).signal("approved", "yes")
    assert finished(result).return_value == "yes" and not result.errors
    assert len(project.database.query("SELECT name FROM effects")) == 2
    assert project.run(tasks.delegate).return_value == [1, [], {}]
    assert f"signal {result.id} READY" in project.log() and "FAILED" not in project.log() and "Suspended" not in project.log()


@pytest.mark.parametrize("task", [tasks.sleep_in_transaction, tasks.write_without_autocommit])
def test_a_durable_call_in_a_transaction_is_an_error(project, app, task):
    project.work()
    job = app.client.handle(project.enqueue(task).id)
    with pytest.raises(carillon.JobFailed, match=r"'write' is inside an open transaction of the database 'default'.*atomic"):
        job.result(HANG)
    assert job.journal() == []


def test_the_app_of_the_backend_declares_schedules_on_a_test_server(project, carillon_server):
    carillon_server.connect(app := default_task_backend.app)
    assert app.sync_schedules("shop", {"report": (carillon.django.job(tasks.echo, [1]), {"cron": "0 6 * * *"})}, version=1)
    assert carillon_server.client.call("JobService/GetJob", {"id": "report"})["job"]["headers"]["handler"] == tasks.echo.module_path


def test_many_schedules_of_tasks_take_few_requests(project, make_app, proxy):
    schedules = {f"report-{i}": (carillon.django.job(tasks.echo, [i]), {"cron": "0 6 1 1 *"}) for i in range(50)}
    assert make_app(proxy.address).client.sync_schedules("shop", schedules, version=1, tenant="django-schedules")
    assert len(proxy.calls) < 10


def test_a_transaction_on_another_database_needs_its_outbox(project, pytestconfig, cleanup):
    connect("other", other := databases.create("sqlite", pytestconfig), cleanup)
    with transaction.atomic("other"):
        with pytest.raises(ImproperlyConfigured, match="database 'other'"):
            project.enqueue(tasks.echo, 1)
        with override_settings(TASKS=backend(addresses=default_task_backend.options["addresses"], databases=["default", "other"])):
            project.enqueue(tasks.echo, 1).refresh()
    assert len(other.query("SELECT id FROM carillon_outbox")) == 1


@pytest.mark.parametrize("options", [{"sequence_key": "a" * 32}, {"sequence_key": "a" * 33}, {"fairness_key": "a/b", "tag_id": True}])
def test_the_result_of_a_tagged_task_is_found(project, server, options):
    with override_settings(TASKS=backend(addresses=server.address, defaults=options)), default_task_backend.app.client:
        result = project.enqueue(tasks.echo, 1)
        assert result.id.startswith("{")
        assert tasks.echo.get_result(result.id).args == [1]


def test_a_queue_with_exact_key_limits_does_not_rename_a_task(project, server, app):
    app.client.call("QueueService/CreateQueue", {"queue": {"name": project.queue, "exactKeyLimits": True}})
    settings = backend(addresses=server.address, defaults={"fairness_key": "k"})
    with override_settings(TASKS=settings), default_task_backend.app.client, pytest.raises(carillon.CarillonError, match=r"\{k}"):
        project.enqueue(tasks.echo, 1)


def test_mistakes_are_refused(project):
    for args, message in (((), "do not fit"), (({1: 2},), "must be strings"), ((object(),), "Unsupported"), ((float("nan"),), "JSON")):
        with pytest.raises(TypeError, match=message):
            project.enqueue(tasks.echo, *args)
    with pytest.raises(InvalidTask, match="queue_name"):
        tasks.echo.using(queue_name="a b")
    with pytest.raises(TypeError, match="use queue_name"):
        carillon.django.options(queue="a")
    for id in ("", "a b", "x" * 129, 1, "missing"):
        with pytest.raises(TaskResultDoesNotExist):
            tasks.echo.get_result(id)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"tokn": "t"}, "unknown option 'tokn'"),
        ({"defaults": {"retry": 3}}, "carillon.Retry"),
        ({"max_payload_bytes": 0}, "max_payload_bytes must be"),
        ({"databases": ["missing"]}, "aliases from DATABASES"),
        ({"app": "django_app.tasks.echo"}, "path of a carillon.App"),
        ({"app": "django_app.tasks.app", "timeout": 1}, "cannot be combined"),
    ],
)
def test_system_checks_report_invalid_settings(project, options, message):
    with override_settings(TASKS=backend(**options), INSTALLED_APPS=[]):
        missing, invalid = checks.run_checks()
    assert missing.id == "carillon.E001" and message in invalid.msg


def test_database_settings_become_the_url_of_the_relay():
    settings = {
        "NAME": "a b",
        "USER": "u",
        "PASSWORD": "p@/",
        "HOST": "/run/db",
        "PORT": "",
        "OPTIONS": {"sslmode": "require", "pool": True},
    }
    assert database_url("postgresql", settings) == "postgres://u:p%40%2F@/a%20b?host=%2Frun%2Fdb&sslmode=require"
    settings |= {"HOST": "::1", "OPTIONS": {"ssl_mode": "VERIFY_IDENTITY"}}
    assert database_url("mysql", settings) == "mysql://u:p%40%2F@[::1]:3306/a%20b?tls=true"
    with pytest.raises(ImproperlyConfigured, match="option ssl"):
        database_url("mysql", {**settings, "OPTIONS": {"ssl": {"ca": "ca.pem"}}})


def test_the_settings_or_the_environment_turn_off_the_relays_spreading(monkeypatch):
    assert client_environment(Settings("localhost:1", {"spread": False}))["CARILLON_SPREAD"] == "false"
    assert "CARILLON_SPREAD" not in client_environment(Settings("localhost:1", {}))
    monkeypatch.setenv("CARILLON_SPREAD", "false")
    assert client_environment(Settings("localhost:1", {}))["CARILLON_SPREAD"] == "false"
