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
