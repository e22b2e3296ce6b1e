"""The flag --reload: a supervisor runs the same command in a child process, and restarts that when a source file changes."""

from __future__ import annotations

import contextlib
import importlib.util
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from ._signals import Shutdown, on_stop_signals
from ._sources import is_library

_SUPERVISOR = "CARILLON_RELOAD_SUPERVISOR"
"""The variable in which the child gets the supervisor's process id."""
_POLL_MILLISECONDS = 100
_USAGE_STATUS = 2


def supervise() -> None:
    """Returns in the child, which goes on to run the worker. In the process that the user has started, it exits after a signal."""
    if supervisor := os.environ.pop(_SUPERVISOR, None):
        threading.Thread(target=_stop_as_orphan, args=[int(supervisor)], name="carillon-reload", daemon=True).start()
    elif importlib.util.find_spec("watchfiles"):
        sys.exit(_Supervisor().run())
    else:
        sys.exit("--reload needs the package watchfiles; run pip install watchfiles")


def _stop_as_orphan(supervisor: int) -> None:
    while os.getppid() == supervisor:
        time.sleep(0.5)
    os.kill(os.getpid(), signal.SIGTERM)


class _Supervisor:
    def __init__(self) -> None:
        self._worker: subprocess.Popen[bytes] | None = None
        self._is_outdated = True
        """Whether to start a worker as soon as there is none."""
        self._is_stopping = False
        self._starts = 0

    def run(self) -> int:
        """Returns the exit status."""
        with on_stop_signals(Shutdown(), self._stop):
            for changed in _changes():
                if changed and not self._is_stopping:
                    self._reload(changed)
                status = self._worker.poll() if self._worker else 0
                if status is None:
                    continue
                if self._is_stopping or (status == _USAGE_STATUS and self._starts == 1):
                    return 0 if -status in (signal.SIGINT, signal.SIGTERM) else abs(status)  # It had no handlers yet.
                if self._is_outdated:
                    self._start()
                elif self._worker:
                    self._worker = None
                    _say(f"the worker has ended with status {status}; it starts again when a source file changes")
        return 1

    def _start(self) -> None:
        self._is_outdated = False
        self._starts += 1
        self._worker = subprocess.Popen([sys.executable, *sys.orig_argv[1:]], env={**os.environ, _SUPERVISOR: str(os.getpid())})
        if self._is_stopping:  # The signal has arrived meanwhile.
            self._worker.terminate()

    def _reload(self, changed: list[str]) -> None:
        for path in changed:  # Python would take the old bytecode for an edit that has the same size and is in the same second.
            with contextlib.suppress(OSError):
                os.unlink(importlib.util.cache_from_source(path))
        if not self._is_outdated:  # A second signal would end the grace period.
            self._is_outdated = True
            _say(f"{changed[0]!r} has changed, reloading the worker")
            if self._worker:
                self._worker.terminate()

    def _stop(self) -> None:
        self._is_stopping = True
        if self._worker:
            self._worker.terminate()


def _changes() -> Iterator[list[str]]:
    """Yields the Python files that have changed, or none, several times a second. It is watching when it first yields."""
    import watchfiles

    directories = sorted({path for entry in sys.path if (path := Path(entry).resolve()).is_dir() and not is_library(str(path))})
    roots = [path for path in directories if not any(parent in directories for parent in path.parents)]
    if not roots:
        sys.exit("--reload has no directory to watch; run the command in the application's directory, or set PYTHONPATH")
    _say("watching the Python files in " + ", ".join(repr(str(root)) for root in roots))
    ignored = ("site-packages", *watchfiles.DefaultFilter.ignore_dirs)
    is_source = watchfiles.DefaultFilter(ignore_dirs=ignored)
    for changes in watchfiles.watch(
        *roots,
        watch_filter=lambda change, path: path.endswith(".py") and is_source(change, path),
        rust_timeout=_POLL_MILLISECONDS,
        yield_on_timeout=True,
        ignore_permission_denied=True,
    ):
        yield sorted(path for _, path in changes)


def _say(text: str) -> None:
    """Does not use logging, because the application configures that only in the worker."""
    with contextlib.suppress(OSError):
        print(f"carillon: {text}", file=sys.stderr, flush=True)
