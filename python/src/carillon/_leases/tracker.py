"""Removes the shared memory and the semaphores of a task process that has been killed.

multiprocessing registers them with a tracker process, which removes those that remain when its input ends. A tracker that the task
process had started would be killed along with it, so the lease process starts it instead, once the first one is registered.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import subprocess
import sys
import threading

log = logging.getLogger("carillon.worker")

_PROGRAM = "from multiprocessing.resource_tracker import main; main(0)"


class Tracker:
    """Owns the socket on which one task process registers its resources."""

    def __init__(self, registrations: socket.socket) -> None:
        self._registrations = registrations
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(registrations, self.close)

    def close(self) -> None:
        """Hands the socket over to a tracker process if anything has been registered."""
        if self._registrations.fileno() < 0:
            return
        self._loop.remove_reader(self._registrations)
        with self._registrations:
            try:
                if self._registrations.recv(1, socket.MSG_PEEK):
                    self._start()
            except BlockingIOError:
                pass
            except OSError as error:
                log.warning("cannot track the shared memory of a task process: %s", error)

    def _start(self) -> None:
        self._registrations.setblocking(True)
        process = subprocess.Popen([sys.executable, "-I", "-c", _PROGRAM], stdin=self._registrations.fileno(), start_new_session=True)
        threading.Thread(target=process.wait, name="carillon-tracker", daemon=True).start()
