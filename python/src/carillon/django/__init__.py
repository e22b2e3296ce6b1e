"""A Django app with a backend for django.tasks, the outbox's migration, and the commands carillon_worker and carillon_relay.

    INSTALLED_APPS = [..., "carillon.django"]
    TASKS = {"default": {"BACKEND": "carillon.django.TaskBackend"}}

It needs Django 6.0 or newer, and can be imported before django.setup().
"""

import django

if django.VERSION < (6, 0):
    raise ImportError(f"carillon.django needs Django 6.0 or newer for django.tasks, but this is {django.get_version()}")

from ._backend import TaskBackend, job
from ._jobs import options

__all__ = ["TaskBackend", "job", "options"]
