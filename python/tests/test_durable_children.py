"""What a task in memory tells the server about its children, and learns from it."""

import asyncio

from support import HANG, eventually
from test_durable import states_of

import carillon
from carillon import current


def test_only_the_child_that_lost_a_race_is_cancelled(app, work):
    @app.task
    def child():
        return current().wait("go")

    @app.task
    async def parent():
        job = current()
        mail, loser = [await job.start_async(name, child.job()) for name in ("mail", "loser")]
        race = [asyncio.create_task(call) for call in (loser.result_async(), job.run_async("fast", int))]
        await asyncio.wait(race, return_when=asyncio.FIRST_COMPLETED)
        return [mail.job_id, loser.job_id]

    work(app, linger=0)
    mail, loser = map(app.client.handle, parent.enqueue().result(HANG))
    eventually(lambda: loser.state() == "cancelled")
    mail.signal("go")
    assert mail.result(HANG)


def test_a_lingering_parent_gets_the_result_of_a_requeued_child(app, work):
    ids = {}

    @app.task
    def child(name):
        ids[name] = current().job_id
        if name == "a" and current().attempt == 1:
            raise carillon.NonRetryable("down")
        return name == "a" or current().wait("go")

    @app.task
    def parent():
        job = current()
        b, a = (job.start(name, child.job(name)) for name in "ba")  # A child that follows a failure could be a compensation.
        return [outcome is True for outcome in job.gather([a, b])]

    work(app, linger=60, concurrency=5)
    job = parent.enqueue()
    eventually(lambda: len(ids) == 2 and states_of(job)["a"] == "failed")
    a, b = (app.client.handle(ids[name]) for name in "ab")
    a.requeue()
    a.result(HANG)
    b.signal("go")
    assert job.result(HANG) == [True, True]
