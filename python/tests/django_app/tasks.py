"""The tasks of test_django.py."""

import asyncio
import itertools
import os
import pkgutil
import threading

from asgiref.sync import sync_to_async
from django.db import connection, transaction
from django.tasks import task
from django.tasks.signals import task_finished, task_started

import carillon.django

app = carillon.App(defaults={"queue": os.environ.get("TEST_QUEUE"), "retry": carillon.Retry(max_attempts=1)})
together = threading.Barrier(2)


class Declined(Exception):
    class lowercase(Exception):
        pass


class Refused(carillon.NonRetryable):
    pass


@task
def throw(path):
    raise pkgutil.resolve_name(path)("example.com: no")


@task(takes_context=True)
def record_id(context, name):
    connection.cursor().execute("INSERT INTO effects VALUES (%s)", [context.task_result.id])
    return context.task_result.id


@task
@carillon.django.options(attempt_timeout=1)
def block():
    sum(itertools.count())  # It runs no Python code, so it cannot be interrupted.


@task
def crash():
    os._exit(3)


@task
def echo(first, /, *more, **named):
    return [first, more, named]


@task(takes_context=True)
@carillon.django.options(retry=carillon.Retry(max_attempts=3, first_delay=0.01))
def pay(context, name):
    carillon.once(connection, lambda cursor: cursor.execute("INSERT INTO effects VALUES (%s)", [name]) and None)
    if context.attempt < 3:
        raise (Declined, KeyError)[context.attempt - 1](name)
    return context.task_result.id


@task
def poll(queue):
    with transaction.atomic():
        carillon.django.job(poll, [queue], queue=queue, unique_key="inbox", delay=60).enqueue()


@task
def count_down(number):
    if number:
        count_down.enqueue(number - 1)
    carillon.once(connection, lambda cursor: cursor.execute("INSERT INTO effects VALUES (%s)", [str(number)]) and None)


@task
def sleep_in_transaction():
    job = carillon.current()
    with transaction.atomic():
        job.run("write", lambda: connection.cursor().execute("INSERT INTO effects VALUES ('step')") and None)
        job.sleep("pause", 60)


@task
def write_without_autocommit():
    transaction.set_autocommit(False)
    carillon.current().run("write", lambda: connection.cursor().execute("INSERT INTO effects VALUES ('step')") and None)


@task
def approve():
    job = carillon.current()
    for name in "ab":
        job.run(name, carillon.once, connection, lambda cursor: cursor.execute("INSERT INTO effects VALUES ('step')") and None)
    job.sleep("pause", 0)
    return job.wait("approved", timeout=86400)


@task
async def delegate():
    job = carillon.current()
    return await (await job.start_async("echo", carillon.django.job(echo, [1], queue=job.queue))).result_async()


@task
async def refuse():
    raise carillon.NonRetryable("no")


@task
def unencodable():
    return object()


@app.task
def plain_session_id():
    with connection.cursor() as cursor:
        return cursor.execute("SELECT pg_backend_pid()").fetchone()[0]


@app.task
async def plain_session_id_async():
    return await sync_to_async(plain_session_id.function)()


@app.task
async def session_id_in_thread():
    return await asyncio.to_thread(plain_session_id.function)


@app.task
def session_id_on_own_loop():
    return asyncio.run(plain_session_id_async())


@task
def session_id():
    return plain_session_id()


@task
async def meet():
    await sync_to_async(together.wait)(60)
    return await plain_session_id_async()


@carillon.django.options(attempt_timeout=1)
@task
async def hang():
    await sync_to_async(threading.Event().wait)()


@task
def abandon_transaction():
    transaction.atomic().__enter__()


def broken_receiver(task_result, **details):
    raise OSError(f"signal {task_result.id} {task_result.status} {' '.join(e.exception_class_path for e in task_result.errors)}")


task_started.connect(broken_receiver, carillon.django.TaskBackend)
task_finished.connect(broken_receiver, carillon.django.TaskBackend)
