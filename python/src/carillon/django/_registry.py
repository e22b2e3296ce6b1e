"""The tasks that this process knows. A job's task is looked up here, and never imported by its name."""

from __future__ import annotations

import functools
import importlib

from django.apps import apps
from django.conf import settings
from django.tasks import Task
from django.utils.module_loading import module_has_submodule

_tasks: dict[str, Task] = {}


def register(task: Task) -> None:
    known = _tasks.get(task.module_path)
    if known is None or known.func is not task.func:  # The copies that Task.using makes do not replace the declaration.
        _tasks[task.module_path] = task


@functools.cache
def discover() -> dict[str, Task]:
    """Imports each app's module tasks and the URLconf, and returns the tasks by name. Later registrations appear in the result."""
    names = [f"{config.name}.tasks" for config in apps.get_app_configs() if module_has_submodule(config.module, "tasks")]
    if isinstance(urls := getattr(settings, "ROOT_URLCONF", None), str):  # Views may import tasks from anywhere.
        names.append(urls)
    for name in names:
        for value in list(vars(importlib.import_module(name)).values()):
            if issubclass(type(value), Task):  # It may be declared for another backend. isinstance would evaluate lazy objects.
                register(value)
    return _tasks
