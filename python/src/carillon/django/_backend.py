"""The backend for django.tasks."""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from django.apps import apps
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.tasks import Task, TaskResult, task_backends
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
from django.tasks.signals import task_enqueued
from django.utils import timezone

from .. import outbox
from ..app import App, Job
from ..errors import CarillonError
from ..options import Options
from . import _backlog, _registry, _results, _sqlite
from ._config import config_of
from ._jobs import ENQUEUED_HEADER, make_job, new_result_id

if TYPE_CHECKING:
    from typing_extensions import Unpack

_NAME = re.compile("[A-Za-z0-9._:@+{}-]{1,128}")
_RUN_ID = re.compile(rf"{_NAME.pattern}(~[A-Za-z0-9._:@+{{}}-]+){{3,4}}")


class TaskBackend(BaseTaskBackend):
    """Enqueues through the outbox inside a transaction, and otherwise directly.

    A result's id is that of its job, or of its execution if the job can have several.
    """

    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    @property
    def app(self) -> App:
        """The app whose client, defaults and middleware the backend uses."""
        return config_of(self.alias).app

    def validate_task(self, task: Task) -> None:
        super().validate_task(task)
        if not _NAME.fullmatch(task.queue_name):
            raise InvalidTask(f"queue_name must have 1 to 128 letters, digits and ._:@+{{}}-, but is {task.queue_name!r}")
        if inspect.isgeneratorfunction(task.func) or inspect.isasyncgenfunction(task.func):
            raise InvalidTask(f"{task.module_path} is a generator function, whose body would never run")
        _registry.register(task)

    def enqueue(self, task: Task, args: Sequence[Any], kwargs: Mapping[str, Any]) -> TaskResult:
        self.validate_task(task)
        id, now = new_result_id(self.app, task), timezone.now()
        identity: Options = {"id": id, "idempotency_key": id, "headers": {ENQUEUED_HEADER: now.astimezone().isoformat()}}
        job = make_job(self.app, task, args, kwargs, identity)
        if connection := self._transaction():
            self._insert(connection, job)
        else:
            self.app.client.enqueue(job)
        result = _results.new_result(self.alias, id, task, args, kwargs, now)
        task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult:
        reads: list[Callable[[str], TaskResult | None]] = []
        if isinstance(result_id, str) and _NAME.fullmatch(result_id):
            reads = [self._from_server, self._from_outbox, self._from_server]  # The relay may move the job between the first two reads.
        elif isinstance(result_id, str) and _RUN_ID.fullmatch(result_id):
            reads = [self._from_execution]
        for read in reads:
            if result := read(result_id):
                return result
        raise TaskResultDoesNotExist(result_id)

    def check(self, **kwargs: object) -> Iterator[checks.CheckMessage]:
        if not apps.is_installed("carillon.django"):
            yield checks.Error(f"TASKS[{self.alias!r}] needs 'carillon.django' in INSTALLED_APPS", id="carillon.E001")
        try:
            yield from _sqlite.check(config_of(self.alias).databases)
        except ImproperlyConfigured as error:
            yield checks.Error(str(error), id="carillon.E002")

    def _insert(self, connection: Any, job: Job[Any]) -> None:
        with _sqlite.explaining_locks(connection):
            outbox.enqueue(connection, job, max_payload_bytes=config_of(self.alias).max_payload_bytes)

    def _transaction(self) -> Any:
        """Returns the connection with whose transaction a task must commit, or None."""
        active = open_transactions()
        for alias in config_of(self.alias).databases:
            if alias in active:
                return connections[alias]
        if active:
            raise ImproperlyConfigured(
                f"the task cannot commit with the transaction on the database {active[0]!r}; "
                f"add that to TASKS[{self.alias!r}]['OPTIONS']['databases'] and run a relay for it, or enqueue in on_commit"
            )
        return None

    def _from_server(self, id: str) -> TaskResult | None:
        request = {"id": id, "tenant": self.app._carillon_defaults.get("tenant")}
        try:
            job = self.app.client.call("JobService/GetJob", request, idempotent=True)["job"]
            if job.get("schedule", {}).keys() & {"cron", "every"}:
                raise TaskResultDoesNotExist(f"{id} is a recurring job, each of whose runs has its own result id")
            result = _results.from_job(self.alias, job)
            poll = {**request, "incarnation": job["incarnation"], "wait": "0s", "followReplacements": True}
            response = self.app.client.call("ActivityService/WaitJob", poll, idempotent=True)
        except CarillonError as error:
            if error.code == "not_found":
                return None
            raise
        _results.add_execution(result, response.get("execution", {}))
        return result

    def _from_execution(self, id: str) -> TaskResult | None:
        tenant = self.app._carillon_defaults.get("tenant") or "default"
        request = {"id": f"{tenant}~{id}", "withPayload": True}
        try:
            execution = self.app.client.call("ExecutionService/GetExecution", request, idempotent=True)["execution"]
            job = self.app.client.call("JobService/GetJob", {"id": execution["jobId"], "tenant": tenant}, idempotent=True)["job"]
        except CarillonError as error:
            if error.code in ("not_found", "invalid_argument"):
                return None
            raise
        return _results.from_execution(self.alias, id, job, execution)

    def _from_outbox(self, id: str) -> TaskResult | None:
        for alias in config_of(self.alias).databases:
            spec, error = _backlog.find(alias, id)
            if spec.get("id") == id and spec.get("tenant") == self.app._carillon_defaults.get("tenant"):
                result = _results.from_job(self.alias, spec)
                if error:
                    _results.fail(result, error)
                return result
        return None


def open_transactions() -> list[str]:
    """Returns the aliases of the databases on which this thread's statements do not commit by themselves."""
    return [
        connection.alias
        for connection in connections.all(initialized_only=True)
        if connection.in_atomic_block or (connection.connection is not None and not connection.autocommit)
    ]


def backend_named(alias: str) -> TaskBackend:
    if not isinstance(backend := task_backends[alias], TaskBackend):
        raise ImproperlyConfigured(f"TASKS[{alias!r}]['BACKEND'] must be 'carillon.django.TaskBackend'")
    return backend


def job(task: Task, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None, **options: Unpack[Options]) -> Job[Any]:
    """Prepares a call of a Django task as a Job, which can have any option or be scheduled. Its enqueue follows atomic()."""
    if not isinstance(args, list | tuple):
        raise TypeError(f"args must be a list or tuple of the task's arguments, not {type(args).__name__}")
    return make_job(backend_named(task.backend).app, task, args, kwargs or {}, options)
