"""Checked by mypy, not run. Under --strict an unused `type: ignore` is an error, so each one asserts that its line is rejected."""

from typing_extensions import assert_type

import carillon

app = carillon.App()


@app.task
def add(a: int, b: int) -> int:
    return a + b


@app.task(queue="mail")
async def send(to: str) -> list[str]:
    return [to]


async def use() -> None:
    assert_type(add(1, 2), int)
    assert_type(await send("ada"), list[str])
    assert_type(add.options(delay=1).enqueue(1, b=2).result(), int)
    assert_type(await (await send.enqueue_async("ada")).result_async(), list[str])
    assert_type(app.enqueue_many([add.job(1, 2)])[0].result(), int)
    assert_type(app.client.enqueue(add.job(1, 2)).result(), int)
    assert_type((await app.client.aio.enqueue_many([send.job("ada")]))[0].result(), list[str])
    app.client.enqueue(add)  # type: ignore[arg-type]
    add.enqueue(1, "two")  # type: ignore[arg-type]
    add.job(1)  # type: ignore[call-arg]
    await send.options(priority=9).enqueue_async(to=1)  # type: ignore[arg-type]
    add.options(countdown=1)  # type: ignore[call-arg]
    add.job(1, 2).schedule("sum", every=60, overlap="never")  # type: ignore[arg-type]
    add.options(sequence_key="k", sequence_on_failure="skip")  # type: ignore[arg-type]
    run = app.workflow(first := add.step(), send.step(for_each=first)).enqueue().workflow_run()
    assert_type(run.steps(), list[carillon.StepStatus])
    assert_type(carillon.current().item, int | None)
    send.step(after=add)  # type: ignore[arg-type]
    send.step(when="never")  # type: ignore[arg-type]


async def use_durable_steps(job: carillon.Execution) -> None:
    assert_type(job.run("a", lambda: add(1, 2)), int)
    assert_type(await job.run_async("b", send, to="ada"), list[str])
    assert_type(job.wait("c", 60, payload_type=int), int | None)
    child = job.start("d", add.job(1, 2))
    assert_type(child.result(), int)
    assert_type(await job.gather_async([child]), list[int | carillon.JobFailed])
    assert_type(job.first("e", [child]), carillon.Child[int] | None)
    assert_type(job.with_policy(timeout=1).run("h", add, 1, 2), int)
    job.with_policy().run("i", add, 1, "two")  # type: ignore[arg-type]
    job.run("f", add, 1, "two")  # type: ignore[arg-type]
    job.start("g", add)  # type: ignore[arg-type]
