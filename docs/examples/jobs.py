"""Produces and works JSON jobs over Carillon's REST API, with only the standard library."""

import json
import os
import sys
import time
import urllib.error
import urllib.request
import uuid
from typing import Any
from urllib.parse import quote

ADDRESS = os.environ.get("CARILLON_ADDR", "127.0.0.1:7070").split(",")[0]
URL = ADDRESS if "://" in ADDRESS else f"http://{ADDRESS}"


class Refused(Exception):
    """The server rejected a request, and repeating it would not help."""


def call(path: str, body: Any = None) -> Any:
    """Sends a request until it gets a response. Every request in this program is safe to repeat."""
    headers = {"Content-Type": "application/json"}
    if token := os.environ.get("CARILLON_TOKEN"):
        headers["Authorization"] = f"Bearer {token}"
    request = urllib.request.Request(URL + path, None if body is None else json.dumps(body).encode(), headers)
    while True:
        try:
            with urllib.request.urlopen(request, timeout=70) as response:
                for warning in response.headers.get_all("Carillon-Warning", []):
                    print("warning:", warning, file=sys.stderr)
                return json.load(response)
        except OSError as error:
            if isinstance(error, urllib.error.HTTPError) and error.code not in (429, 503, 504):
                raise Refused(error.read().decode()) from None
            print("retrying:", error, file=sys.stderr)
            time.sleep(1)


def produce(numbers: list[Any]) -> None:
    """Enqueues a job, waits for it and prints its result."""
    job = {"queue": "sums", "payloadJson": {"numbers": numbers}, "attemptTimeout": "20s"}
    job_id = call(f"/v1/jobs?idempotencyKey={uuid.uuid4()}", job)["id"]
    while not (response := call(f"/v1/jobs/{quote(job_id)}/wait?wait=30s&payloadFormat=json")).get("finished"):
        pass
    execution = response["execution"]
    if execution["state"] != "EXECUTION_STATE_SUCCEEDED":
        sys.exit(f"{execution['state']}: {execution.get('error', '')}")
    print(json.dumps(execution["resultJson"]))


def work() -> None:
    """Runs jobs, one at a time, until it is interrupted."""
    worker = f"python-{os.getpid()}"
    while True:
        claim = {"worker": worker, "claimId": str(uuid.uuid4()), "queues": ["sums"], "wait": "30s", "payloadFormat": "json"}
        for lease in call("/v1/workers/claim", claim).get("leases", []):
            report = {"worker": worker, "leaseToken": lease["leaseToken"]}
            try:
                report["succeeded"] = {"resultJson": {"sum": sum(lease["payloadJson"]["numbers"])}}
            except (KeyError, TypeError) as error:
                report["failed"] = {"error": f"bad payload: {error}", "nonRetryable": True}
            try:
                call(f"/v1/executions/{quote(lease['executionId'])}/complete", report)
            except Refused as error:  # The lease was lost, so another attempt follows.
                print(error, file=sys.stderr)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["work"]:
            work()
        case ["add", *values]:
            produce([json.loads(value) for value in values])
        case _:
            sys.exit("usage: jobs.py work | jobs.py add NUMBER...")
