"""Makes the recurring jobs of a named set match their declaration. client/schedule_set.go explains the protocol, which all SDKs share."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Iterator, Mapping

from ._connection import Connection
from ._wire import Message, new_key
from .errors import CarillonError

log = logging.getLogger("carillon")

_SET_LABEL = "carillon/schedule-set"
_VERSION_LABEL = "carillon/schedule-version"
_MARKER_PREFIX = "carillon.schedules."
_NEVER_DUE = {"every": {"interval": f"{99 * 365 * 86400}s"}}
_CONFLICTS = ("aborted", "not_found")


class ScheduleSync:
    """One call of sync_schedules."""

    def __init__(self, connection: Connection, name: str, specs: Mapping[str, Message], version: int, tenant: str | None) -> None:
        if not isinstance(name, str) or not name:
            raise ValueError("a schedule set needs a name")
        if type(version) is not int or not 1 <= version < 2**53:
            raise ValueError(f"version must be an integer from 1 to 2**53 - 1, but is {version!r}")
        self._connection, self._name, self._version, self._tenant = connection, name, version, tenant or "default"
        self._marker_id = _MARKER_PREFIX + name
        self._specs = {id: self._labelled(id, spec) for id, spec in specs.items()}
        self._created: list[Message] = []

    def _labelled(self, id: str, spec: Message) -> Message:
        if not isinstance(id, str) or id.startswith(_MARKER_PREFIX):
            raise ValueError(f"the id {id!r} must be a string that does not begin with {_MARKER_PREFIX}")
        return {**spec, "labels": {**spec.get("labels", {}), _SET_LABEL: self._name, _VERSION_LABEL: str(self._version)}}

    async def run(self) -> bool:
        for _ in range(len(self._specs) + 10):  # Another instance may be first at every job.
            marker = await self._get(self._marker_id)
            if (stored := _set_version(marker)) > self._version:
                await self._undo()
                advice = f"to roll back, delete the job {self._marker_id} first"
                log.warning("schedule set %s is at version %d, so version %d was ignored; %s", self._name, stored, self._version, advice)
                return False
            with _ignoring(*_CONFLICTS):
                await self._write(marker)
                if await self._prune():
                    return True
        raise CarillonError("aborted", f"schedule set {self._name} keeps changing; give different declarations different versions")

    async def _write(self, marker: Message) -> None:
        current = {id: await self._get(id) for id in self._specs}
        for id, spec in self._specs.items():
            if (owner := current[id].get("labels", {}).get(_SET_LABEL, self._name)) != self._name:
                raise CarillonError("already_exists", f"job {id} belongs to schedule set {owner}; remove it there, or use another id")
            await self._put(id, spec, current[id], validate_only=True)
        queue = next(iter(self._specs.values()), marker).get("queue")
        await self._put(self._marker_id, {"queue": queue, "schedule": _NEVER_DUE, "labels": {_VERSION_LABEL: str(self._version)}}, marker)
        for id, spec in self._specs.items():
            job = await self._put(id, spec, current[id])
            if not current[id]:
                self._created.append(job)

    async def _prune(self) -> bool:
        """Returns False if another version has taken over."""
        obsolete = []
        token: str | None = ""
        while token is not None:
            page = await self._call(
                "ListJobs", {"label": [f"{_SET_LABEL}={self._name}"], "recurring": True, "pageSize": 1000, "pageToken": token}
            )
            obsolete += [job for job in page.get("jobs", []) if job["id"] not in self._specs]
            token = page.get("nextPageToken") or None
        if _set_version(await self._get(self._marker_id)) != self._version:
            return False
        for job in obsolete:
            await self._delete(job)
        return True

    async def _undo(self) -> None:
        for job in self._created:
            with _ignoring(*_CONFLICTS):
                await self._delete(job)

    async def _get(self, id: str) -> Message:
        with _ignoring("not_found"):
            return dict((await self._call("GetJob", {"id": id}))["job"])
        return {}

    async def _put(self, id: str, spec: Message, current: Message, *, validate_only: bool = False) -> Message:
        condition = {"expectedVersion": current["version"]} if current else {"mustNotExist": True}
        request = {"id": id, "job": spec, "validateOnly": validate_only, "idempotencyKey": new_key(), **condition}
        return dict((await self._call("PutJob", request))["job"])

    async def _delete(self, job: Message) -> None:
        with _ignoring("not_found"):
            await self._call("DeleteJob", {"id": job["id"], "expectedVersion": job["version"], "idempotencyKey": new_key()})

    async def _call(self, method: str, request: Message) -> Message:
        try:
            return await self._connection.call(f"JobService/{method}", {**request, "tenant": self._tenant})
        except CarillonError as error:
            raise CarillonError(
                error.code, f"schedule {request.get('id', self._name)}: {error.message}", retry_after=error.retry_after
            ) from error


def _set_version(marker: Message) -> int:
    text = marker.get("labels", {}).get(_VERSION_LABEL, "")
    return int(text) if text.isdecimal() else 0


@contextlib.contextmanager
def _ignoring(*codes: str) -> Iterator[None]:
    try:
        yield
    except CarillonError as error:
        if error.code not in codes:
            raise
