"""Helpers that tests share."""

from __future__ import annotations

import http.client
import json
import os
import re
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import carillon
from carillon.testing import Server

ROOT = Path(__file__).parents[2]
SOURCE = ROOT / "python" / "src"
HANG = 60
"""The seconds after which a test gives up waiting."""


def binary() -> str:
    return shutil.which(os.environ.get("CARILLON_BINARY") or "carillon") or "carillon"


def run(*command: object, **options: Any) -> str:
    done = subprocess.run([str(part) for part in command], capture_output=True, text=True, timeout=3 * HANG, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def eventually(condition: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + HANG
    while not (value := condition()):
        assert time.monotonic() < deadline, "the condition did not become true"
        time.sleep(0.02)
    return value


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def execution_of(client: carillon.Client, job: carillon.JobHandle[Any]) -> dict[str, Any]:
    return client.call("ActivityService/WaitJob", {"id": job.id, "wait": "0s"})["execution"]


def outcomes_of(client: carillon.Client, job: carillon.JobHandle[Any]) -> list[str]:
    attempts = execution_of(client, job).get("attempts", [])
    return [attempt.get("outcome", "").removeprefix("ATTEMPT_OUTCOME_").removeprefix("OUTCOME_").lower() for attempt in attempts]


def logs_of(app, job, **filters):
    request = {"id": execution_of(app.client, job)["id"], **filters}
    return app.client.call("ExecutionService/GetExecutionLogs", request).get("lines", [])


def lease_process_of(worker: subprocess.Popen) -> int:
    return int(eventually(lambda: Path(f"/proc/{worker.pid}/task/{worker.pid}/children").read_text().split())[0])


def has_exited(pid: int) -> bool:
    try:
        return ") Z " in Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return True


def jobs_in(client: carillon.Client, queue: str) -> list[dict[str, Any]]:
    jobs, request = [], {"queue": queue, "pageSize": 1000}
    while True:
        page = client.call("JobService/ListJobs", request)
        jobs += page.get("jobs", [])
        if not page.get("nextPageToken"):
            return jobs
        request["pageToken"] = page["nextPageToken"]


def write_guide(directory: Path) -> None:
    """Writes the Python guide's examples to the files that their first lines name."""
    for block in re.findall(r"```python\n(.*?)```", (ROOT / "docs/guides/python.md").read_text(), re.DOTALL):
        name = re.match(r"# (\w+\.py)\n", block)
        assert name, f"this example names no file, so no test runs it:\n{block}"
        with open(directory / name[1], "a") as file:
            file.write(block)


@dataclass
class Reply:
    status: int
    body: object = "a proxy's page"
    headers: dict[str, str] = field(default_factory=dict)


@dataclass
class Call:
    method: str
    body: Any
    size: int
    forward: Callable[[], Reply]


class Proxy(ThreadingHTTPServer):
    """A reverse proxy. Its intercept function returns the reply to each call, or None to break the connection.

    GetClock, with which a client checks the server's version, goes to intercept_clock instead, and is not listed in calls.
    """

    def __init__(self, target: str) -> None:
        super().__init__(("127.0.0.1", 0), _ProxyHandler)
        self.target = target
        self.address = f"127.0.0.1:{self.server_port}"
        self.calls: list[Call] = []
        self.intercept: Callable[[Call], Reply | None] = lambda call: call.forward()
        self.intercept_clock = self.intercept
        self.closed = threading.Event()
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def __exit__(self, *exception: object) -> None:
        self.closed.set()
        self.shutdown()
        self.server_close()

    def handle_error(self, *request: object) -> None:
        """Clients abandon calls."""

    def bodies(self, method: str) -> list[Any]:
        return [call.body for call in self.calls if call.method == method]

    def lose_first_response(self, *methods: str) -> None:
        def intercept(call: Call) -> Reply | None:
            reply = call.forward()
            return None if call.method in methods and len(self.bodies(call.method)) == 1 else reply

        self.intercept = intercept

    def report_revision(self, revision: int) -> None:
        self.intercept_clock = lambda call: Reply(200, {"apiRevision": revision})

    def limit_size(self, limit: int) -> None:
        self.intercept = lambda call: Reply(413) if call.size > limit else call.forward()


class LeaseProxy(Proxy):
    """A proxy for a server on the virtual clock, whose leases end only when the test says so."""

    def __init__(self, server: Server) -> None:
        super().__init__(server.address)
        self.advance = server.advance

    def enqueue(self, job: carillon.Job[Any]) -> carillon.JobHandle[Any]:
        handle = job.enqueue()
        self.advance(0.001)
        return handle

    def lose_leases(self, length: float) -> None:
        """Drops all heartbeats from now on, and lets the leases of a length expire."""
        self.intercept = lambda call: None if call.method == "Heartbeat" else call.forward()
        self.advance(length + 1)

    def pass_all(self) -> None:
        self.intercept = lambda call: call.forward()


class _ProxyHandler(BaseHTTPRequestHandler):
    server: Proxy

    def log_message(self, *args: object) -> None:
        pass

    def do_POST(self) -> None:
        data = self.rfile.read(int(self.headers["Content-Length"]))
        call = Call(self.path.rpartition("/")[2], json.loads(data), len(data), lambda: self._forward(data))
        if call.method == "GetClock":
            reply = self.server.intercept_clock(call)
        else:
            self.server.calls.append(call)
            reply = self.server.intercept(call)
        if reply:
            self.send_response(reply.status)
            for name, value in reply.headers.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(json.dumps(reply.body).encode())

    def _forward(self, data: bytes) -> Reply:
        upstream = http.client.HTTPConnection(self.server.target)
        try:
            upstream.request("POST", self.path, data, {"Content-Type": "application/json"})
            response = upstream.getresponse()
            return Reply(response.status, json.load(response))
        finally:
            upstream.close()
