"""The app of test_durable.py that task processes can import. Its effects are lines of a file in the current directory."""

import os

import carillon

app = carillon.App(defaults={"retention": 30 * 86400})


def effect(text):
    with open("effects", "a") as file:
        print(text, file=file)
    return text


def charge(order):
    return effect(f"charge {order}")


def refund(payment):
    return effect(f"refund {payment}")


@app.task
def ship(order):
    return effect(f"ship {order}")


@app.task
def fulfil(order):
    job = carillon.current()
    payment = job.run("charge", lambda: charge(order))
    if not job.wait("approved", timeout=86400):
        return job.run("refund", lambda: refund(payment))
    label = job.start("ship", ship.job(order)).result()
    job.sleep("settle", 7 * 86400)
    return label


@app.task
async def fulfil_async(order):
    job = carillon.current()
    payment = await job.run_async("charge", charge, order)
    if not await job.wait_async("approved", timeout=86400):
        return await job.run_async("refund", refund, payment)
    label = await (await job.start_async("ship", ship.job(order))).result_async()
    await job.sleep_async("settle", 7 * 86400)
    return label


@app.task(retry=carillon.Retry(max_attempts=2, first_delay=0.01))
def crash_after_each_step():
    job = carillon.current()
    for step in (1, 2, 3):
        job.run(str(step), effect, step)
        if step == job.attempt:
            os._exit(1)


@app.task
def wait():
    carillon.current().wait("never")
