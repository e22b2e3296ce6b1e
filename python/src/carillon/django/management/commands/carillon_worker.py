from __future__ import annotations

import functools
from argparse import ArgumentParser
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError

from ...._command import UsageError, add_worker_flags, run_worker
from ...._logs import enable_own_loggers
from ...._reload import supervise
from ..._backend import backend_named
from ..._backlog import watching
from ..._config import config_of
from ..._worker import default_queues, load


class Command(BaseCommand):
    help = "Runs the tasks of all installed apps until SIGTERM or SIGINT. A second signal ends the grace period."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--backend", default="default", help="the alias in TASKS (default: default)")
        add_worker_flags(parser, default_queues="all of the backend's queues")

    def execute(self, *args: str, **options: Any) -> Any:
        if options.get("reload"):  # The system checks come later, because they import code that may be broken.
            supervise()
        return super().execute(*args, **options)

    def handle(self, *args: str, **options: Any) -> None:
        enable_own_loggers()
        alias = options["backend"]
        try:
            app = load(alias)
            if not app.tasks:
                raise CommandError("found no tasks; declare them in the module tasks of an app in INSTALLED_APPS")
            options["queue"] = options["queue"] or default_queues(backend_named(alias))
            with watching(config_of(alias).databases):
                run_worker(app, options, functools.partial(load, alias))
        except (ImproperlyConfigured, UsageError) as error:
            raise CommandError(str(error)) from None
