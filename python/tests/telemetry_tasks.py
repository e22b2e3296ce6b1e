"""The app of test_telemetry.py."""

import ctypes
import logging
import os
import resource
import time

import sentry_sdk
from opentelemetry import trace

import carillon

app = carillon.App(defaults={"queue": os.environ.get("TEST_QUEUE")})


class Declined(Exception):
    """It cannot be unpickled, like many exceptions."""

    def __init__(self, card, *, code):
        super().__init__(f"{card} is declined")
        self.code = code


def before_send(event, hint):
    error = hint.get("exc_info", (None, None))[1]
    if type(error).__name__ == "Declined" and error.code == "expected":
        return None
    return event | {"fingerprint": ["filtered"]}


@app.task
def decline(card: str, code: str = "") -> None:
    sentry_sdk.set_tag(card, "yes")
    logging.getLogger("shop").warning("charging %s", card)
    raise Declined(card, code=code)


@app.task
async def decline_async(card: str) -> None:
    decline(card)


@app.task
def log_in(password: str) -> None:
    raise OSError("the directory is down")


@app.task
def leak(card: str) -> None:
    class Local(LookupError):
        pass

    for name in ("shop", "cards", "ignored"):
        logging.getLogger(name).warning("%s has %s", name, "nothing" if name == "shop" else card)
    sentry_sdk.add_breadcrumb({"message": card}, {"is_secret": True})
    if card == "expected":
        raise Local(card)
    sentry_sdk.capture_message("the task's own event")
    raise OSError("declined")


@app.task
def succeed_when_stopped() -> None:
    open("started", "w").close()
    carillon.current().cancelled.wait()


@app.task
def recover() -> None:
    job = carillon.current()
    if job.attempt == 1:
        raise OSError("a failure that is retried")
    if job.attempt == 2:
        raise carillon.Snooze(0)
    job.sleep("pause", 0.05)


@app.task
def log_error() -> None:
    logging.getLogger("shop").error("the application's own error")


@app.task
def report_and_raise() -> None:
    try:
        raise KeyError("reported")
    except KeyError:
        sentry_sdk.capture_exception()
        raise


@app.task
def hang() -> None:
    while True:
        time.sleep(0.01)


@app.task
def read_pipe() -> None:
    with open("pipe") as pipe:
        pipe.read()


@app.task
def crash() -> None:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    ctypes.string_at(0)


@app.task
def traced(name: str) -> None:
    with trace.get_tracer("shop").start_as_current_span(name):
        pass


@app.task
async def traced_async(name: str) -> None:
    traced(name)


@app.task
def parent() -> None:
    with trace.get_tracer("shop").start_as_current_span("parent"):
        child = carillon.current().start("child", traced.job("child"))
    child.result()


@app.task
def traced_hang() -> None:
    with trace.get_tracer("shop").start_as_current_span("interrupted"):
        hang()
