import asyncio
from dataclasses import dataclass
from datetime import timedelta

import pytest
from support import HANG, eventually

import carillon


@dataclass
class Account:
    name: str


def test_the_signature_decides_how_a_step_receives_its_payload(app, work):
    @app.task
    def accounts() -> list[Account]:
        return [Account("ada"), Account("grace")]

    @app.task
    async def charge(account: Account) -> list:
        return [carillon.current().step, carillon.current().item, account.name]

    @app.task
    def total(*, count: int) -> int:
        return count

    @app.task
    def echo(value):
        return value

    @app.task
    def join(total: int, echo: dict) -> list:
        return [total, echo, carillon.current().item]

    each = charge.step("each", for_each="accounts")
    steps = app.step("accounts"), each, total.step(payload_from=each), app.step("echo"), join.step(payload_from=["total", "echo"])
    job = app.workflow(*steps, payload={"value": 1}).enqueue()
    eventually(lambda: job.state() == "running")
    with pytest.raises(TimeoutError):
        job.result(0)
    work(app)
    assert job.result(HANG) == [2, {"value": 1}, None]
    assert [item.result() for item in job.workflow_run().executions("each")] == [["each", 0, "ada"], ["each", 1, "grace"]]


def test_a_repeated_step_replaces_an_unusable_result_and_none_has_no_items(app, work):
    results = ["not a list", None]

    @app.task
    def source():
        return results.pop(0)

    job = app.workflow(source.step(), app.step("each", for_each="source")).enqueue()
    work(app)
    with pytest.raises(carillon.JobFailed, match="neither a JSON array"):
        job.result(HANG)
    run = app.client.workflow_run(next(job.workflow_run().executions()).id)
    with pytest.raises(carillon.CarillonError, match='no step "sauce"'):
        run.requeue(repeat_steps=["sauce"])
    run.requeue(use_current_definition=True, repeat_steps="source")
    assert job.result(HANG) == {"count": 0}
    with pytest.raises(carillon.CarillonError, match="not a dead letter"):
        run.requeue()


def test_the_steps_and_items_of_a_failed_run_are_listed(app, work):
    @app.task
    def check(number: int = 105) -> int:
        if number == 0:
            raise carillon.NonRetryable("not zero")
        return number

    @app.task
    def alert() -> list[str]:
        return [item.error for item in app.client.workflow_run(carillon.current().id).executions(failed_only=True)]

    each = check.step("each", for_each="check", parallelism=50)
    job = app.workflow(check.step(), each, app.step("report", after=each), alert.step(after="report", when="failed")).enqueue()
    work(app)
    with pytest.raises(carillon.JobFailed, match="not zero"):
        job.result(HANG)
    run = job.workflow_run()
    progress = [(step.name, step.state, step.succeeded, step.failed) for step in run.steps()]
    assert progress == [("check", "succeeded", 1, 0), ("each", "failed", 104, 1), ("report", "skipped", 0, 0), ("alert", "succeeded", 1, 0)]
    assert next(run.executions("alert")).result() == ["not zero"]
    with pytest.raises(ValueError, match=r"each\[0\] has no result, because it is dead"):
        next(run.executions("each")).result()

    async def indexes():
        return [execution.item async for execution in run.executions_async("each")]

    assert asyncio.run(indexes()) == [execution.item for execution in run.executions("each")] == list(range(105))
    for requeue in (job.requeue, run.requeue):
        with pytest.raises(carillon.CarillonError, match='step "alert" has already run'):
            requeue()
    run.requeue(keep_steps="each")


def test_a_step_that_fits_no_task_says_why(app, work):
    @app.task
    def report(count: int) -> None:
        pass

    job = app.workflow(report.step(payload={"count": 1}), app.step("unknown", retry=carillon.Retry(max_attempts=1))).enqueue()
    work(app)
    with pytest.raises(carillon.JobFailed):
        job.result(HANG)
    unfit, unknown = job.workflow_run().executions()
    assert "declared as (*, count)" in unfit.error
    assert "no task is named 'unknown' (the step's name)" in unknown.error


