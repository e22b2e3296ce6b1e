"""How errors and signal payloads decide the outcome of a durable task."""

import asyncio

import pytest
from support import HANG, eventually, outcomes_of
from test_durable import TWO_ATTEMPTS, task_group

import carillon
from carillon import current


async def unawaited(send, wait):
    task = asyncio.create_task(send)
    return await wait, await task


@pytest.mark.parametrize("combine", [asyncio.gather, task_group, unawaited])
@pytest.mark.parametrize("is_late", [False, True])
def test_a_function_that_fails_beside_a_wait_is_retried(app, work, combine, is_late, caplog):
    @app.task(retry=TWO_ATTEMPTS)
    async def request():
        job = current()

        async def send():
            if job.attempt == 1:
                await asyncio.sleep(0.1 if is_late else 0)
                raise ConnectionError("mail is down")

        await combine(job.run_async("send-request", send), job.wait_async("approved"))

    work(app, linger=0)
    eventually((job := request.enqueue()).suspension)
    assert outcomes_of(app.client, job)[0] == "failed" and "mail is down" in caplog.text
    assert {entry.name: entry.state for entry in job.journal()} == {"send-request": "done", "approved": "pending"}


def test_a_recorded_error_does_not_override_the_suspension(app, work):
    @app.task
    def recover(case):
        try:
            current().run("parse", int, "no number")
        except ValueError as error:
            try:
                current().wait("repaired")
            except BaseException as suspension:
                if case == "handled":
                    raise
                raise carillon.NonRetryable(case) from (error if case == "raised" else suspension)

    work(app)
    for case in ("handled", "wrapped", "raised"):
        eventually(recover.enqueue(case).suspension)


def test_only_an_absent_payload_is_true(app, work):
    @app.task
    def approve():
        return [[current().wait(name), current().wait_any(f"any {name}", [name]).payload] for name in ("absent", "null")]

    job = approve.enqueue()
    job.signal("absent")
    job.signal("null", None)
    work(app)
    assert job.result(HANG) == [[True, True], [None, None]]


def test_a_childs_failure_is_not_retried(app, work):
    @app.task
    def child():
        raise carillon.NonRetryable("out of stock")

    @app.task(retry=TWO_ATTEMPTS)
    def parent():
        current().start("child", child.job()).result()

    work(app, concurrency=1)
    with pytest.raises(carillon.JobFailed, match="out of stock"):
        (job := parent.enqueue()).result(HANG)
    assert outcomes_of(app.client, job) == ["snoozed", "failed_final"]
