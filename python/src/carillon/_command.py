"""The flags and the body of the worker command, which `python -m carillon` and Django's manage.py share."""

from __future__ import annotations

import argparse
import logging
import sys
from collections.abc import Callable, Mapping
from typing import Any

from ._leases.channel import StartFailed
from .app import App
from .errors import CarillonError, WorkerStuck
from .worker import Worker


class UsageError(ValueError):
    """The flags are invalid."""


def _process_count(text: str) -> int | str:
    if text != "auto" and not text.isdecimal():
        raise argparse.ArgumentTypeError(f"must be a number or auto, but is {text!r}")
    return text if text == "auto" else int(text)


_COUNT = {"type": int, "metavar": "N"}
_SECONDS = {"type": float, "metavar": "SECONDS"}
_OPTIONS: dict[str, tuple[dict[str, Any], str]] = {
    "processes": (
        {"type": _process_count, "metavar": "N", "nargs": "?", "const": "auto"},
        "run tasks in N supervised processes instead of threads (without N: one per usable core)",
    ),
    "max_tasks_per_process": (_COUNT, "replace a process after this many tasks"),
    "max_memory_per_process": ({"metavar": "SIZE"}, "replace a process that uses more after a task, such as 500MiB"),
    "max_prefetch": (_COUNT, "at most how many claimed jobs wait for a slot while tasks are short; 0: none (default: 250)"),
    "kill_after": (_SECONDS, "how long an interrupted task has to clean up before its process is killed (default: 5)"),
    "lease": (_SECONDS, "the lease duration (default: each job's own)"),
    "grace": (_SECONDS, "how long tasks may run after a signal (default: 20)"),
    "name": ({}, "the worker's name in histories (default: the host name and process id)"),
    "capture_logs": ({"action": "store_true"}, "store what tasks log on the server"),
    "stuck_after": (_SECONDS, "when an interrupted task counts as stuck (default: 10 after a timeout, otherwise 300)"),
    "max_stuck": (_COUNT, "exit when this many tasks are stuck; -1: never (default: the concurrency)"),
    "wait_for_upgrade": (_SECONDS, "how long a job with an unknown task or argument waits for a newer worker (default: 3600)"),
    "linger": (_SECONDS, "how long a task that waits in a durable call stays in memory before it is suspended (default: 1)"),
    "health_address": ({"metavar": "HOST:PORT"}, "serve GET /healthz there, such as :8080 (default: CARILLON_HEALTH_ADDRESS)"),
}
"""The flags that are named after an option of Worker, with their settings and help."""


def add_worker_flags(parser: argparse.ArgumentParser, default_queues: str = "the queues of all tasks") -> None:
    parser.add_argument("-q", "--queue", action="append", help=f"a queue to serve; repeatable (default: {default_queues})")
    parser.add_argument("-c", "--concurrency", type=int, metavar="N", help="how many tasks run at once without --processes (default: 10)")
    for option, (settings, text) in _OPTIONS.items():
        parser.add_argument("--" + option.replace("_", "-"), help=text, **settings)
    parser.add_argument("--reload", action="store_true", help="restart when a source file changes, for development (needs watchfiles)")
    parser.add_argument("--log-level", type=str.lower, choices=["debug", "info", "warning", "error"], default="info", help="default: info")


def run_worker(app: App, flags: Mapping[str, Any], load: Callable[[], App]) -> None:
    """Works until a signal, and exits after a fatal error. load is pickled, and returns the app in a new interpreter."""
    # This has no effect if the app has configured logging itself.
    logging.basicConfig(level=flags["log_level"].upper(), format="%(asctime)s %(levelname)s %(name)s: %(message)s")
    options = {option: flags[option] for option in ("concurrency", *_OPTIONS) if flags.get(option) is not None}
    try:
        worker = Worker(app, flags["queue"], **options)
    except ValueError as error:
        raise UsageError(str(error)) from None
    worker._carillon_run.load = load
    try:
        worker.run()
    except CarillonError as error:
        sys.exit(f"the worker cannot claim jobs: {error}")
    except (StartFailed, WorkerStuck) as error:
        sys.exit(str(error))
