"""Produces and works JSON jobs over Carillon's REST API, with only the standard library."""

import http.client
import json
import os
import sys
import time
import urllib.error
import urllib.request
import uuid
from typing import Any
from urllib.parse import quote

ADDRESSES = [address.strip() for address in os.environ.get("CARILLON_ADDR", "127.0.0.1:7070").split(",")]
URLS = [address if "://" in address else f"http://{address}" for address in ADDRESSES]


class Refused(Exception):
    """The server rejected a request, and repeating it would not help."""


def call(path: str, body: Any = None, wait: int = 0) -> Any:
    """Sends a request to each node in turn until one serves it. Every request in this program is safe to repeat."""
    headers = {"Content-Type": "application/json"}
    if token := os.environ.get("CARILLON_TOKEN"):
        headers["Authorization"] = f"Bearer {token}"
    while True:
        request = urllib.request.Request(URLS[0] + path, None if body is None else json.dumps(body).encode(), headers)
        try:
            with urllib.request.urlopen(request, timeout=wait + 5) as response:
                for warning in response.headers.get_all("Carillon-Warning", []):
                    print("warning:", warning, file=sys.stderr)
                return json.load(response)
        except (OSError, http.client.HTTPException) as error:
            if isinstance(error, urllib.error.HTTPError) and error.code not in (429, 502, 503, 504):
                raise Refused(error.read().decode()) from None
            print("retrying:", error, file=sys.stderr)
            URLS.append(URLS.pop(0))
            time.sleep(1)


def produce(numbers: list[Any]) -> None:
    """Enqueues a job, waits for it and prints its result."""
    job = {"queue": "sums", "payloadJson": {"numbers": numbers}, "attemptTimeout": "20s"}
    job_id = call(f"/v1/jobs?idempotencyKey={uuid.uuid4()}", job)["id"]
    while not (response := call(f"/v1/jobs/{quote(job_id)}/wait?wait=5s&payloadFormat=json", wait=5)).get("finished"):
        pass
    execution = response["execution"]
    if execution["state"] != "EXECUTION_STATE_SUCCEEDED":
        sys.exit(f"{execution['state']}: {execution.get('error', '')}")
    print(json.dumps(execution["resultJson"]))


def work() -> None:
    """Runs jobs, one at a time, until it is interrupted."""
    worker = f"python-{os.getpid()}"
    while True:
        claim = {"worker": worker, "claimId": str(uuid.uuid4()), "queues": ["sums"], "wait": "5s", "payloadFormat": "json"}
        for lease in call("/v1/workers/claim", claim, wait=5).get("leases", []):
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
