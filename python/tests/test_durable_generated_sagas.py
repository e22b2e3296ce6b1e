"""Runs generated tasks whose steps fail in parallel branches, with and without a policy, and checks each compensation."""

import asyncio
import itertools
import random
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

import pytest
from support import HANG
from test_durable import task_group

import carillon
from carillon import current

SEEDS = range(24)
TRIES = 3
Node = tuple[Any, ...]


class OutOfStock(Exception):
    def __init__(self, *, step: str) -> None:
        super().__init__(f"{step} has failed")
        self.step = step


def generate(rng: random.Random, names: "itertools.count[int]", depth: int) -> Node:
    """A step has a policy or none, a number of calls that fail, and a duration in requests to the server. Each gather has a slow one."""
    name = f"n{next(names)}"
    if depth == 0:
        return rng.choice(["plain", "plain", "plain", "policy", "loop", "sleep"]), name, rng.choice([0, 0, 1, 99]), rng.choice([0, 0, 2])
    kind = rng.choice(["sequence", "gather", "gather", "group", "settled", "try", "try"])
    slow = [("plain", f"{name} slow", 0, 12)] if kind == "gather" else []
    return kind, name, *slow, *(generate(rng, names, rng.randrange(max(0, depth - 2), depth)) for _ in range(2))


@dataclass
class Saga:
    """One job, over all of its attempts."""

    program: Node
    client: carillon.Client
    problems: list[str] = field(default_factory=list)
    calls: Counter[str] = field(default_factory=Counter)
    running: set[object] = field(default_factory=set)
    beside: dict[str, set[object]] = field(default_factory=dict)
    """The functions that were running when each step last failed."""
    compensated: dict[str, str] = field(default_factory=dict)
    """The step whose failure each try has compensated for."""

    async def perform(self, node: Node) -> None:
        job = current()
        match node:
            case ("sequence", _, first, second):
                await self.perform(first)
                await self.perform(second)
            case ("gather" | "group" as kind, _, *parts):
                await (asyncio.gather if kind == "gather" else task_group)(*map(self.perform, parts))
            case ("settled", _, *parts):
                for error in filter(None, await asyncio.gather(*map(self.perform, parts), return_exceptions=True)):
                    raise error
            case ("try", name, body, _):
                await self.attempt(name, body)
            case ("sleep", name, *_):
                await job.sleep_async(name, 0.02)
            case ("loop", name, *behaviour):
                for turn in range(TRIES):
                    try:
                        return await job.run_async(name, self.function, name, *behaviour)
                    except OutOfStock:
                        await job.sleep_async(f"{name} pause {turn}", 0.02)
            case (kind, name, *behaviour):
                steps = job.with_policy(max_attempts=1) if kind == "policy" else job
                await steps.run_async(name, self.function, name, *behaviour)

    async def attempt(self, name: str, body: Node) -> None:
        failed = None
        try:
            await self.perform(body)
        except Exception as error:
            while not isinstance(error, OutOfStock | carillon.StepFailed):
                error = error.exceptions[0]
            failed = error.step
        if self.compensated.get(name, failed) != failed:
            self.problems.append(f"{name} compensated for {self.compensated[name]}, but its replay saw {failed}")
        if failed:
            await current().run_async(f"undo {name}", self.undo, name, failed)

    async def function(self, name: str, failures: int, requests: int) -> None:
        if name in self.compensated.values():
            self.problems.append(f"{name} ran after its compensation")
        self.running.add(call := object())
        try:
            for _ in range(requests):
                await self.client.handle(current().job_id).state_async()
        finally:
            self.running.remove(call)
        self.calls[name] += 1
        if self.calls[name] > TRIES:
            self.problems.append(f"{name} has repeated a try")
        if self.calls[name] <= failures:
            self.beside[name] = set(self.running)
            raise OutOfStock(step=name)

    async def undo(self, name: str, failed: str) -> None:
        self.compensated[name] = failed
        if self.beside[failed] & self.running:
            self.problems.append(f"the compensation for {failed} overtook a running function")


@pytest.mark.parametrize("linger", [0, 60], ids=["suspended", "lingering"])
def test_a_compensation_follows_the_running_functions_and_its_step_never_runs_again(app, work, linger):
    sagas = [Saga(generate(random.Random(seed), itertools.count(), 3), app.client) for seed in SEEDS]

    @app.task(retry=carillon.Retry(first_delay=0.001, factor=1))
    async def generated(seed):
        await sagas[seed].attempt("top", sagas[seed].program)
        await current().sleep_async("end", 0.02)
        if current().attempt == 1:
            raise carillon.Snooze(0)  # Even a task that has lingered throughout is replayed.

    work(app, linger=linger, concurrency=2 * len(SEEDS))
    for job in list(map(generated.enqueue, SEEDS)):
        job.result(HANG)
    assert [(saga.problems, saga.program) for saga in sagas if saga.problems] == []
    assert sum(bool(saga.compensated) for saga in sagas) > len(SEEDS) / 2
