"""The Python side of the line protocol, which the package comment of integration/bench/features describes."""

import json
import sys
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor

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


def in_threads(threads: int, call: Call) -> Call:
    """Returns a function that makes ten calls for each thread of a pool."""
    pool = ThreadPoolExecutor(threads)
    return lambda: list(pool.map(lambda _: call(), range(10 * threads)))
