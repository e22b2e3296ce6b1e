"""Runs generated tasks undisturbed, and with a replay or a crash at each point. Every replay must see what the earlier attempts saw."""

import asyncio
import itertools
import random
from collections import Counter, defaultdict
from typing import Any

import pytest

import carillon
from carillon import current
from carillon._durable.store import ServerStore

SEEDS = range(16)
HOUR = 3600
Node = tuple[Any, ...]


def generate(rng: random.Random, names: "itertools.count[int]", depth: int, in_race: bool = False) -> Node:
    if depth == 0:
        kinds = ["step", "step", "step", "flaky", "broken", "sleep", "wait", "unanswered", "child", *([] if in_race else ["ordinary"])]
        return rng.choice(kinds), f"n{next(names)}", rng.randrange(4)
    kind = rng.choice(["sequence", "all", "race", "race", "try", "finally"])
    return kind, *(generate(rng, names, rng.randrange(max(0, depth - 2), depth), in_race or kind == "race") for _ in range(2))


def program(seed: int) -> Node:
    """The last sleep makes even an undisturbed task replay everything."""
    return "sequence", ("try", generate(random.Random(seed), itertools.count(), 3), ("step", "caught", 0)), ("sleep", "end", 0)


def signals_of(node: Node) -> list[str]:
    return [node[1]] if node[0] == "wait" else [name for part in node[1:] if isinstance(part, tuple) for name in signals_of(part)]


class Interpreter:
    """Performs a program in one attempt."""

    def __init__(self, child: carillon.Task, trace: list[str], calls: Counter[str]) -> None:
        self.job, self.child, self.trace, self.calls = current(), child, trace, calls

    async def perform(self, node: Node) -> None:
        match node:
            case ("sequence", first, second):
                await self.perform(first)
                await self.perform(second)
            case ("all", *parts):
                for outcome in await asyncio.gather(*map(self.perform, parts), return_exceptions=True):
                    if outcome:
                        raise outcome
            case ("race", *parts):
                await self.race([asyncio.create_task(self.perform(part)) for part in parts])
            case ("try", body, handler):
                try:
                    await self.perform(body)
                except carillon.StepFailed as error:
                    self.trace.append(str(error))
                    await self.perform(handler)
            case ("finally", body, cleanup):
                try:
                    await self.perform(body)
                finally:
                    await self.perform(cleanup)
            case (kind, name, size):
                self.trace.append(f"{name}: {await self.call(kind, name, size)}")

    async def race(self, tasks: list[asyncio.Task[None]]) -> None:
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
            self.trace.append(f"won: {[task in done for task in tasks]}")
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def call(self, kind: str, name: str, size: int) -> object:
        match kind:
            case "sleep":
                return await self.job.sleep_async(name, (size + 1) * HOUR)
            case "wait":
                return await self.job.wait_async(name, (size + 1) * HOUR)
            case "unanswered":  # Only the timer can end this.
                return await self.race(
                    [asyncio.create_task(self.job.wait_async(name)), asyncio.create_task(self.call("sleep", name + "t", 0))]
                )
            case "child":
                return await (await self.job.start_async(name, self.child.job(size))).result_async()
            case "ordinary":
                await asyncio.to_thread(int)
                await asyncio.sleep(0.005 * size)
        return await self.job.with_policy(max_attempts=2, initial_backoff=size * HOUR).run_async(name, self.function, kind, name, size)

    async def function(self, kind: str, name: str, size: int) -> int:
        await asyncio.sleep(0.005 * size)
        self.calls[name] += 1
        if kind == "broken" or (kind == "flaky" and self.calls[name] == 1):
            raise OSError(name)
        return self.calls[name]


@pytest.mark.parametrize("mode", ["undisturbed", "replays", "crashes", "some crashes"])
def test_every_replay_sees_the_same_outcomes_in_the_same_order(app, carillon_server, monkeypatch, mode):
    traces, calls, record, rng = defaultdict(list), defaultdict(Counter), ServerStore.record, random.Random(0)

    async def record_and_crash(store, item):
        recorded = await record(store, item)
        if mode == "crashes" or (mode == "some crashes" and rng.random() < 0.3):
            raise ConnectionError("crash")
        return recorded

    @app.task
    def child(value):
        return value

    @app.task(retry=carillon.Retry(max_attempts=20, first_delay=0.001, factor=1), retention=1000 * HOUR)
    async def generated(seed):
        traces[seed].append([])
        await Interpreter(child, traces[seed][-1], calls[seed]).perform(program(seed))

    monkeypatch.setattr(ServerStore, "record", record_and_crash)
    carillon_server.work(app, force_replay=mode == "replays", concurrency=50)
    jobs = {seed: generated.enqueue(seed) for seed in SEEDS}
    carillon_server.advance(1.5 * HOUR)
    for seed, job in jobs.items():
        for signal in signals_of(program(seed)) if job.state() == "retrying" else ():
            job.signal(signal, seed)
    carillon_server.advance(100 * HOUR)
    for seed, job in jobs.items():
        job.result(0)
        assert len(traces[seed]) > 1
        for trace in traces[seed]:
            assert trace == traces[seed][-1][: len(trace)], program(seed)
        for entry in job.journal():
            if entry.kind == "run" and entry.state == "done":
                assert calls[seed][entry.name] == entry.result(), f"{entry.name} ran again in {program(seed)}"
