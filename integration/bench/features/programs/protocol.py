"""The Python side of the line protocol, which the package comment of integration/bench/features describes."""

import itertools
import json
import sys
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

Call = Callable[[], object]
SMALL = "x" * 100


def serve(operations: Callable[[int], Mapping[str, Call]]) -> None:
    call = operations(int(sys.argv[2]))[sys.argv[1]]
    for line in sys.stdin:
        durations: list[float] = []
        end = time.perf_counter() + float(line)
        while not durations or time.perf_counter() < end:
            began = time.perf_counter()
            call()
            durations.append(time.perf_counter() - began)
        print(json.dumps(durations), flush=True)


def expect(got: object, want: object) -> None:
    if got != want:
        raise AssertionError(f"got {got!r} instead of {want!r}")


def schedule_operations(app: Any, job: Call, size: int) -> dict[str, Call]:
    """Returns the operations that declare a set of schedules. `job` returns the job of one schedule."""
    versions = itertools.count(1)

    def declare(name: str) -> None:
        schedules = {f"{name}-{i}": (job(), {"cron": f"{i % 60} {i % 24} 1 1 *"}) for i in range(size)}
        expect(app.sync_schedules(name, schedules, version=next(versions)), True)

    return {"schedules-new": lambda: declare(f"set{next(versions)}"), "schedules-unchanged": lambda: declare("set")}


def in_threads(threads: int, call: Call) -> Call:
    """Returns a function that makes ten calls for each thread of a pool."""
    pool = ThreadPoolExecutor(threads)
    return lambda: list(pool.map(lambda _: call(), range(10 * threads)))
