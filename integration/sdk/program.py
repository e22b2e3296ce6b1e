"""The Python SDK's program for the scenarios. process_test.go describes its interface."""

import ctypes
import json
import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from typing import Any, TypedDict

import carillon


class StepResult(TypedDict):
    language: str
    attempt: int
    text: str


app = carillon.App()
output_lock = threading.Lock()


def report(event_type: str, name: str, **details: object) -> None:
    with output_lock:
        print(json.dumps({"type": event_type, "name": name, **details}), flush=True)


@app.task(name="step")
def step(name: str, text: str, repeat: int, gate: str, ignore_interruption: bool) -> StepResult:
    execution = carillon.current()
    report("started", name, attempt=execution.attempt)
    while gate and not os.path.exists(gate) and not execution.cancelled.is_set():
        execution.cancelled.wait(0.025)
    if execution.cancelled.is_set():
        report("interrupted", name, attempt=execution.attempt, reason="lost" if execution.reason == "lease_lost" else execution.reason)
        if not ignore_interruption:
            execution.raise_if_cancelled()
    report("returned", name, attempt=execution.attempt)
    return {"language": "python", "attempt": execution.attempt, "text": text * repeat}


@app.task
def faulty(name: str, action: str, target: str) -> object:
    report("started", name, attempt=carillon.current().attempt)
    match action:
        case "block":
            while not os.path.exists(target):
                ctypes.PyDLL(None).usleep(200_000)  # holds the GIL
        case "hang":
            reader, _writer = socket.socketpair()
            reader.recv(1)
        case "subprocess":
            subprocess.run(["sh", "-c", target], check=True)
        case "unencodable":
            return object()
        case "throw":
            explode()
        case "wait":
            return app.client.handle(target).result()
    return None


def explode() -> None:
    raise RuntimeError("broken")


class Account(TypedDict):
    name: str
    gate: str
    card: str


@app.task
def charge(account: Account) -> None:
    """The fan-out step of workflow_test.go."""
    execution = carillon.current()
    report("started", account["name"], attempt=execution.attempt)
    while account["gate"] and not os.path.exists(account["gate"]):
        execution.cancelled.wait(0.025)
        execution.raise_if_cancelled()
    if account["card"] and not os.path.exists(account["card"]):
        raise carillon.NonRetryable(f"item {execution.item} has no card")
    report("returned", account["name"], attempt=execution.attempt)


@app.task(name="script")
def script(actions: list[dict[str, Any]]) -> str:
    """durable_program_test.go describes the actions."""
    values, children, attempt = list[str | None](), list[carillon.Child[str]](), carillon.current().attempt
    for action in actions:
        try:
            if attempt in action.get("attempts", [attempt]):
                values.append(perform(action, children))
        except BaseException:
            if not action["swallow"]:
                raise
    return " ".join(filter(None, values))


def perform(action: dict[str, Any], children: list[carillon.Child[str]]) -> str | None:
    job, name = carillon.current(), str(action["name"])

    def function() -> str:
        report("ran", name, attempt=job.attempt)
        return script(action["actions"])

    match action["do"]:
        case "run":
            return job.run(name, function)
        case "sleep":
            job.sleep(name, action["seconds"])
        case "wait":
            return job.wait(name, action["seconds"], payload_type=str) or "timeout"
        case "wait-any":
            return f"{signal.name}={signal.payload}" if (signal := job.wait_any(name, action["signals"])) else None
        case "start":
            children.append(job.start(name, script.options(queue=job.queue).job(action["actions"])))
        case "result":
            return children[-1].result()
        case "gather":
            return " ".join("failed" if isinstance(outcome, carillon.JobFailed) else outcome for outcome in job.gather(children))
        case "first":
            return child.name if (child := job.first(name, children)) else None
        case "text":
            return name * int(action["repeat"])
        case "key":
            return job.durable_key()
        case "gate":
            report("waiting", name, attempt=job.attempt)
            while not os.path.exists(name):
                time.sleep(0.025)
        case "fail":
            raise carillon.NonRetryable("broken")
    return None


class Worker(carillon.Worker):
    def stop(self) -> None:
        super().stop()
        report("stopping", "")


def produce(queue: str, enqueue: Callable[[list[carillon.Job[StepResult]]], list[carillon.JobHandle[StepResult]]]) -> None:
    steps = json.load(sys.stdin.buffer)
    handles = enqueue([step.options(queue=queue).job(**arguments) for arguments in steps])
    jobs = {arguments["name"]: handle for arguments, handle in zip(steps, handles, strict=True)}
    for name, handle in jobs.items():
        report("enqueued", name, job_id=handle.id)
    for name, handle in jobs.items():
        try:
            report("result", name, result=handle.result())
        except carillon.ResultTruncated:
            report("truncated", name)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["work", queue, concurrency, grace, *capture_logs]:
            Worker(app, [queue], concurrency=int(concurrency), grace=float(grace), capture_logs=bool(capture_logs)).run()
        case ["enqueue", queue]:
            produce(queue, lambda jobs: [job.enqueue() for job in jobs])
        case ["enqueue-batch", queue]:
            produce(queue, app.enqueue_many)
        case arguments:
            sys.exit(f"unknown command: {arguments}")
