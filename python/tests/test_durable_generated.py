"""Runs generated tasks undisturbed, and with a replay, a crash or a cancellation at each point. Replays must see the same."""

import asyncio
import itertools
import random
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import Any

import pytest

import carillon
from carillon import current
from carillon._durable.store import ServerStore

SEEDS = range(16)
CANCELLED_SEEDS = range(4)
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
                except (carillon.StepFailed, carillon.Cancelled) as error:
                    self.trace.append(str(error))
                    await self.perform(handler)
            case ("finally", body, cleanup):
                try:
                    await self.perform(body)
                finally:
                    await self.perform(cleanup)
            case (kind, name, size):
                try:
                    self.trace.append(f"{name}: {await self.call(kind, name, size)}")
                except carillon.Cancelled:
                    self.trace.append(f"{name} was interrupted")
                    raise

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


@dataclass
class Trial:
    """One job, with the numbers of the writes that its faults meet. A crash loses the write or only its response, and the later ones."""

    seed: int
    cancel_at: int = -1
    crash_at: int = -1
    loses_write: bool = False
    writes: int = 0
    traces: list[list[str]] = field(default_factory=list)
    calls: Counter[str] = field(default_factory=Counter)

    def program(self) -> Node:
        rng, names = random.Random(self.seed), itertools.count()
        bodies = [("sequence", ("step", f"first {depth}", 3 - 3 * depth), generate(rng, names, depth)) for depth in (0, 1)]
        branches = [("try", body, ("step", f"undo {i}", 0)) for i, body in enumerate(bodies)]
        return "sequence", ("try", ("all", *branches), ("step", "caught", 0)), ("try", ("sleep", "end", 0), ("sleep", "undo end", 0))


def test_every_replay_is_cancelled_at_the_same_calls_after_a_crash(app, carillon_server, monkeypatch):
    trials, by_execution, crashed, record = [], {}, set(), ServerStore.record

    async def record_with_faults(store, item):
        trial = by_execution[store._id]
        at, trial.writes = trial.writes, trial.writes + 1
        if at == trial.cancel_at:
            await store._batcher.call("ExecutionService/CancelExecution", {"id": store._id})
        if at == trial.crash_at:
            crashed.add(store)
            if not trial.loses_write:
                await record(store, item)
        if store in crashed:
            raise ConnectionError("crash")
        return await record(store, item)

    @app.task
    def child(value):
        return value

    @app.task(retry=carillon.Retry(first_delay=0.001, factor=1), retention=1000 * HOUR, cleanup_timeout=500 * HOUR)
    async def generated(index):
        trial = by_execution[current().id] = trials[index]
        trial.traces.append([])
        await Interpreter(child, trial.traces[-1], trial.calls).perform(trial.program())

    def run_all(batch):
        trials.extend(batch)
        jobs = [generated.enqueue(index) for index in range(len(trials) - len(batch), len(trials))]
        carillon_server.advance(100 * HOUR)
        for trial, job in zip(batch, jobs, strict=True):
            assert job.state() == ("cancelled" if 0 <= trial.cancel_at < trial.writes else "succeeded"), trial
            assert trial.traces[-1][-1] in ("end: None", "undo end: None"), trial
            for trace in trial.traces:
                assert trace == trial.traces[-1][: len(trace)], (trial, trial.program())
        return batch

    monkeypatch.setattr(ServerStore, "record", record_with_faults)
    carillon_server.work(app, concurrency=50)
    undisturbed = run_all([Trial(seed) for seed in CANCELLED_SEEDS])
    for trial in undisturbed:
        for cancelled in run_all([Trial(trial.seed, at) for at in range(trial.writes)]):
            crashes = itertools.product(range(cancelled.cancel_at, cancelled.writes), (True, False))
            run_all([Trial(trial.seed, cancelled.cancel_at, *crash) for crash in crashes])
