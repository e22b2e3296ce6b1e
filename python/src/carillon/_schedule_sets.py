"""Declares a named set of recurring jobs, in as few SyncSchedules requests as its size allows."""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping

from ._connection import Connection
from ._node import TooLarge
from ._wire import Message
from .errors import CarillonError

log = logging.getLogger("carillon")

# The limits of one request, which keep it well within the time of a try.
_MAX_JOBS = 2500
_MAX_BYTES = 8 << 20
_OBJECT_BYTES = 42
"""The least that a JSON object counts as, so that a request stays below the server's limit of 200,000 objects."""


async def sync_set(connection: Connection, name: str, specs: Mapping[str, Message], version: int, tenant: str | None) -> bool:
    """Returns False if the set has a higher version."""
    if not isinstance(name, str) or not name:
        raise ValueError("a schedule set needs a name")
    if type(version) is not int or not 1 <= version < 2**53:
        raise ValueError(f"version must be an integer from 1 to 2**53 - 1, but is {version!r}")
    for id, spec in specs.items():
        if not isinstance(id, str) or (spec.get("id") or id) != id:
            raise ValueError(f"the id {id!r} must be a string, and its job must not have another id")
    jobs = [{**spec, "id": id} for id, spec in specs.items()]
    common = {"name": name, "tenant": tenant, "version": str(version)}
    requests = _requests(jobs, _MAX_BYTES)
    while requests:
        try:
            response = await connection.call("JobService/SyncSchedules", common | requests[0])
        except CarillonError as error:
            if isinstance(error, TooLarge) and len(refused := requests[0]["jobs"]) > 1:
                requests = _requests(jobs, sum(map(_size, refused)) // 2)
                continue
            raise CarillonError(error.code, f"schedule set {name}: {error.message}", retry_after=error.retry_after) from error
        if newer := response.get("newerVersion"):
            advice = f"to roll back, delete the job carillon.schedules.{name} first"
            log.warning("schedule set %s is at version %s, so version %d was ignored; %s", name, newer, version, advice)
            return False
        if token := response.get("resumeToken"):
            requests[0]["resumeToken"] = token
        else:
            del requests[0]
    return True


def _size(job: Message) -> int:
    text = json.dumps(job)
    return max(len(text), _OBJECT_BYTES * text.count("{"))


def _requests(jobs: list[Message], max_bytes: int) -> list[Message]:
    """Returns the requests that declare a set, in order."""
    parts: list[list[Message]] = [[]]
    used = 0
    for job in jobs:
        size = _size(job)
        if parts[-1] and (len(parts[-1]) == _MAX_JOBS or used + size > max_bytes):
            parts.append([])
            used = 0
        parts[-1].append(job)
        used += size
    if len(parts) == 1:
        return [{"jobs": jobs}]
    return [
        *({"jobs": part, "partial": True, "validateOnly": True} for part in parts),
        *({"jobs": part, "partial": True} for part in parts),
        {"jobs": jobs[:1], "otherIds": [job["id"] for job in jobs[1:]]},
    ]