def test_a_recurring_workflow_runs_each_step_with_its_tasks_options(carillon_server):
    app, seen = carillon.App(carillon_server.address), []

    @app.task(queue="mail", retry=carillon.Retry(max_attempts=7), labels={"only": "for-jobs"})
    def send(to: str | None) -> None:
        seen.append((to, carillon.current().queue, carillon.current().max_attempts))

    carillon_server.work(app)
    app.workflow(send.step(), send.step("again", after="send", payload=None), payload="ada").schedule("nightly", cron="0 2 * * *")
    carillon_server.advance(timedelta(days=2))
    assert seen == [("ada", "mail", 7), (None, "mail", 7)] * 2


def test_a_run_that_is_not_due_has_pending_steps(app):
    job = app.workflow(app.step("only"), delay=3600).enqueue()
    assert [step.state for step in job.workflow_run().steps()] == ["pending"]


def test_mistakes_are_refused(app):
    for message, mistake in {
        "one or more steps": lambda: app.workflow([app.step("a")]),
        "expected a step": lambda: app.step("a", for_each=["b"]),
        "unknown option 'delay'": lambda: app.step("a", delay=1),
        "when must be one of": lambda: app.step("a", when="never"),
        "sequence_on_failure must be one of": lambda: app.job("a", sequence_on_failure="skip"),
        "sequence_key is empty": lambda: app.job("a", sequence_key=""),
        'step "a" names the unknown step "b"': app.workflow(app.step("a", after="b")).enqueue,
    }.items():
        with pytest.raises((TypeError, ValueError, carillon.CarillonError), match=message):
            mistake()


def test_at_most_once_must_be_a_bool(app):
    with pytest.raises(TypeError, match="at_most_once must be True or False"):
        app.job("a", at_most_once="no")


def test_a_step_reads_the_error_and_the_items_of_its_ancestor(app, work):
    @app.task
    def numbers() -> list[int]:
        return list(range(10, 111))  # more than a page

    @app.task
    async def double(n: int) -> int:
        if n == 11:
            raise carillon.NonRetryable("no card")
        return 2 * n

    @app.task
    def total() -> list:
        return [[item.value, item.result()] for item in carillon.current().items("double") if item.state == "succeeded"]

    @app.task
    async def alert() -> list:
        e = carillon.current()
        return [e.failed_step, "no card" in e.step_error, [item.item async for item in e.items_async("double") if "no card" in item.error]]

    each = double.step(for_each="numbers")
    job = app.workflow(numbers.step(), each, total.step(after=each, when="cleanup"), alert.step(after=each, when="failed")).enqueue()
    work(app)
    with pytest.raises(carillon.JobFailed):
        job.result(HANG)
    assert next(job.workflow_run().executions("total")).result() == [[n, 2 * n] for n in range(10, 111) if n != 11]
    assert next(job.workflow_run().executions("alert")).result() == ["double", True, [1]]


def test_a_truncated_item_fails_where_it_is_read(app, work):
    @app.task
    def sizes() -> list[int]:
        return [300_000, 3]

    @app.task
    def fill(size: int) -> str:
        return "x" * size

    @app.task
    def read() -> str:
        large, small = carillon.current().items("fill")
        with pytest.raises(carillon.ResultTruncated, match=r"fill\[0\]"):
            large.result()
        return small.result()

    each = fill.step(for_each="sizes")
    job = app.workflow(sizes.step(), each, read.step(after=each)).enqueue()
    work(app)
    assert job.result(HANG) == "xxx"


def test_a_cancelled_run_cleans_up_until_that_is_skipped(app, work, queue):
    @app.task
    def why() -> str | None:
        return carillon.current().run_stopped

    unserved = queue + "-unserved"
    steps = why.step("a"), app.step("b", after="a", queue=unserved), why.step("c", after="b", when="cleanup")
    job = app.workflow(*steps, app.step("d", after="c", when="cleanup", queue=unserved)).enqueue()
    work(app)
    run = job.workflow_run()
    eventually(lambda: run.steps()[1].active)
    run.cancel()
    eventually(lambda: run.steps()[3].active)
    run.cancel(skip_cleanup=True)
    with pytest.raises(carillon.JobFailed, match="cancelled: cleanup step d did not finish"):
        job.result(HANG)
    assert next(run.executions("c")).result() == "cancelled"
